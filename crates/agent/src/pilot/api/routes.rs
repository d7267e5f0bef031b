//! The API: who may ask what, and the answers. Invariant: without a certificate of the cluster
//! nothing is told but whether the agent lives and the engine serves, and nothing is changed.

use std::rc::Rc;
use std::time::Duration;

use backlot_member::operation;
use backlot_member::view::{Refusal, check_namespace};
use backlot_standard::operation::{OperationReport, OperationRequest, OperationState};
use backlot_standard::view::SignedView;
use bytes::Bytes;
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use serde::Serialize;
use tokio::sync::mpsc;

use crate::log::{self, Level};
use crate::pilot::api::mover;
use crate::pilot::api::request::body;
use crate::pilot::api::respond::{Body, error, json, old_epoch, text};
use crate::pilot::api::tls::{self, Peer};
use crate::pilot::peers::{self, Letter};
use crate::pilot::state::State;
use crate::pilot::tasks::{hangs, operations};
use crate::pilot::view::{self, Held};
use crate::pilot::{Pilot, disk, image};

/// How long the answer to an operation waits for its end.
const QUICK: Duration = Duration::from_secs(2);
/// Changes within this time are told together; sooner while clients wait for an election or the switchover of a link.
const COALESCE: Duration = Duration::from_millis(200);
/// A watcher gets a line at least this often.
const REPEAT: Duration = Duration::from_mins(1);
/// How long a view may take to get to the disk before it is used all the same.
const DISK: Duration = Duration::from_secs(5);

/// Answers one request.
pub async fn answer(pilot: Rc<Pilot>, peer: Peer, request: Request<Incoming>) -> Response<Body> {
    let path = request.uri().path().to_owned();
    let method = request.method().clone();
    match (&method, path.as_str()) {
        (&Method::GET, "/livez") => return text(StatusCode::OK, "the agent is alive"),
        (&Method::GET, "/readyz") => return readyz(&pilot),
        _ => {}
    }
    let may = match &peer {
        Peer::Operator => true,
        Peer::Mover => return mover::answer(pilot, request).await,
        Peer::Member(_) => ["/v1/view", peers::PATH, hangs::PATH].contains(&path.as_str()),
        Peer::Nobody => false,
    };
    if !may {
        return error(
            StatusCode::FORBIDDEN,
            "this needs the operator's certificate",
        );
    }
    match (&method, path.as_str()) {
        (&Method::GET, "/v1/status") => json(StatusCode::OK, &pilot.publish()),
        (&Method::GET, "/v1/watch") => watch(&pilot, request.uri().query().unwrap_or_default()),
        (&Method::GET, "/v1/view") => get_view(&pilot),
        (&Method::PUT, "/v1/view") => put_view(&pilot, request).await,
        (&Method::GET, "/v1/manifest") => manifest(&pilot.settings.paths),
        (&Method::POST, "/v1/operations") => post_operation(&pilot, request).await,
        (&Method::POST, peers::PATH) => post_letter(&pilot, &peer, request).await,
        (&Method::GET, hangs::PATH) if hangs::agree_to_take_over(&pilot) => {
            text(StatusCode::OK, "")
        }
        (&Method::GET, hangs::PATH) => text(StatusCode::SERVICE_UNAVAILABLE, ""),
        (&Method::GET, "/metrics") => text(StatusCode::OK, &pilot.metrics()),
        (&Method::GET, path) => match path.strip_prefix("/v1/operations/") {
            Some(id) => get_operation(&pilot, id),
            None => error(StatusCode::NOT_FOUND, "there is nothing at this path"),
        },
        _ => error(StatusCode::NOT_FOUND, "there is nothing at this path"),
    }
}

fn readyz(pilot: &Pilot) -> Response<Body> {
    let state = pilot.state.borrow();
    let ready = pilot
        .image
        .as_ref()
        .is_ok_and(|image| state.is_ready(&image.manifest));
    let phase = serde_json::to_string(&state.phase()).unwrap_or_default();
    // A Service must not lead to an engine that has half of a backup, and may begin anew.
    let (_, group) = state.own(&pilot.member.id);
    if state.history.restored && group.is_some_and(|group| !group.founded) {
        return text(StatusCode::SERVICE_UNAVAILABLE, "a backup is being loaded");
    }
    // The only member stays in its Services, because reads may still work.
    if !state.stalled_volumes.is_empty() && !state.group_peers(&pilot.member.id).is_empty() {
        return text(
            StatusCode::SERVICE_UNAVAILABLE,
            "a volume does not complete writes",
        );
    }
    if ready {
        return text(StatusCode::OK, "the engine serves");
    }
    text(
        StatusCode::SERVICE_UNAVAILABLE,
        &format!("the engine does not serve: {}", phase.trim_matches('"')),
    )
}

/// Lines of the report: at once unless the caller has it, at every change, at least every minute.
fn watch(pilot: &Rc<Pilot>, query: &str) -> Response<Body> {
    let parameter = |name: &str| {
        query
            .split('&')
            .filter_map(|pair| pair.split_once('='))
            .find(|pair| pair.0 == name)
    };
    let boot_id = parameter("bootId").map(|pair| pair.1);
    let revision = parameter("revision").and_then(|pair| pair.1.parse::<u64>().ok());
    let mut known = revision.filter(|_| boot_id == Some(&pilot.hello.boot_id));
    let (lines, receiver) = mpsc::channel(1);
    let pilot = pilot.clone();
    tokio::task::spawn_local(async move {
        let mut changed = pilot.changed.subscribe();
        loop {
            changed.borrow_and_update();
            let status = pilot.publish();
            let route = route_of(&pilot.state.borrow());
            if known != Some(status.revision) {
                known = Some(status.revision);
                if lines.send(Frame::data(line(&status))).await.is_err() {
                    return;
                }
            }
            let quiet = tokio::time::sleep(REPEAT);
            tokio::pin!(quiet);
            let due = loop {
                tokio::select! {
                    _ = changed.changed() => {
                        let is_awaited = pilot.state.borrow().link_view().is_some_and(|it| it.link.is_awaited());
                        let delay = if is_awaited { COALESCE / 10 } else { COALESCE };
                        let _ = tokio::time::timeout(delay, pilot.until(|state| route_of(state) != route)).await;
                        changed.borrow_and_update();
                        if known != Some(pilot.publish().revision) {
                            break false;
                        }
                    }
                    () = lines.closed() => return,
                    () = &mut quiet => break true,
                }
            };
            if due {
                known = None;
            }
        }
    });
    let mut response = Response::new(Body::Frames(receiver));
    response.headers_mut().insert(
        CONTENT_TYPE,
        HeaderValue::from_static("application/x-ndjson"),
    );
    response
}

/// The facts that move the leader's Service: the term, and whether the engine is writable.
fn route_of(state: &State) -> (Option<u64>, bool) {
    let writable = state.role.as_ref().is_some_and(|it| it.value.writable);
    (state.register.as_ref().map(|it| it.term), writable)
}

fn line(value: &impl Serialize) -> Bytes {
    let mut bytes = serde_json::to_vec(value).unwrap_or_default();
    bytes.push(b'\n');
    bytes.into()
}

fn get_view(pilot: &Pilot) -> Response<Body> {
    match &pilot.state.borrow().view {
        Some(held) => json(StatusCode::OK, &held.signed),
        None => error(StatusCode::NOT_FOUND, "no view is held"),
    }
}

async fn put_view(pilot: &Rc<Pilot>, request: Request<Incoming>) -> Response<Body> {
    let signed: SignedView = match body(request).await {
        Ok(signed) => signed,
        Err(response) => return response,
    };
    // One at a time, so that what is on disk is what is held.
    let _one = pilot.view_writes.lock().await;
    let accepted = {
        tls::refresh(&pilot.identity);
        let keys = pilot.identity.borrow().ca_keys.clone();
        let state = pilot.state.borrow();
        view::accept(
            signed,
            &keys,
            &pilot.member.cluster_uid,
            state.view.as_ref(),
            state.seen_epoch,
        )
    };
    let namespace = pilot.member.namespace.as_deref();
    match accepted.and_then(|held| check_namespace(&held.view, namespace).map(|()| held)) {
        Ok(held) => {
            let generation = held.view.generation;
            hold_view(pilot, held).await;
            json(
                StatusCode::OK,
                &serde_json::json!({ "generation": generation }),
            )
        }
        Err(refusal) => {
            let status = match refusal {
                Refusal::Signature | Refusal::Cluster { .. } | Refusal::Namespace(_) => {
                    StatusCode::FORBIDDEN
                }
                Refusal::Unreadable(_) => StatusCode::BAD_REQUEST,
                Refusal::OldEpoch { seen, .. } => return old_epoch(&refusal.to_string(), seen),
                Refusal::Older { .. } | Refusal::OldLink(_) | Refusal::Different(_) => {
                    StatusCode::CONFLICT
                }
            };
            error(status, &refusal.to_string())
        }
    }
}

/// Writes the view to the volume and takes it into use. A full or hanging disk does not keep a
/// member from it.
async fn hold_view(pilot: &Rc<Pilot>, held: Held) {
    let same = pilot
        .state
        .borrow()
        .view
        .as_ref()
        .is_some_and(|present| present.signed == held.signed);
    if same {
        return;
    }
    let saved = tokio::time::timeout(DISK, save_view(pilot, &held.signed)).await;
    let error = match saved {
        Ok(Ok(())) => None,
        Ok(Err(error)) => Some(error.to_string()),
        Err(_) => Some("the disk does not answer".to_owned()),
    };
    if let Some(error) = &error {
        log::event(
            Level::Error,
            "the view cannot be stored; trying again",
            &[("error", error)],
        );
        save_later(pilot);
    }
    pilot.update(|state| {
        state.seen_epoch = state.seen_epoch.max(held.view.operator_epoch);
        state.view = Some(held);
        if let Ok(image) = &pilot.image {
            let wanted = state.wanted(&pilot.member.id, &image.manifest);
            state.last_good.note_wanted(&wanted);
        }
        // What failed under the old view may work under the new one.
        state.try_at_once();
    });
}

async fn save_view(pilot: &Pilot, signed: &SignedView) -> std::io::Result<()> {
    if !pilot.state.borrow().volume.is_own() {
        // Not our volume to write to; the view is then held in memory only.
        return Ok(());
    }
    let path = pilot.state_directory.join(view::FILE);
    let bytes = serde_json::to_vec(signed)?;
    disk::apart(move || disk::replace(&path, &bytes)).await
}

fn save_later(pilot: &Rc<Pilot>) {
    if std::mem::replace(&mut pilot.state.borrow_mut().view_unsaved, true) {
        return;
    }
    let pilot = pilot.clone();
    tokio::task::spawn_local(async move {
        loop {
            tokio::time::sleep(Duration::from_secs(10)).await;
            // Or an older view could be written over a newer one.
            let _one = pilot.view_writes.lock().await;
            let signed = pilot
                .state
                .borrow()
                .view
                .as_ref()
                .map(|held| held.signed.clone());
            if let Some(signed) = signed
                && matches!(
                    tokio::time::timeout(DISK, save_view(&pilot, &signed)).await,
                    Ok(Ok(()))
                )
            {
                pilot.update(|state| state.view_unsaved = false);
                return;
            }
        }
    });
}

/// Takes a member's word in an election, if it is the member that the certificate names.
async fn post_letter(pilot: &Pilot, peer: &Peer, request: Request<Incoming>) -> Response<Body> {
    let letter: Letter = match body(request).await {
        Ok(letter) => letter,
        Err(response) => return response,
    };
    let is_sender = {
        let state = pilot.state.borrow();
        let mut known = state.electorate(&pilot.member.id).into_iter();
        known.any(|(id, member)| {
            id.ordinal == letter.from.ordinal && *peer == Peer::Member(member.id.clone())
        })
    };
    if !is_sender {
        return error(
            StatusCode::FORBIDDEN,
            "this is not the sender's certificate",
        );
    }
    // When too much waits, it is lost like any message.
    let _ = pilot.letters.try_send(letter);
    text(StatusCode::OK, "")
}

async fn post_operation(pilot: &Rc<Pilot>, request: Request<Incoming>) -> Response<Body> {
    let request: OperationRequest = match body(request).await {
        Ok(request) => request,
        Err(response) => return response,
    };
    let report = match operations::accept(pilot, request).await {
        Ok(report) => report,
        Err(refusal) => {
            let status = match refusal {
                operation::Refusal::Id => StatusCode::BAD_REQUEST,
                operation::Refusal::Leaving => StatusCode::SERVICE_UNAVAILABLE,
                operation::Refusal::OldEpoch { seen, .. } => {
                    return old_epoch(&refusal.to_string(), seen);
                }
                operation::Refusal::ViewNotSeen { .. } => StatusCode::CONFLICT,
            };
            return error(status, &refusal.to_string());
        }
    };
    let report = if report.state == OperationState::Running {
        ended(pilot, report).await
    } else {
        report
    };
    let status = if report.state == OperationState::Running {
        StatusCode::ACCEPTED
    } else {
        StatusCode::OK
    };
    json(status, &report)
}

/// Waits a little for the operation's end.
async fn ended(pilot: &Pilot, report: OperationReport) -> OperationReport {
    let mut changed = pilot.changed.subscribe();
    let latest = || {
        pilot
            .journal
            .borrow()
            .get(&report.id)
            .map(|entry| entry.report.clone())
    };
    let end = async {
        while latest().is_some_and(|latest| latest.state == OperationState::Running) {
            if changed.changed().await.is_err() {
                return;
            }
        }
    };
    let _ = tokio::time::timeout(QUICK, end).await;
    latest().unwrap_or(report)
}

fn get_operation(pilot: &Pilot, encoded: &str) -> Response<Body> {
    let id = percent_decode(encoded);
    match id.as_deref().and_then(|id| {
        pilot
            .journal
            .borrow()
            .get(id)
            .map(|entry| entry.report.clone())
    }) {
        Some(report) => json(StatusCode::OK, &report),
        None => error(StatusCode::NOT_FOUND, "no operation with this id is known"),
    }
}

/// The manifest as it is in the image, and the verbs.
pub fn manifest(paths: &crate::paths::Paths) -> Response<Body> {
    match image::read_manifest(paths) {
        Ok(manifest) => {
            let verbs = image::read_verbs(paths);
            json(
                StatusCode::OK,
                &serde_json::json!({ "manifest": manifest, "verbs": verbs }),
            )
        }
        Err(problem) => error(StatusCode::UNPROCESSABLE_ENTITY, &problem),
    }
}

fn percent_decode(text: &str) -> Option<String> {
    let mut bytes = vec![];
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        if byte == b'%' {
            let digits = [rest.next()?, rest.next()?];
            bytes.push(u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()?);
        } else {
            bytes.push(byte);
        }
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_percent_decoded() {
        assert_eq!(percent_decode("a%2Fb%2e-_").as_deref(), Some("a/b.-_"));
        assert_eq!(percent_decode("plain/id").as_deref(), Some("plain/id"));
        assert_eq!(percent_decode("%2"), None);
        assert_eq!(percent_decode("%zz"), None);
    }
}

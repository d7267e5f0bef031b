//! Authorization and routing of API requests.
//!
//! Invariant: a client without a certificate of this cluster can only read liveness and readiness.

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
use crate::runtime::api::mover;
use crate::runtime::api::request::body;
use crate::runtime::api::respond::{Body, error, json, old_epoch, text};
use crate::runtime::api::tls::{self, Peer};
use crate::runtime::peers::{self, Envelope};
use crate::runtime::state::State;
use crate::runtime::tasks::{hangs, operations};
use crate::runtime::verb::growth;
use crate::runtime::view::{self, VerifiedView};
use crate::runtime::{Runtime, disk, image};

/// How long a request waits for its operation to finish before 202 Accepted is returned.
const OPERATION_WAIT: Duration = Duration::from_secs(2);
/// Status changes within this interval are sent together. They are sent sooner while clients wait
/// for an election or a replication link switchover.
const COALESCE: Duration = Duration::from_millis(200);
/// Maximum interval between two messages on a status watch.
const HEARTBEAT_INTERVAL: Duration = Duration::from_mins(1);
/// How long to wait for the operator's configuration to be written to disk. After this time, the
/// agent applies the configuration anyway.
const DISK_TIMEOUT: Duration = Duration::from_secs(5);

/// Authorizes and handles one request.
pub async fn answer(
    runtime: Rc<Runtime>,
    peer: Peer,
    request: Request<Incoming>,
) -> Response<Body> {
    let path = request.uri().path().to_owned();
    let method = request.method().clone();
    match (&method, path.as_str()) {
        (&Method::GET, "/livez") => return text(StatusCode::OK, "the agent is alive"),
        (&Method::GET, "/readyz") => return readyz(&runtime),
        _ => {}
    }
    let is_allowed = match &peer {
        Peer::Operator => true,
        Peer::Mover => return mover::answer(runtime, request).await,
        Peer::Member(_) => {
            ["/v1/view", peers::PATH, hangs::PATH, growth::PATH].contains(&path.as_str())
        }
        Peer::Anonymous => false,
    };
    if !is_allowed {
        return error(
            StatusCode::FORBIDDEN,
            "this path requires the operator's certificate",
        );
    }
    match (&method, path.as_str()) {
        (&Method::GET, "/v1/status") => json(StatusCode::OK, &runtime.publish()),
        (&Method::GET, "/v1/watch") => watch(&runtime, request.uri().query().unwrap_or_default()),
        (&Method::GET, "/v1/view") => get_view(&runtime),
        (&Method::PUT, "/v1/view") => put_view(&runtime, request).await,
        (&Method::GET, "/v1/manifest") => manifest(&runtime.settings.paths),
        (&Method::POST, "/v1/operations") => post_operation(&runtime, request).await,
        (&Method::POST, peers::PATH) => post_election_message(&runtime, &peer, request).await,
        (&Method::GET, hangs::PATH) if hangs::agree_to_take_over(&runtime) => {
            text(StatusCode::OK, "")
        }
        (&Method::GET, hangs::PATH) => text(StatusCode::SERVICE_UNAVAILABLE, ""),
        (&Method::GET, growth::PATH) => json(StatusCode::OK, &runtime.data_size().await),
        (&Method::GET, "/metrics") => text(StatusCode::OK, &runtime.metrics()),
        (&Method::GET, path) => match path.strip_prefix("/v1/operations/") {
            Some(id) => get_operation(&runtime, id),
            None => error(StatusCode::NOT_FOUND, "path not found"),
        },
        _ => error(StatusCode::NOT_FOUND, "path not found"),
    }
}

fn readyz(runtime: &Runtime) -> Response<Body> {
    let state = runtime.state.borrow();
    let ready = runtime
        .image
        .as_ref()
        .is_ok_and(|image| state.is_ready(&image.manifest));
    let phase = serde_json::to_string(&state.phase()).unwrap_or_default();
    // A Service must not route to an engine with a partial restore, which may start over.
    let (_, group) = state.own(&runtime.member.id);
    if state.history.restored && group.is_some_and(|group| !group.founded) {
        return text(
            StatusCode::SERVICE_UNAVAILABLE,
            "the member is not ready: a backup is being loaded",
        );
    }
    // The only member stays in its Services, because reads may still work.
    if !state.stalled_volumes.is_empty() && !state.group_peers(&runtime.member.id).is_empty() {
        return text(
            StatusCode::SERVICE_UNAVAILABLE,
            "writes to a volume are hanging; its storage is unresponsive",
        );
    }
    if ready {
        return text(StatusCode::OK, "the engine is ready");
    }
    text(
        StatusCode::SERVICE_UNAVAILABLE,
        &format!("the engine is not ready: {}", phase.trim_matches('"')),
    )
}

/// Streams the status as JSON lines: immediately unless the caller has the current revision, then
/// on every change and at least once a minute.
fn watch(runtime: &Rc<Runtime>, query: &str) -> Response<Body> {
    let parameter = |name: &str| {
        query
            .split('&')
            .filter_map(|pair| pair.split_once('='))
            .find(|pair| pair.0 == name)
    };
    let boot_id = parameter("bootId").map(|pair| pair.1);
    let revision = parameter("revision").and_then(|pair| pair.1.parse::<u64>().ok());
    let mut known = revision.filter(|_| boot_id == Some(&runtime.hello.boot_id));
    let (lines, receiver) = mpsc::channel(1);
    let runtime = runtime.clone();
    tokio::task::spawn_local(async move {
        let mut changed = runtime.changed.subscribe();
        loop {
            changed.borrow_and_update();
            let status = runtime.publish();
            let route = route_of(&runtime.state.borrow());
            if known != Some(status.revision) {
                known = Some(status.revision);
                if lines.send(Frame::data(line(&status))).await.is_err() {
                    return;
                }
            }
            let quiet = tokio::time::sleep(HEARTBEAT_INTERVAL);
            tokio::pin!(quiet);
            let due = loop {
                tokio::select! {
                    _ = changed.changed() => {
                        let is_awaited = runtime.state.borrow().link_view().is_some_and(|it| it.link.is_switchover_pending());
                        let delay = if is_awaited { COALESCE / 10 } else { COALESCE };
                        let _ = tokio::time::timeout(delay, runtime.until(|state| route_of(state) != route)).await;
                        changed.borrow_and_update();
                        if known != Some(runtime.publish().revision) {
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

/// Returns the values that determine where the leader's Service routes: the election term, and
/// whether the engine is writable.
fn route_of(state: &State) -> (Option<u64>, bool) {
    let writable = state.role.as_ref().is_some_and(|it| it.value.writable);
    (state.register.as_ref().map(|it| it.term), writable)
}

fn line(value: &impl Serialize) -> Bytes {
    let mut bytes = serde_json::to_vec(value).unwrap_or_default();
    bytes.push(b'\n');
    bytes.into()
}

fn get_view(runtime: &Runtime) -> Response<Body> {
    match &runtime.state.borrow().view {
        Some(held) => json(StatusCode::OK, &held.signed),
        None => error(
            StatusCode::NOT_FOUND,
            "the agent has not received its configuration from the operator yet",
        ),
    }
}

async fn put_view(runtime: &Rc<Runtime>, request: Request<Incoming>) -> Response<Body> {
    let signed: SignedView = match body(request).await {
        Ok(signed) => signed,
        Err(response) => return response,
    };
    // Serialize updates, so that the view on disk matches the view in memory.
    let _guard = runtime.view_writes.lock().await;
    let accepted = {
        tls::refresh(&runtime.identity);
        let keys = runtime.identity.borrow().ca_keys.clone();
        let state = runtime.state.borrow();
        view::accept(
            signed,
            &keys,
            &runtime.member.cluster_uid,
            state.view.as_ref(),
            state.seen_epoch,
        )
    };
    let namespace = runtime.member.namespace.as_deref();
    match accepted.and_then(|held| check_namespace(&held.view, namespace).map(|()| held)) {
        Ok(held) => {
            let generation = held.view.generation;
            install_view(runtime, held).await;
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

/// Writes the operator's configuration to disk and applies it. The configuration is applied even if
/// the disk is full or unresponsive.
async fn install_view(runtime: &Rc<Runtime>, held: VerifiedView) {
    let same = runtime
        .state
        .borrow()
        .view
        .as_ref()
        .is_some_and(|present| present.signed == held.signed);
    if same {
        return;
    }
    let saved = tokio::time::timeout(DISK_TIMEOUT, save_view(runtime, &held.signed)).await;
    let error = match saved {
        Ok(Ok(())) => None,
        Ok(Err(error)) => Some(error.to_string()),
        Err(_) => Some("the disk write timed out".to_owned()),
    };
    if let Some(error) = &error {
        log::event(
            Level::Error,
            "cannot save the configuration from the operator on the volume; retrying",
            &[("error", error)],
        );
        save_later(runtime);
    }
    runtime.update(|state| {
        state.seen_epoch = state.seen_epoch.max(held.view.operator_epoch);
        state.view = Some(held);
        if let Ok(image) = &runtime.image {
            let desired = state.desired(&runtime.member.id, &image.manifest);
            state.last_good.record_desired(&desired);
        }
        // A step that failed under the old view may succeed under the new view.
        state.reset_backoff();
    });
}

async fn save_view(runtime: &Runtime, signed: &SignedView) -> std::io::Result<()> {
    if !runtime.state.borrow().volume.is_own() {
        // Never write to a foreign or unusable volume. The view stays in memory only.
        return Ok(());
    }
    let path = runtime.state_directory.join(view::FILE);
    let bytes = serde_json::to_vec(signed)?;
    disk::run_blocking(move || disk::replace(&path, &bytes)).await
}

fn save_later(runtime: &Rc<Runtime>) {
    if std::mem::replace(&mut runtime.state.borrow_mut().view_unsaved, true) {
        return;
    }
    let runtime = runtime.clone();
    tokio::task::spawn_local(async move {
        loop {
            tokio::time::sleep(Duration::from_secs(10)).await;
            // Without the lock, an older view could overwrite a newer view.
            let _guard = runtime.view_writes.lock().await;
            let signed = runtime
                .state
                .borrow()
                .view
                .as_ref()
                .map(|held| held.signed.clone());
            if let Some(signed) = signed
                && matches!(
                    tokio::time::timeout(DISK_TIMEOUT, save_view(&runtime, &signed)).await,
                    Ok(Ok(()))
                )
            {
                runtime.update(|state| state.view_unsaved = false);
                return;
            }
        }
    });
}

/// Queues an election message if its sender matches the client certificate.
async fn post_election_message(
    runtime: &Runtime,
    peer: &Peer,
    request: Request<Incoming>,
) -> Response<Body> {
    let envelope: Envelope = match body(request).await {
        Ok(envelope) => envelope,
        Err(response) => return response,
    };
    let is_sender = {
        let state = runtime.state.borrow();
        let mut known = state.electorate(&runtime.member.id).into_iter();
        known.any(|(id, member)| {
            id.ordinal == envelope.from.ordinal && *peer == Peer::Member(member.id.clone())
        })
    };
    if !is_sender {
        return error(
            StatusCode::FORBIDDEN,
            "the client certificate does not match the sender of the leader election message",
        );
    }
    // A full queue drops the message. Elections tolerate message loss.
    let _ = runtime.inbox.try_send(envelope);
    text(StatusCode::OK, "")
}

async fn post_operation(runtime: &Rc<Runtime>, request: Request<Incoming>) -> Response<Body> {
    let request: OperationRequest = match body(request).await {
        Ok(request) => request,
        Err(response) => return response,
    };
    let report = match operations::accept(runtime, request).await {
        Ok(report) => report,
        Err(refusal) => {
            let status = match refusal {
                operation::Refusal::Id => StatusCode::BAD_REQUEST,
                operation::Refusal::Terminating => StatusCode::SERVICE_UNAVAILABLE,
                operation::Refusal::OldEpoch { seen, .. } => {
                    return old_epoch(&refusal.to_string(), seen);
                }
                operation::Refusal::ViewNotSeen { .. } => StatusCode::CONFLICT,
            };
            return error(status, &refusal.to_string());
        }
    };
    let report = if report.state == OperationState::Running {
        wait_for_result(runtime, report).await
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

/// Waits briefly for the operation to finish and returns its latest report.
async fn wait_for_result(runtime: &Runtime, report: OperationReport) -> OperationReport {
    let mut changed = runtime.changed.subscribe();
    let latest = || {
        runtime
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
    let _ = tokio::time::timeout(OPERATION_WAIT, end).await;
    latest().unwrap_or(report)
}

fn get_operation(runtime: &Runtime, encoded: &str) -> Response<Body> {
    let id = percent_decode(encoded);
    match id.as_deref().and_then(|id| {
        runtime
            .journal
            .borrow()
            .get(id)
            .map(|entry| entry.report.clone())
    }) {
        Some(report) => json(StatusCode::OK, &report),
        None => error(StatusCode::NOT_FOUND, "operation not found"),
    }
}

/// Responds with the image's unvalidated manifest and its list of verbs.
pub fn manifest(paths: &crate::paths::Paths) -> Response<Body> {
    match image::read_manifest(paths) {
        Ok(manifest) => {
            let verbs = image::read_verbs(paths);
            json(
                StatusCode::OK,
                &serde_json::json!({ "manifest": manifest, "verbs": verbs }),
            )
        }
        Err(problem) => error(StatusCode::UNPROCESSABLE_ENTITY, &problem.to_string()),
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

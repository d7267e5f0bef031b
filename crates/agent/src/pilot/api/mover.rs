//! What a mover may ask: the verbs that move data, and the spool (SPEC appendix A).
//!
//! Invariants: nothing is restored on a volume that an engine ever had, unless the view says that its cluster
//! is being restored; a verb does not outlive the
//! request that called it; a stream that broke never looks whole.

use std::io;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::time::Duration;

use backlot_standard::backup::{
    DATA_PATH, LOG_PATH, LOG_TAIL_PATH, PARAMS_HEADER, REPORT_TRAILER, Report, is_segment_name,
};
use backlot_standard::request::CallReason;
use backlot_standard::result::Exit;
use backlot_standard::verb::{Lane, Verb};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::{Frame, Incoming};
use hyper::header::{HeaderMap, HeaderValue, TRAILER};
use hyper::{Method, Request, Response, StatusCode};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::pipe;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::args::Stream;
use crate::pilot::api::request::body;
use crate::pilot::api::respond::{Body, error, json};
use crate::pilot::marks::RESTORED;
use crate::pilot::spool;
use crate::pilot::state::{State, fresh};
use crate::pilot::verb::directory::Outcome;
use crate::pilot::verb::request::Call;
use crate::pilot::{Pilot, copied, disk};

/// Bytes that are read at once: as many as a pipe holds.
const PIECE: usize = 64 << 10;
/// A mover that takes or gives nothing for so long is given up: its node may be dead.
const STALLED: Duration = Duration::from_mins(10);
/// Largest output that is handed on; a trailer has little room.
const OUTPUT_BYTES: usize = 2048;

type Frames = mpsc::Sender<Frame<Bytes>>;

/// Answers one request of a mover.
pub async fn answer(pilot: Rc<Pilot>, request: Request<Incoming>) -> Response<Body> {
    let path = request.uri().path().to_owned();
    let verb = path.strip_prefix(DATA_PATH).and_then(Verb::from_name);
    let answered = match (verb, path.strip_prefix(LOG_PATH)) {
        (Some(verb), _) if request.method() == Method::POST => data(pilot, verb, request).await,
        _ if path == LOG_TAIL_PATH && request.method() == Method::GET => {
            Ok(json(StatusCode::OK, &spool::wait_for_tail(&pilot).await))
        }
        _ if path == LOG_TAIL_PATH && request.method() == Method::DELETE => {
            pilot.update(|state| state.log_tail = None);
            Ok(json(StatusCode::OK, &()))
        }
        (None, Some(rest)) => log(&pilot, rest, request).await,
        _ => return error(StatusCode::FORBIDDEN, "this is nothing for a mover"),
    };
    answered.unwrap_or_else(|problem| match problem.kind() {
        io::ErrorKind::NotFound => error(StatusCode::NOT_FOUND, &problem.to_string()),
        _ => error(StatusCode::INTERNAL_SERVER_ERROR, &problem.to_string()),
    })
}

async fn data(
    pilot: Rc<Pilot>,
    verb: Verb,
    request: Request<Incoming>,
) -> io::Result<Response<Body>> {
    if let Some((status, why)) = refusal(&pilot, verb) {
        return Ok(error(status, why));
    }
    let mut call = Call::own(verb, &pilot.hello.boot_id, 1, CallReason::Poll);
    if let Some(params) = request.headers().get(PARAMS_HEADER) {
        call.params = serde_json::from_slice(params.as_bytes())?;
    }
    // It may become part of a path.
    let segment = call.params.get("segment");
    if segment.is_some_and(|name| !name.as_str().is_some_and(is_segment_name)) {
        return Ok(error(StatusCode::BAD_REQUEST, "this is no segment's name"));
    }
    if let Some(asked) = call.params.get_mut("directory") {
        let directory = copied::directory(&pilot.state_directory, &pilot.member.cluster_uid);
        if !tokio::fs::try_exists(&directory).await? {
            let why = "this volume was not made from a snapshot";
            return Ok(error(StatusCode::CONFLICT, why));
        }
        let used = copied::used(&pilot.state_directory, &pilot.member.cluster_uid);
        if let Ok(why) = tokio::fs::read_to_string(used).await {
            let why = format!(
                "{why}; that has used up the snapshot's data, so begin anew with new volumes"
            );
            return Ok(error(StatusCode::CONFLICT, &why));
        }
        *asked = directory.display().to_string().into();
    }
    if verb != Verb::RotateLog {
        // A cluster has one mover at a time: what an earlier one began is of no use to anybody.
        pilot.lanes.cancel(Lane::Data);
    }
    let outcome = match verb {
        Verb::Backup => return back_up(pilot, call),
        Verb::Restore => restore(&pilot, &call, request.into_body()).await?,
        _ => pilot.call(&call).await,
    };
    Ok(json(StatusCode::OK, &report(&outcome)))
}

/// Why this member does not call the verb now.
fn refusal(pilot: &Pilot, verb: Verb) -> Option<(StatusCode, &'static str)> {
    let state = pilot.state.borrow();
    let image = pilot.image.as_ref().ok().filter(|image| image.has(verb));
    let Some(manifest) = image.map(|image| &image.manifest) else {
        return Some((StatusCode::NOT_FOUND, "the image has no such verb"));
    };
    let leads = || fresh(state.role.as_ref(), manifest).is_some_and(|role| role.writable);
    let (may, why) = match verb {
        Verb::Backup | Verb::Verify => (state.is_ready(manifest), "the engine does not serve"),
        Verb::RotateLog => (
            state.is_running() && state.log.is_some() && leads(),
            "this member does not lead, or has no spool",
        ),
        Verb::Restore if manifest.restores_running() => (
            state.view.as_ref().is_some_and(|held| held.view.restoring)
                && !state.history.restored
                && state.is_ready(manifest),
            "the cluster is not being restored, or the engine does not serve",
        ),
        Verb::Restore => (
            awaits_restore(&state, &pilot.member.id),
            "only the founder of a cluster that is not founded takes a backup, and only one",
        ),
        _ => return Some((StatusCode::FORBIDDEN, "this is nothing for a mover")),
    };
    (!may).then_some((StatusCode::CONFLICT, why))
}

fn awaits_restore(state: &State, member: &str) -> bool {
    let (_, group) = state.own(member);
    let founds = group.is_some_and(|it| !it.founded && it.founder.as_deref() == Some(member));
    let history = state.history;
    let is_untouched = !(history.started || history.founded || history.restored);
    let rests = state.orders.is_empty() && state.engine.running.is_none();
    founds && is_untouched && rests && state.volume.is_own()
}

/// Answers with what the verb writes, and after it with how the verb ended.
fn back_up(pilot: Rc<Pilot>, call: Call) -> io::Result<Response<Body>> {
    let (reader, writer) = io::pipe()?;
    let reader = pipe::Receiver::from_owned_fd(reader.into())?;
    let (frames, receiver) = mpsc::channel(2);
    tokio::task::spawn_local(async move {
        let called = pilot.call_with(&call, Some((Stream::Out, writer.into())));
        let work = async { tokio::try_join!(async { Ok(called.await) }, send(reader, &frames)) };
        let outcome = tokio::select! {
            done = work => done.ok(),
            () = frames.closed() => None,
            () = stops(&pilot) => None,
        };
        let told = outcome.and_then(|(outcome, ())| serde_json::to_vec(&report(&outcome)).ok());
        if let Some(Ok(told)) = told.map(|told| HeaderValue::try_from(BASE64.encode(told))) {
            let mut trailers = HeaderMap::new();
            trailers.insert(REPORT_TRAILER, told);
            let _ = timeout(STALLED, frames.send(Frame::trailers(trailers))).await;
        }
    });
    let mut response = Response::new(Body::Frames(receiver));
    let announced = HeaderValue::from_static(REPORT_TRAILER);
    response.headers_mut().insert(TRAILER, announced);
    Ok(response)
}

/// Resolves when the engine begins to stop: no backup holds that up.
async fn stops(pilot: &Pilot) {
    let mut changed = pilot.changed.subscribe();
    while pilot.state.borrow().is_running() && changed.changed().await.is_ok() {}
}

async fn send(mut from: impl AsyncRead + Unpin, frames: &Frames) -> io::Result<()> {
    loop {
        let mut piece = BytesMut::with_capacity(PIECE);
        if from.read_buf(&mut piece).await? == 0 {
            return Ok(());
        }
        let sent = timeout(STALLED, frames.send(Frame::data(piece.freeze()))).await?;
        sent.map_err(|_| io::ErrorKind::BrokenPipe)?;
    }
}

/// Gives the verb one part of a backup; the volume counts as restored when the last is done.
async fn restore(pilot: &Pilot, call: &Call, mut body: Incoming) -> io::Result<Outcome> {
    let (reader, writer) = io::pipe()?;
    let mut writer = Some(pipe::Sender::from_owned_fd(writer.into())?);
    let is_end = call.params.get("part").is_some_and(|part| part == "end");
    if is_end {
        note_use(pilot, "the restore was broken off".to_owned()).await?;
    }
    let called = pilot.call_with(call, Some((Stream::In, OwnedFd::from(reader))));
    // When the body breaks, the verb is ended while its pipe is open still: it never sees an end.
    let fed = async {
        while let Some(frame) = timeout(STALLED, body.frame()).await? {
            let data = frame.map_err(io::Error::other)?.into_data();
            if let (Some(open), Ok(data)) = (&mut writer, data)
                && open.write_all(&data).await.is_err()
            {
                // The verb has ended, and tells why.
                break;
            }
        }
        writer = None;
        Ok::<_, io::Error>(())
    };
    let (outcome, ()) = tokio::try_join!(async { Ok(called.await) }, fed)?;
    if is_end && outcome.exit != Exit::Done {
        // The disk may be full.
        let _ = note_use(pilot, outcome.message()).await;
    } else if is_end {
        // Without the mark on the disk a later pilot would found an empty cluster.
        let mark = pilot.state_directory.join(RESTORED);
        disk::apart(move || disk::replace(&mark, b"")).await?;
        pilot.mark(RESTORED).await;
    }
    Ok(outcome)
}

/// Keeps how the one try stands that a volume from a snapshot has, if this is one.
async fn note_use(pilot: &Pilot, how: String) -> io::Result<()> {
    let (state, cluster) = (&pilot.state_directory, &pilot.member.cluster_uid);
    let (directory, used) = (
        copied::directory(state, cluster),
        copied::used(state, cluster),
    );
    let note = move || {
        directory
            .exists()
            .then(|| disk::replace(&used, how.as_bytes()))
            .transpose()
    };
    disk::apart(note).await.map(drop)
}

fn report(outcome: &Outcome) -> Report {
    let output = outcome.result.output.clone();
    Report {
        exit: outcome.exit,
        output: output.filter(|output| output.to_string().len() <= OUTPUT_BYTES),
        message: match outcome.exit {
            Exit::Done => String::new(),
            _ => outcome.message(),
        },
    }
}

async fn log(pilot: &Pilot, rest: &str, request: Request<Incoming>) -> io::Result<Response<Body>> {
    let directory = spool::directory(pilot).ok_or(io::ErrorKind::NotFound)?;
    let name = rest.strip_prefix('/').filter(|name| is_segment_name(name));
    let file = name.map(|name| directory.join(name));
    match (request.method().clone(), file) {
        (Method::GET, None) if rest.is_empty() => {
            let names = disk::apart(move || spool::segments(&directory)).await?;
            return Ok(json(StatusCode::OK, &names));
        }
        (Method::PUT, None) if rest.is_empty() => match body(request).await {
            Ok(stored_until) => spool::confirm(pilot, directory, stored_until).await?,
            Err(response) => return Ok(response),
        },
        (Method::POST, None) if rest.is_empty() => match body(request).await {
            Ok(report) => pilot.update(|state| {
                if !state.archive.as_ref().is_some_and(|it| it.drain_failed) {
                    state.archive = Some(report);
                }
            }),
            Err(response) => return Ok(response),
        },
        (Method::GET, Some(file)) => {
            let file = tokio::fs::File::open(file).await?;
            // By it a mover notices a read that failed half-way.
            let length = file.metadata().await?.len();
            let (frames, receiver) = mpsc::channel(2);
            tokio::task::spawn_local(async move { send(file, &frames).await });
            let mut response = Response::new(Body::Frames(receiver));
            let headers = response.headers_mut();
            headers.insert(hyper::header::CONTENT_LENGTH, length.into());
            return Ok(response);
        }
        (Method::DELETE, Some(file)) => tokio::fs::remove_file(file).await?,
        _ => return Err(io::ErrorKind::NotFound.into()),
    }
    Ok(json(StatusCode::OK, &()))
}

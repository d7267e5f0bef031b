//! Endpoints for movers: data transfer verbs and the log spool (SPEC appendix A).
//!
//! Invariants: a volume that an engine has used is never restored onto, unless the view marks the
//! cluster as restoring. A verb does not outlive its request. An interrupted stream never appears
//! complete.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use backlot_standard::backup::{
    DATA_PATH, LOG_PATH, LOG_TAIL_PATH, PARAMS_HEADER, REPORT_TRAILER, Report, TRANSFER_PATH,
    is_segment_name,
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
use tokio::net::UnixStream;
use tokio::net::unix::pipe;
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;

use crate::args::Stream;
use crate::runtime::api::request::body;
use crate::runtime::api::respond::{Body, error, json};
use crate::runtime::marks::RESTORED;
use crate::runtime::spool;
use crate::runtime::state::{State, fresh};
use crate::runtime::verb::call::DataPipe;
use crate::runtime::verb::directory::Outcome;
use crate::runtime::verb::request::Call;
use crate::runtime::{Runtime, disk, snapshot_source};

/// Read size in bytes, equal to the capacity of a pipe.
const CHUNK_BYTES: usize = 64 << 10;
/// A transfer without progress is aborted after this time, because the mover's node may be down.
const STALL_TIMEOUT: Duration = Duration::from_mins(10);
/// The same limit for the requests of a restore. The mover reads the next one only after it has sent
/// the previous range, which can be large.
const REQUEST_STALL_TIMEOUT: Duration = Duration::from_hours(24);
/// Maximum size in bytes of a verb's output in an HTTP trailer.
const TRAILER_OUTPUT_BYTES: usize = 2048;

type Frames = mpsc::Sender<Frame<Bytes>>;

/// Handles one request from a mover (backup or restore pod).
pub async fn answer(runtime: Rc<Runtime>, request: Request<Incoming>) -> Response<Body> {
    let path = request.uri().path().to_owned();
    let verb = path.strip_prefix(DATA_PATH).and_then(Verb::from_name);
    let answered = match (verb, path.strip_prefix(LOG_PATH)) {
        (Some(verb), _) if request.method() == Method::POST => data(runtime, verb, request).await,
        _ if path == LOG_TAIL_PATH && request.method() == Method::GET => {
            Ok(json(StatusCode::OK, &spool::wait_for_tail(&runtime).await))
        }
        _ if path == LOG_TAIL_PATH && request.method() == Method::DELETE => {
            runtime.update(|state| state.log_tail = None);
            Ok(json(StatusCode::OK, &()))
        }
        _ if path == TRANSFER_PATH && request.method() == Method::PUT => {
            match body(request).await {
                Ok(report) => runtime.update(|state| state.transfer = Some(report)),
                Err(response) => return response,
            }
            Ok(json(StatusCode::OK, &()))
        }
        (None, Some(rest)) => log(&runtime, rest, request).await,
        _ => {
            return error(
                StatusCode::FORBIDDEN,
                "this request is not allowed for a backup or restore pod",
            );
        }
    };
    answered.unwrap_or_else(|problem| match problem.kind() {
        io::ErrorKind::NotFound => error(StatusCode::NOT_FOUND, &problem.to_string()),
        _ => error(StatusCode::INTERNAL_SERVER_ERROR, &problem.to_string()),
    })
}

async fn data(
    runtime: Rc<Runtime>,
    verb: Verb,
    request: Request<Incoming>,
) -> io::Result<Response<Body>> {
    if let Some((status, why)) = refusal(&runtime, verb) {
        return Ok(error(status, why));
    }
    let mut call = Call::own(verb, &runtime.hello.boot_id, 1, CallReason::Poll);
    if let Some(params) = request.headers().get(PARAMS_HEADER) {
        call.params = serde_json::from_slice(params.as_bytes())?;
    }
    // Validate the segment name, because the verb may use it in a path.
    let segment = call.params.get("segment");
    if segment.is_some_and(|name| !name.as_str().is_some_and(is_segment_name)) {
        return Ok(error(
            StatusCode::BAD_REQUEST,
            "the request contains an invalid log segment name",
        ));
    }
    if let Some(parameter) = call.params.get_mut("directory") {
        let directory =
            snapshot_source::directory(&runtime.state_directory, &runtime.member.cluster_uid);
        if !tokio::fs::try_exists(&directory).await? {
            let why = "cannot restore from a volume snapshot: this volume was not made from a snapshot. Check the dataSource of its PersistentVolumeClaim";
            return Ok(error(StatusCode::CONFLICT, why));
        }
        let used = snapshot_source::used(&runtime.state_directory, &runtime.member.cluster_uid);
        if let Ok(why) = tokio::fs::read_to_string(used).await {
            let why = format!(
                "{why}; the failed restore has consumed the data from the volume snapshot, so \
                 retry with new volumes"
            );
            return Ok(error(StatusCode::CONFLICT, &why));
        }
        *parameter = directory.display().to_string().into();
    }
    if verb != Verb::RotateLog {
        // A cluster has one mover at a time, so any running transfer is obsolete.
        runtime.lanes.cancel(Lane::Data);
    }
    let has_sets = (runtime.image.as_ref()).is_ok_and(|it| it.manifest.restores_running());
    let outcome = match verb {
        Verb::Backup | Verb::Restore if has_sets => {
            return exchange(runtime, call, request.into_body());
        }
        Verb::Backup => return back_up(runtime, call),
        Verb::Restore => restore(&runtime, &call, request.into_body()).await?,
        _ => runtime.call(&call).await,
    };
    Ok(json(StatusCode::OK, &report(&outcome)))
}

/// Returns the reason why the verb cannot be called now, if any.
fn refusal(runtime: &Runtime, verb: Verb) -> Option<(StatusCode, &'static str)> {
    let state = runtime.state.borrow();
    let image = runtime.image.as_ref().ok().filter(|image| image.has(verb));
    let Some(manifest) = image.map(|image| &image.manifest) else {
        return Some((
            StatusCode::NOT_FOUND,
            "the database image does not provide the requested command in /db/verbs",
        ));
    };
    let leads = || fresh(state.role.as_ref(), manifest).is_some_and(|role| role.writable);
    let (is_allowed, why) = match verb {
        Verb::Backup | Verb::Verify => (
            state.is_ready(manifest),
            "cannot take or verify a backup: the engine is not ready",
        ),
        Verb::RotateLog => (
            state.is_running() && state.log.is_some() && leads(),
            "cannot rotate the transaction log: this member must be the running leader and have log archiving enabled",
        ),
        Verb::Restore if manifest.restores_running() => (
            state.view.as_ref().is_some_and(|held| held.view.restoring)
                && !state.history.restored
                && state.is_ready(manifest),
            "cannot accept backup data: the database must be in the process of a restore, and its engine must be ready",
        ),
        Verb::Restore => (
            awaits_restore(&state, &runtime.member.id),
            "cannot restore the backup on this member: only the bootstrap member of a new cluster \
             can restore a backup, and only once",
        ),
        _ => {
            return Some((
                StatusCode::FORBIDDEN,
                "this request is not allowed for a backup or restore pod",
            ));
        }
    };
    (!is_allowed).then_some((StatusCode::CONFLICT, why))
}

fn awaits_restore(state: &State, member: &str) -> bool {
    let (_, group) = state.own(member);
    let bootstraps =
        group.is_some_and(|it| !it.founded && it.bootstrap_member.as_deref() == Some(member));
    let history = state.history;
    let is_untouched = !(history.started || history.founded || history.restored);
    let is_idle = state.orders.is_empty() && state.engine.running.is_none();
    bootstraps && is_untouched && is_idle && state.volume.is_own()
}

/// Streams the verb's output as the response body, and sends its outcome as a trailer.
fn back_up(runtime: Rc<Runtime>, call: Call) -> io::Result<Response<Body>> {
    let (reader, writer) = io::pipe()?;
    let reader = pipe::Receiver::from_owned_fd(reader.into())?;
    let (frames, receiver) = mpsc::channel(2);
    tokio::task::spawn_local(async move {
        let activity = Notify::new();
        let data = DataPipe {
            direction: Stream::Out,
            pipe: writer.into(),
            activity: &activity,
        };
        let called = runtime.call_with(&call, Some(data));
        let sent = send(reader, &frames, STALL_TIMEOUT, |chunk| {
            activity.notify_one();
            chunk
        });
        let work = async { tokio::try_join!(async { Ok(called.await) }, sent) };
        let outcome = tokio::select! {
            done = work => done.ok(),
            () = frames.closed() => None,
            () = engine_stopping(&runtime) => None,
        };
        if let Some((outcome, ())) = outcome {
            send_trailer(&outcome, &frames).await;
        }
    });
    let mut response = Response::new(Body::Frames(receiver));
    let announced = HeaderValue::from_static(REPORT_TRAILER);
    response.headers_mut().insert(TRAILER, announced);
    Ok(response)
}

/// Runs one part of a backup set or of its restore. The verb reads the request body and writes the
/// response body at the same time. The response consists of chunks with a length prefix, so that the
/// report can follow the data. It can be too large for a trailer.
fn exchange(runtime: Rc<Runtime>, call: Call, mut body: Incoming) -> io::Result<Response<Body>> {
    let (own_end, verb_end) = std::os::unix::net::UnixStream::pair()?;
    own_end.set_nonblocking(true)?;
    let (reader, mut writer) = UnixStream::from_std(own_end)?.into_split();
    let (frames, receiver) = mpsc::channel(2);
    tokio::task::spawn_local(async move {
        let activity = Notify::new();
        let data = DataPipe {
            direction: Stream::Both,
            pipe: verb_end.into(),
            activity: &activity,
        };
        let called = async {
            let outcome = runtime.call_with(&call, Some(data)).await;
            if is_end_of_restore(&call) && outcome.exit == Exit::Done {
                mark_restored(&runtime).await?;
            }
            Ok(outcome)
        };
        let responded = async {
            let stall_timeout = match call.verb {
                Verb::Restore => REQUEST_STALL_TIMEOUT,
                _ => STALL_TIMEOUT,
            };
            let sent = send(reader, &frames, stall_timeout, |chunk| {
                activity.notify_one();
                with_length_prefix(&chunk)
            });
            let (outcome, ()) = tokio::try_join!(called, sent)?;
            let report = serde_json::to_vec(&report(&outcome))?;
            let end = [&with_length_prefix(&[]), &report[..]].concat();
            let _ = timeout(stall_timeout, frames.send(Frame::data(end.into()))).await;
            Ok::<_, io::Error>(())
        };
        // A verb may request no data for hours, so only its own timeout applies here.
        let fed = async {
            while let Some(frame) = body.frame().await {
                let data = frame.map_err(io::Error::other)?.into_data();
                if writer.write_all(&data.unwrap_or_default()).await.is_ok() {
                    activity.notify_one();
                }
            }
            let _ = writer.shutdown().await;
            std::future::pending::<io::Result<()>>().await
        };
        tokio::select! {
            _ = responded => {}
            _ = fed => {}
            () = frames.closed() => {}
            () = engine_stopping(&runtime) => {}
        }
        drop(frames);
        // The mover may still be sending a range. Closing the connection with unread data would
        // reset it, and the mover could lose the outcome.
        while let Ok(Some(Ok(_))) = timeout(STALL_TIMEOUT, body.frame()).await {}
    });
    Ok(Response::new(Body::Frames(receiver)))
}

fn with_length_prefix(chunk: &[u8]) -> Bytes {
    [&(chunk.len() as u64).to_be_bytes(), chunk].concat().into()
}

async fn send_trailer(outcome: &Outcome, frames: &Frames) {
    let mut report = report(outcome);
    if (report.output.as_ref()).is_some_and(|it| it.to_string().len() > TRAILER_OUTPUT_BYTES) {
        report = Report {
            exit: Exit::Failed,
            output: None,
            message: format!("the output of `backup` exceeds {TRAILER_OUTPUT_BYTES} bytes"),
        };
    }
    let encoded = serde_json::to_vec(&report).map(|it| BASE64.encode(it));
    if let Ok(Ok(encoded)) = encoded.map(HeaderValue::try_from) {
        let mut trailers = HeaderMap::new();
        trailers.insert(REPORT_TRAILER, encoded);
        let _ = timeout(STALL_TIMEOUT, frames.send(Frame::trailers(trailers))).await;
    }
}

/// Resolves when the engine begins to stop. A backup must not delay a shutdown.
async fn engine_stopping(runtime: &Runtime) {
    let mut changed = runtime.changed.subscribe();
    while runtime.state.borrow().is_running() && changed.changed().await.is_ok() {}
}

/// Sends everything from `from` as frames. `encode` receives each chunk that has been read.
async fn send(
    mut from: impl AsyncRead + Unpin,
    frames: &Frames,
    stall_timeout: Duration,
    encode: impl Fn(Bytes) -> Bytes,
) -> io::Result<()> {
    loop {
        let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
        match from.read_buf(&mut chunk).await {
            Ok(0) => return Ok(()),
            // A socket ends like this if the verb exits without reading all of its input.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(()),
            read => read?,
        };
        let frame = Frame::data(encode(chunk.freeze()));
        let sent = timeout(stall_timeout, frames.send(frame)).await?;
        sent.map_err(|_| io::ErrorKind::BrokenPipe)?;
    }
}

/// Streams one part of a backup to the verb. Marks the volume as restored after the last part.
async fn restore(runtime: &Runtime, call: &Call, mut body: Incoming) -> io::Result<Outcome> {
    let (reader, writer) = io::pipe()?;
    let mut writer = Some(pipe::Sender::from_owned_fd(writer.into())?);
    let is_end = is_end_of_restore(call);
    if is_end {
        record_snapshot_use(runtime, "the restore was interrupted".to_owned()).await?;
    }
    let activity = Notify::new();
    let data = DataPipe {
        direction: Stream::In,
        pipe: reader.into(),
        activity: &activity,
    };
    let called = runtime.call_with(call, Some(data));
    // If the body fails, the verb is cancelled while its pipe is still open, so it never sees EOF.
    let fed = async {
        while let Some(frame) = timeout(STALL_TIMEOUT, body.frame()).await? {
            let data = frame.map_err(io::Error::other)?.into_data();
            if let (Some(open), Ok(data)) = (&mut writer, data)
                && open.write_all(&data).await.is_err()
            {
                // The verb has exited. Its outcome contains the reason.
                break;
            }
            activity.notify_one();
        }
        writer = None;
        Ok::<_, io::Error>(())
    };
    let (outcome, ()) = tokio::try_join!(async { Ok(called.await) }, fed)?;
    if is_end && outcome.exit != Exit::Done {
        // The disk may be full.
        let _ = record_snapshot_use(runtime, outcome.message()).await;
    } else if is_end {
        mark_restored(runtime).await?;
    }
    Ok(outcome)
}

fn is_end_of_restore(call: &Call) -> bool {
    call.verb == Verb::Restore && call.params.get("part").is_some_and(|part| part == "end")
}

async fn mark_restored(runtime: &Runtime) -> io::Result<()> {
    // Without a durable marker, a restarted runtime would bootstrap an empty cluster.
    let mark = runtime.state_directory.join(RESTORED);
    disk::run_blocking(move || disk::replace(&mark, b"")).await?;
    runtime.mark(RESTORED).await;
    Ok(())
}

/// Records that a restore may have modified the data of a volume created from a snapshot, which
/// rules out a second attempt. `how` is the failure reason to report. Does nothing on other
/// volumes.
async fn record_snapshot_use(runtime: &Runtime, how: String) -> io::Result<()> {
    let (state, cluster) = (&runtime.state_directory, &runtime.member.cluster_uid);
    let (directory, used) = (
        snapshot_source::directory(state, cluster),
        snapshot_source::used(state, cluster),
    );
    let note = move || {
        directory
            .exists()
            .then(|| disk::replace(&used, how.as_bytes()))
            .transpose()
    };
    disk::run_blocking(note).await.map(drop)
}

fn report(outcome: &Outcome) -> Report {
    Report {
        exit: outcome.exit,
        output: outcome.result.output.clone(),
        message: match outcome.exit {
            Exit::Done => String::new(),
            _ => outcome.message(),
        },
    }
}

async fn log(
    runtime: &Runtime,
    rest: &str,
    request: Request<Incoming>,
) -> io::Result<Response<Body>> {
    let directory = spool::directory(runtime).ok_or(io::ErrorKind::NotFound)?;
    let name = rest.strip_prefix('/').filter(|name| is_segment_name(name));
    let file = name.map(|name| directory.join(name));
    match (request.method().clone(), file) {
        (Method::GET, None) if rest.is_empty() => {
            let names = disk::run_blocking(move || spool::segments(&directory)).await?;
            return Ok(json(StatusCode::OK, &names));
        }
        (Method::PUT, None) if rest.is_empty() => match body(request).await {
            Ok(stored_until) => spool::confirm(runtime, directory, stored_until).await?,
            Err(response) => return Ok(response),
        },
        (Method::POST, None) if rest.is_empty() => match body(request).await {
            Ok(report) => runtime.update(|state| {
                if !state.archive.as_ref().is_some_and(|it| it.drain_failed) {
                    state.archive = Some(report);
                }
            }),
            Err(response) => return Ok(response),
        },
        (Method::GET, Some(file)) => {
            let file = tokio::fs::File::open(file).await?;
            // `Content-Length` lets the mover detect a truncated read.
            let length = file.metadata().await?.len();
            let (frames, receiver) = mpsc::channel(2);
            tokio::task::spawn_local(
                async move { send(file, &frames, STALL_TIMEOUT, |it| it).await },
            );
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

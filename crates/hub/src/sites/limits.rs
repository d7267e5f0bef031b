//! Bounds the memory and CPU time that one site can consume in the hub, whatever it sends.
//!
//! Size alone is no bound: the three bytes `{},` in a list decode into a structure of kilobytes.

use std::future::ready;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::Bytes;
use backlot_client::undecoded::PAGE_SIZE;
use backlot_kubeio::deadline::{is_watch, with_deadlines};
use futures::TryStreamExt as _;
use http::{Request, Response};
use http_body_util::{BodyExt as _, BodyStream, Full, StreamBody};
use hyper::body::Frame;
use kube::Client;
use kube::client::Body;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};
use tower::BoxError;

const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// One client buffers at most `MAX_LARGE_READS` responses above this size at a time.
const LARGE_RESPONSE_BYTES: usize = 256 << 10;
const MAX_LARGE_READS: usize = 4;
const MAX_EVENT_BYTES: usize = 4 << 20;
/// Maximum number of items, and of JSON objects, in a response that is decoded as a whole.
const MAX_ITEMS: usize = 5000;
const MAX_OBJECTS: usize = 100_000;
/// Maximum number of JSON objects in a response that is not a list.
const MAX_SINGLE_OBJECTS: usize = 30_000;
/// Average number of fields or elements that each permitted JSON object may have.
const VALUES_PER_OBJECT: usize = 10;
/// Maximum size of a list or a watch event without its Databases. serde buffers unknown fields
/// there, at about a hundred bytes per JSON value.
const MAX_ENVELOPE_BYTES: usize = 64 << 10;

/// What a request, a watch event and a byte cost. They allow 500 requests, 5,000 events or 20 MB
/// per second.
const REQUEST_COST: Duration = Duration::from_millis(2);
const EVENT_COST: Duration = Duration::from_micros(200);
const BYTE_COST: Duration = Duration::from_nanos(50);
const BURST: Duration = Duration::from_secs(1);
/// How long a site may use its whole allowance. After that, the hub's view would be outdated.
const MAX_BUSY: Duration = Duration::from_mins(1);

type LimitedBody = http_body_util::combinators::UnsyncBoxBody<Bytes, BoxError>;

/// Wraps a client for the watch on a site's Databases, which decodes each Database separately.
pub(super) fn for_watching(client: Client, rate_limiter: Arc<RateLimiter>) -> Client {
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, rate_limiter) = (client.clone(), Arc::clone(&rate_limiter));
        async move {
            rate_limiter.spend(REQUEST_COST).await?;
            let is_watch = is_watch(&request);
            let (head, body) = client.send(request).await?.into_parts();
            let body = if is_watch && head.status.is_success() {
                rate_limited_events(body, rate_limiter)
            } else {
                // An error is as small as an envelope. kube decodes a redirect like a success.
                let content = require(read(body, &Semaphore::new(1)).await?, is_small_page)?;
                rate_limiter.spend(cost(&content, 0)).await?;
                let is_error = !head.status.is_success();
                into_body(require(content, |it| {
                    !is_error || it.len() <= MAX_ENVELOPE_BYTES
                })?)
            };
            Ok::<_, BoxError>(Response::from_parts(head, body))
        }
    });
    with_deadlines(&Client::new(service, "default"))
}

/// Wraps a client for all other requests to a site, and for those of the console's users.
pub(crate) fn for_requests(client: Client) -> Client {
    let large_reads = Arc::new(Semaphore::new(MAX_LARGE_READS));
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, large_reads) = (client.clone(), Arc::clone(&large_reads));
        async move {
            let is_log = is_pod_log(request.uri().path());
            let (head, body) = client.send(request).await?.into_parts();
            let is_text = is_log && head.status.is_success();
            let content = read(body, &large_reads).await?;
            let content = require(content, |it| is_text || is_small_response(it))?;
            Ok::<_, BoxError>(Response::from_parts(head, into_body(content)))
        }
    });
    with_deadlines(&Client::new(service, "default"))
}

fn too_large() -> BoxError {
    "the response from the Kubernetes cluster is too large".into()
}

fn into_body(content: Bytes) -> LimitedBody {
    Full::new(content)
        .map_err(|never| match never {})
        .boxed_unsync()
}

/// A log is text, which is not decoded. The path's end is no proof, because `log` is a valid name.
fn is_pod_log(path: &str) -> bool {
    let segments: Vec<_> = path.split('/').collect();
    matches!(
        segments[..],
        ["", "api", "v1", "namespaces", _, "pods", _, "log"]
    )
}

/// Reads a body of limited size. A large one waits for a permit of `large_reads`.
async fn read(mut body: Body, large_reads: &Semaphore) -> Result<Bytes, BoxError> {
    let (mut content, mut permit) = (vec![], None);
    while let Some(frame) = body.frame().await {
        content.extend_from_slice(&frame?.into_data().unwrap_or_default());
        if content.len() > MAX_RESPONSE_BYTES {
            return Err(too_large());
        }
        if content.len() > LARGE_RESPONSE_BYTES && permit.is_none() {
            permit = Some(large_reads.acquire().await?);
        }
    }
    Ok(content.into())
}

fn require(content: Bytes, is_small: impl Fn(&[u8]) -> bool) -> Result<Bytes, BoxError> {
    is_small(&content).then_some(content).ok_or_else(too_large)
}

#[derive(Deserialize)]
struct List<Item> {
    items: Vec<Item>,
}

/// Counts the items of a list without allocating them. `None` if `content` is not a list.
fn count_items(content: &[u8]) -> Option<usize> {
    let list: List<IgnoredAny> = serde_json::from_slice(content).ok()?;
    Some(list.items.len())
}

/// Whether a response may be decoded as a whole.
fn is_small_response(content: &[u8]) -> bool {
    match count_items(content) {
        Some(items) => items <= MAX_ITEMS && has_few_values(content, MAX_OBJECTS),
        // A decoder also allocates the items that precede a syntax error.
        None => has_few_values(content, MAX_SINGLE_OBJECTS),
    }
}

/// Whether a page of Databases may be decoded, apart from the Databases themselves.
fn is_small_page(content: &[u8]) -> bool {
    let item_bytes = || {
        let list: List<&RawValue> = serde_json::from_slice(content).ok()?;
        Some(list.items.iter().map(|it| it.get().len()).sum::<usize>())
    };
    let is_short = count_items(content).map(|it| it <= PAGE_SIZE as usize);
    let item_bytes = (is_short == Some(true)).then(item_bytes).flatten();
    is_short != Some(false) && content.len() - item_bytes.unwrap_or(0) <= MAX_ENVELOPE_BYTES
}

/// Whether a watch event may be decoded, apart from its Database.
fn is_small_event(line: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Event<'a> {
        #[serde(borrow)]
        object: &'a RawValue,
    }
    // serde buffers an object that precedes the type. It decodes errors and bookmarks completely.
    let has_database = [
        r#"{"type":"ADDED","#,
        r#"{"type":"MODIFIED","#,
        r#"{"type":"DELETED","#,
    ]
    .iter()
    .any(|start| line.starts_with(start.as_bytes()));
    let is_mostly_database = || {
        serde_json::from_slice(line)
            .is_ok_and(|it: Event<'_>| line.len() - it.object.get().len() <= MAX_ENVELOPE_BYTES)
    };
    line.len() <= MAX_ENVELOPE_BYTES || has_database && is_mostly_database()
}

/// Whether `content` decodes into at most `max_objects` structures of typical size. serde also
/// decodes a structure from an array.
fn has_few_values(content: &[u8], max_objects: usize) -> bool {
    let count = |bytes: &[u8]| content.iter().filter(|it| bytes.contains(it)).count();
    count(b"{[") <= max_objects && count(b",") <= max_objects * VALUES_PER_OBJECT
}

/// Passes on complete events only, after checking their size and waiting for their allowance.
fn rate_limited_events(body: Body, rate_limiter: Arc<RateLimiter>) -> LimitedBody {
    let mut line = vec![];
    let frames = BodyStream::new(body)
        .err_into::<BoxError>()
        .and_then(move |frame| {
            let data = frame.into_data().unwrap_or_default();
            let (mut complete, mut events, mut is_small) = (vec![], 0, true);
            for part in data.split_inclusive(|it| *it == b'\n') {
                line.extend_from_slice(part);
                is_small &= line.len() <= MAX_EVENT_BYTES;
                if part.ends_with(b"\n") {
                    is_small &= is_small_event(&line);
                    complete.append(&mut std::mem::take(&mut line));
                    events += 1;
                }
            }
            let (rate_limiter, cost) = (Arc::clone(&rate_limiter), cost(&data, events));
            async move {
                rate_limiter.spend(cost).await?;
                require(complete.into(), |_| is_small).map(Frame::data)
            }
        });
    // kube's line reader would take an empty frame for the end of the stream.
    let frames = frames.try_filter(|it| ready(it.data_ref().is_some_and(|it| !it.is_empty())));
    StreamBody::new(frames).boxed_unsync()
}

fn cost(data: &[u8], events: u32) -> Duration {
    BYTE_COST * u32::try_from(data.len()).unwrap_or(u32::MAX) + EVENT_COST * events
}

/// A site keeps sending at the hub's limit.
#[derive(Debug, thiserror::Error)]
#[error("the site sends changes faster than the hub accepts them")]
pub(super) struct Flooding;

/// A token bucket that is filled with time.
pub(super) struct RateLimiter(Mutex<Bucket>);

struct Bucket {
    /// The time until which the allowance is used up.
    spent_until: Instant,
    last_full: Instant,
}

impl RateLimiter {
    pub fn new() -> Self {
        let now = Instant::now();
        Self(Mutex::new(Bucket {
            spent_until: now,
            last_full: now,
        }))
    }

    /// Fails if the site has used its whole allowance for [`MAX_BUSY`].
    pub fn check(&self) -> Result<(), Flooding> {
        let bucket = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_flooding = bucket.spent_until > bucket.last_full + MAX_BUSY;
        if is_flooding { Err(Flooding) } else { Ok(()) }
    }

    /// Waits until `cost` is available.
    async fn spend(&self, cost: Duration) -> Result<(), BoxError> {
        let now = Instant::now();
        let available_at = {
            let mut bucket = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if bucket.spent_until <= now {
                (bucket.spent_until, bucket.last_full) = (now, now);
            }
            bucket.spent_until += cost;
            bucket.spent_until.checked_sub(BURST).unwrap_or(now)
        };
        self.check()?;
        if available_at > now {
            sleep_until(available_at).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answering(status: u16, body: String) -> Client {
        let service = tower::service_fn(move |_: Request<Body>| {
            let body = Body::from(body.clone().into_bytes());
            ready(Response::builder().status(status).body(body))
        });
        Client::new(service, "default")
    }

    async fn is_passed_on(client: &Client, path: &str) -> bool {
        let request = Request::get(path).body(Body::empty()).unwrap();
        client.send(request).await.is_ok()
    }

    #[tokio::test]
    async fn only_the_log_of_a_pod_may_have_any_number_of_values() {
        let client = for_requests(answering(200, "[{},".repeat(100_000)));
        assert!(is_passed_on(&client, "/api/v1/namespaces/a/pods/b/log").await);
        assert!(
            !is_passed_on(
                &client,
                "/apis/backlot.dev/v1beta1/namespaces/a/databases/log"
            )
            .await
        );
    }

    #[tokio::test]
    async fn no_status_code_lifts_the_limits_of_a_list() {
        let list = format!(r#"{{"items": [], "x": [{}0]}}"#, "0,".repeat(100_000));
        for status in [200, 300, 500] {
            let client = for_watching(
                answering(status, list.clone()),
                Arc::new(RateLimiter::new()),
            );
            assert!(!is_passed_on(&client, "/databases").await, "{status}");
        }
    }
}

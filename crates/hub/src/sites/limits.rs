//! Bounds the memory and CPU time that one site can consume in the hub, whatever it sends.
//!
//! Size alone is no bound: the three bytes `{},` in a list decode into a structure of kilobytes.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::Bytes;
use backlot_kubeio::deadline::{is_watch, with_deadlines};
use futures::{StreamExt as _, TryStreamExt as _};
use http::{Request, Response};
use http_body_util::{BodyExt as _, BodyStream, Full, Limited, StreamBody};
use kube::Client;
use kube::client::Body;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::time::{Instant, sleep_until};
use tower::BoxError;

/// Number of Databases per list request. Kubernetes stores objects of up to 1.5 MiB, so a page of
/// this size fits the response limit.
pub(super) const PAGE_SIZE: u32 = 10;
const MAX_RESPONSE_BYTES: usize = 16 << 20;
const MAX_EVENT_BYTES: usize = 4 << 20;
/// Maximum number of items, and of JSON objects, in a response that is decoded as a whole.
const MAX_ITEMS: usize = 5000;
const MAX_OBJECTS: usize = 100_000;
/// Maximum number of JSON objects in a response that is not a list.
const MAX_SINGLE_OBJECTS: usize = 30_000;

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
pub(super) fn for_watching(client: Client, pace: Arc<Pace>) -> Client {
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, pace) = (client.clone(), Arc::clone(&pace));
        async move {
            pace.spend(REQUEST_COST).await?;
            let is_watch = is_watch(&request);
            let (head, body) = client.send(request).await?.into_parts();
            let body = if !head.status.is_success() {
                full(read_small(body).await?)
            } else if is_watch {
                paced_events(body, pace)
            } else {
                let list = read(body, PAGE_SIZE as usize).await?;
                pace.spend(cost(&list, 0)).await?;
                full(list)
            };
            Ok::<_, BoxError>(Response::from_parts(head, body))
        }
    });
    with_deadlines(&Client::new(service, "default"))
}

/// Wraps a client for all other requests to a site.
pub(super) fn for_requests(client: Client) -> Client {
    let service = tower::service_fn(move |request: Request<Body>| {
        let client = client.clone();
        async move {
            let (head, body) = client.send(request).await?.into_parts();
            Ok::<_, BoxError>(Response::from_parts(head, full(read_small(body).await?)))
        }
    });
    with_deadlines(&Client::new(service, "default"))
}

fn too_large() -> BoxError {
    "the response from the managed Kubernetes cluster is too large".into()
}

fn full(content: Bytes) -> LimitedBody {
    Full::new(content)
        .map_err(|never| match never {})
        .boxed_unsync()
}

async fn read(body: Body, max_items: usize) -> Result<Bytes, BoxError> {
    #[derive(Deserialize)]
    struct List {
        items: Vec<IgnoredAny>,
    }
    let content = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
    let content = content.map_err(|error| {
        if error.is::<http_body_util::LengthLimitError>() {
            too_large()
        } else {
            error
        }
    })?;
    let content = content.to_bytes();
    // A decoder also allocates the items that precede a syntax error.
    let items = serde_json::from_slice(&content).map(|it: List| it.items.len());
    let is_small = items.map_or_else(
        |_| objects(&content) <= MAX_SINGLE_OBJECTS,
        |it| it <= max_items,
    );
    is_small.then_some(content).ok_or_else(too_large)
}

async fn read_small(body: Body) -> Result<Bytes, BoxError> {
    let content = read(body, MAX_ITEMS).await?;
    (objects(&content) <= MAX_OBJECTS)
        .then_some(content)
        .ok_or_else(too_large)
}

/// Returns an upper bound of the number of structures that `content` decodes into. serde also
/// decodes a structure from an array.
fn objects(content: &[u8]) -> usize {
    let is_json = content
        .trim_ascii_start()
        .first()
        .is_some_and(|it| b"{[".contains(it));
    content
        .iter()
        .filter(|it| is_json && b"{[".contains(it))
        .count()
}

fn paced_events(body: Body, pace: Arc<Pace>) -> LimitedBody {
    let mut event_bytes = 0;
    let frames = BodyStream::new(body)
        .err_into::<BoxError>()
        .then(move |frame| {
            let data = frame
                .as_ref()
                .ok()
                .and_then(|it| it.data_ref())
                .map_or(&[][..], |it| it);
            let (mut events, mut is_small) = (0, true);
            for part in data.split_inclusive(|it| *it == b'\n') {
                event_bytes += part.len();
                is_small &= event_bytes <= MAX_EVENT_BYTES;
                if part.ends_with(b"\n") {
                    (event_bytes, events) = (0, events + 1);
                }
            }
            let (pace, cost) = (Arc::clone(&pace), cost(data, events));
            async move {
                pace.spend(cost).await?;
                if is_small { frame } else { Err(too_large()) }
            }
        });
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
pub(super) struct Pace(Mutex<Bucket>);

struct Bucket {
    /// The time until which the allowance is used up.
    spent_until: Instant,
    last_full: Instant,
}

impl Pace {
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

//! Adds a deadline to every request to the API server.
//!
//! A server or network that loses power sends no TCP reset. Without a deadline, a request waits
//! until the kernel gives up, which takes 15 minutes or never happens.

use std::time::Duration;

use futures::stream::try_unfold;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, StreamBody};
use kube::Client;
use kube::client::Body;
use tokio::time::{timeout, timeout_at};
use tower::BoxError;

use crate::errors::webhook_denial_as_forbidden;

/// Timeout for a request, including the response body. An admission webhook can take 30 seconds,
/// and only the API server's response then names the webhook.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);
/// Seconds after which the server closes a watch, whether or not it has sent events.
pub const WATCH_SECONDS: u32 = 120;
/// Idle timeout of a watch. Only a dead connection is idle for longer.
pub const WATCH_IDLE_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 30);

/// Wraps `client` with deadlines. The wrapper reports every webhook denial as 403 Forbidden.
pub fn with_deadlines(client: &Client) -> Client {
    let namespace = client.default_namespace().to_owned();
    let inner = client.clone();
    let service = tower::service_fn(move |request| {
        let client = inner.clone();
        async move { send(&client, request).await }
    });
    Client::new(service, namespace)
}

/// Whether a request opens a watch.
pub fn is_watch<B>(request: &Request<B>) -> bool {
    let query = request.uri().query().unwrap_or_default();
    query.split('&').any(|pair| pair == "watch=true")
}

type ResponseBody = http_body_util::combinators::UnsyncBoxBody<bytes::Bytes, BoxError>;

async fn send(client: &Client, request: Request<Body>) -> Result<Response<ResponseBody>, BoxError> {
    let is_watch = is_watch(&request);
    let deadline = tokio::time::Instant::now() + REQUEST_TIMEOUT;
    let response = timeout_at(deadline, client.send(request)).await??;
    let (mut parts, body) = response.into_parts();
    let body = if is_watch {
        let frames = try_unfold(body, |mut body| async move {
            let frame = timeout(WATCH_IDLE_TIMEOUT, body.frame()).await?;
            Ok::<_, BoxError>(frame.transpose()?.map(|frame| (frame, body)))
        });
        StreamBody::new(frames).boxed_unsync()
    } else {
        let mut content = timeout_at(deadline, body.collect()).await??.to_bytes();
        if let Some(denial) = webhook_denial_as_forbidden(parts.status, &content) {
            (parts.status, content) = (StatusCode::FORBIDDEN, denial.into());
        }
        Full::new(content)
            .map_err(|never| match never {})
            .boxed_unsync()
    };
    Ok(Response::from_parts(parts, body))
}

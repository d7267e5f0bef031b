//! Reads request bodies, always with a size limit and a timeout.

use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use serde::de::DeserializeOwned;

use crate::runtime::api::respond::{Body, error};

/// Maximum size of a JSON request body, in bytes.
const JSON_BYTES: usize = 4 << 20;
/// Timeout for reading a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// Parses a JSON request body.
///
/// # Errors
///
/// Fails if the body is too large, times out or is invalid. The error is the 400 response to send.
pub async fn body<T: DeserializeOwned>(request: Request<Incoming>) -> Result<T, Response<Body>> {
    let collected = tokio::time::timeout(
        BODY_TIMEOUT,
        Limited::new(request.into_body(), JSON_BYTES).collect(),
    )
    .await;
    let Ok(Ok(collected)) = collected else {
        return Err(error(
            StatusCode::BAD_REQUEST,
            "cannot read the request body within the size and time limits",
        ));
    };
    serde_json::from_slice(&collected.to_bytes()).map_err(|problem| {
        error(
            StatusCode::BAD_REQUEST,
            &format!("invalid request body: {problem}"),
        )
    })
}

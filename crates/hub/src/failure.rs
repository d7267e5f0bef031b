//! The error type for requests to the hub.

use backlot_api::fleet::Address;
use backlot_core::fleet::summary::sanitize_line;
use backlot_kubeio::writes::WriteOutcome;
use std::time::Duration;

use axum::Json;
use axum::response::{IntoResponse, Response};
use futures::FutureExt as _;
use http::StatusCode;
use serde_json::{Value, json};
use tokio::time::timeout;

/// An HTTP status code and a human-readable message.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub code: StatusCode,
    pub message: String,
}

impl Failure {
    pub fn new(code: StatusCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Converts this error to the outcome of a failed write to the `kind` object at `address`.
    pub fn write_outcome(&self, kind: &str, address: &Address) -> WriteOutcome {
        let message = format!("{kind} {address}: {}", sanitize_line(&self.message));
        WriteOutcome::of_response(self.code.as_u16(), message)
    }

    /// Returns the error as a Kubernetes `Status` object.
    pub fn status(&self) -> Value {
        let reason = match self.code {
            StatusCode::GONE => "Expired".to_owned(),
            code => code.canonical_reason().unwrap_or_default().replace(' ', ""),
        };
        json!({"apiVersion": "v1", "kind": "Status", "metadata": {}, "status": "Failure",
            "code": self.code.as_u16(), "reason": reason, "message": self.message})
    }
}

impl From<kube::Error> for Failure {
    fn from(error: kube::Error) -> Self {
        let (code, message) = backlot_kubeio::errors::relay(error);
        Self { code, message }
    }
}

impl From<Failure> for backlot_console::Failure {
    fn from(Failure { code, message }: Failure) -> Self {
        Self { code, message }
    }
}

impl From<backlot_console::Failure> for Failure {
    fn from(backlot_console::Failure { code, message }: backlot_console::Failure) -> Self {
        Self { code, message }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        (self.code, Json(self.status())).into_response()
    }
}

/// Awaits a request to a site, and fails with 504 if it takes longer than `limit`.
pub(crate) fn with_timeout<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, Failure>>,
) -> impl Future<Output = Result<T, Failure>> {
    let timed_out = |_| {
        Failure::new(
            StatusCode::GATEWAY_TIMEOUT,
            "the request to the managed Kubernetes cluster timed out",
        )
    };
    timeout(limit, Box::pin(request)).map(move |it| it.map_err(timed_out)?)
}

//! The error type of console requests.

use std::error::Error;
use std::fmt;
use std::iter::successors;

use axum::response::{IntoResponse, Response};
use http::StatusCode;

/// An HTTP status code and a message for the user.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The status code of the response.
    pub code: StatusCode,
    /// The problem and the next step.
    pub message: String,
}

impl Failure {
    /// Creates a failure with the given status code.
    pub fn new(code: StatusCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { code, message }
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, "This page does not exist.")
    }
}

/// A tenant has used its share of the memory budget.
#[derive(Debug)]
pub(crate) struct Exhausted;

impl fmt::Display for Exhausted {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(
            "too little memory is left for this request, because other requests or open console \
             pages use it. Retry later",
        )
    }
}

impl Error for Exhausted {}

impl From<Exhausted> for Failure {
    fn from(error: Exhausted) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, error.to_string())
    }
}

impl From<kube::Error> for Failure {
    fn from(error: kube::Error) -> Self {
        if successors(error.source(), |it| (*it).source()).any(<dyn Error>::is::<Exhausted>) {
            return Exhausted.into();
        }
        let (code, message) = backlot_kubeio::errors::relay(error);
        Self { code, message }
    }
}

impl From<backlot_client::Error> for Failure {
    fn from(error: backlot_client::Error) -> Self {
        match error {
            backlot_client::Error::Invalid(message) => Self::bad_request(message),
            backlot_client::Error::Kubernetes(error) => error.into(),
        }
    }
}

impl From<serde_json::Error> for Failure {
    fn from(error: serde_json::Error) -> Self {
        Self::bad_request(error.to_string())
    }
}

impl IntoResponse for Failure {
    /// Stores the failure in the response extensions, from which the router renders the page.
    fn into_response(self) -> Response {
        (self.code, axum::Extension(self)).into_response()
    }
}

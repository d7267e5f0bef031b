//! Errors in the fields of a server-side apply request.

use serde_json::Value;

/// A field that does not match the schema of its kind. The texts are those of the real API server.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FieldError {
    #[error("{0}: field not declared in schema")]
    Undeclared(String),
    #[error("{path}: expected {expected}, got {value}")]
    WrongType {
        path: String,
        expected: String,
        value: Value,
    },
    #[error(transparent)]
    Malformed(#[from] serde_json::Error),
}

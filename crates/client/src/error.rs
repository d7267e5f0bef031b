//! The error type of this crate.

/// Why a user's request cannot be fulfilled.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request is invalid. The message names the problem and the next step.
    #[error("{0}")]
    Invalid(String),
    /// A request to the Kubernetes API failed.
    #[error(transparent)]
    Kubernetes(#[from] kube::Error),
}

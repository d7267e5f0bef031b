//! Classifies failed Kubernetes API writes, and reports rejected ones on the object that they were
//! made for.
//!
//! Invariant: only a reconcile whose writes all succeeded clears a reported rejection.

use std::error::Error;

use kube::api::PostParams;
use kube::core::Request;
use kube::{Client, Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::errors::{api_status, describe};
use crate::events::Events;

/// The result of one or more Kubernetes API writes. Variants are ordered by severity.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriteOutcome {
    /// Every write succeeded, or none was needed.
    #[default]
    Accepted,
    /// A write failed for a transient reason, such as a conflict or a timeout.
    Inconclusive,
    /// Authorization, admission, a quota or validation rejected a write, with this message.
    Rejected(String),
}

impl WriteOutcome {
    /// Classifies the result of a Kubernetes API write.
    pub fn of<T, E: Error + 'static>(result: &Result<T, E>) -> Self {
        match result {
            Ok(_) => Self::Accepted,
            Err(error) => Self::of_error(error),
        }
    }

    /// Classifies an error by the response of the API server that caused it.
    pub fn of_error(error: &(dyn Error + 'static)) -> Self {
        let Some(status) = api_status(error) else {
            return Self::Inconclusive;
        };
        let details = status.details.as_ref();
        let mut causes = details.iter().flat_map(|it| &it.causes);
        if causes.any(|cause| cause.reason == "NamespaceTerminating") {
            Self::Inconclusive
        } else if status.code == 404 && details.is_none_or(|it| it.name.is_empty()) {
            // The cluster does not have this kind.
            Self::Rejected(describe(error))
        } else {
            Self::of_response(status.code, describe(error))
        }
    }

    /// Classifies an error response by its HTTP status code and message.
    pub fn of_response(code: u16, message: String) -> Self {
        let is_client_error =
            (400..500).contains(&code) && ![401, 404, 408, 409, 410, 429].contains(&code);
        // Admission webhooks choose their own code, and an unreachable one results in 500.
        if is_client_error || code >= 500 && message.contains("webhook") {
            Self::Rejected(message)
        } else {
            Self::Inconclusive
        }
    }

    /// Adds the outcome of a later write. The first rejection is retained.
    pub fn merge(&mut self, later: Self) {
        if !self.is_rejected() && later > *self {
            *self = later;
        }
    }

    /// Whether a Kubernetes API write was rejected.
    pub fn is_rejected(&self) -> bool {
        matches!(self, Self::Rejected(_))
    }
}

/// Replaces the status of a namespaced or cluster-scoped object, guarded by its `resourceVersion`.
///
/// # Errors
///
/// Fails if the request cannot be built or does not succeed, for example because of a conflict.
pub async fn replace_status<K>(client: &Client, object: &K) -> kube::Result<K>
where
    K: Resource<DynamicType = ()> + Serialize + DeserializeOwned,
{
    let body = serde_json::to_vec(object).map_err(kube::Error::SerdeError)?;
    let request = Request::new(K::url_path(&(), object.meta().namespace.as_deref()))
        .replace_subresource("status", &object.name_any(), &PostParams::default(), body)
        .map_err(kube::Error::BuildRequest)?;
    client.request(request).await
}

/// Reports the outcome of Kubernetes API writes in the status and the events of the object that the
/// writes were made for.
///
/// `revise` receives the message of the rejection, if any, and returns the object if its status
/// must change. The event is published even if the status cannot be written.
///
/// # Errors
///
/// Fails if the status cannot be written.
pub async fn report<K>(
    client: &Client,
    events: &Events,
    outcome: &WriteOutcome,
    revise: impl FnOnce(Option<&str>) -> Option<K>,
) -> kube::Result<()>
where
    K: Resource<DynamicType = ()> + Serialize + DeserializeOwned,
{
    let rejection = match outcome {
        WriteOutcome::Inconclusive => return Ok(()),
        WriteOutcome::Accepted => None,
        WriteOutcome::Rejected(message) => Some(format!(
            "Kubernetes rejected a write: {}. Backlot retries until the cause is removed",
            message.trim_end_matches('.')
        )),
    };
    let Some(revised) = revise(rejection.as_deref()) else {
        return Ok(());
    };
    if let Some(message) = rejection {
        events
            .warn_once(&revised.object_ref(&()), "WriteRejected", message)
            .await;
    }
    replace_status(client, &revised).await.map(drop)
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("create Pod a: {0}")]
    struct Wrapped(#[source] Box<kube::Error>);

    #[test]
    fn rejections_are_distinguished_from_transient_failures() {
        for (code, message, is_rejected) in [
            (403, "exceeded quota", true),
            (422, "field is immutable", true),
            (500, "failed calling webhook", true),
            (500, "storage is unavailable", false),
            (409, "the object has been modified", false),
            (429, "too many requests", false),
        ] {
            let status = Status::failure(message, "Reason").with_code(code);
            let error = Wrapped(Box::new(kube::Error::Api(status.boxed())));
            assert_eq!(describe(&error), format!("create Pod a: {message}"));
            assert_eq!(
                WriteOutcome::of_error(&error).is_rejected(),
                is_rejected,
                "{message}"
            );
        }
    }
}

//! Records on a volume claim what the operator requested (ADR 83).
//!
//! Kubernetes fills in the default StorageClass, and admission webhooks may change the class and the
//! size. Comparing only the claim's own spec with the Database would replace such claims forever.

use std::fmt;

use backlot_api::labels;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;

use crate::model::snapshot::annotation;

/// Stands for the default StorageClass, because an empty name requests no class.
const DEFAULT_CLASS: &str = "-";

/// The content of the annotation [`labels::CLAIM_REQUEST`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClaimRequest<'a> {
    /// UID of the Database object that created the claim.
    pub database_uid: &'a str,
    /// The largest size that the operator has requested.
    pub bytes: u64,
    /// The StorageClass, or `None` for the default one.
    pub class: Option<&'a str>,
}

impl<'a> ClaimRequest<'a> {
    /// Returns `None` if the annotation is missing or malformed.
    pub fn of(claim: &'a PersistentVolumeClaim) -> Option<Self> {
        let mut parts = annotation(claim, labels::CLAIM_REQUEST)?.splitn(3, '/');
        Some(Self {
            database_uid: parts.next()?,
            bytes: parts.next()?.parse().ok()?,
            class: Some(parts.next()?).filter(|class| *class != DEFAULT_CLASS),
        })
    }
}

impl fmt::Display for ClaimRequest<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let class = self.class.unwrap_or(DEFAULT_CLASS);
        write!(to, "{}/{}/{class}", self.database_uid, self.bytes)
    }
}

//! Accessors for the status conditions of all custom resources, and the condition types that
//! [`crate::health`] manages.

use backlot_api::link::{DatabaseLink, LocalDatabaseLink};
use backlot_api::{
    BackupStore, Database, DatabaseAccount, DatabaseBackup, DatabaseClass, DatabaseObject,
    DatabaseOperation, DatabaseRollout,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::Resource;

/// Condition that is present while the spec is being applied.
pub const RECONCILING: &str = "Reconciling";
/// Condition that is present while the spec cannot be applied without an intervention.
pub const STALLED: &str = "Stalled";
/// Suffix of the type of a condition that records a rejected Kubernetes API write.
pub const WRITE_REJECTED: &str = "WriteRejected";

/// A custom resource that has conditions.
pub trait Conditions: Resource<DynamicType = ()> + Clone + PartialEq {
    /// Returns the resource's `status.conditions`.
    fn conditions(&self) -> &[Condition];

    /// Returns mutable references to `status.conditions` and `status.observedGeneration`. Creates
    /// the status if it is missing.
    fn status_fields(&mut self) -> (&mut Vec<Condition>, &mut Option<i64>);

    /// The condition of this type.
    fn find_condition(&self, type_: &str) -> Option<&Condition> {
        self.conditions().iter().find(|it| it.type_ == type_)
    }

    /// The condition of this type, if its status is `True`.
    fn true_condition(&self, type_: &str) -> Option<&Condition> {
        self.find_condition(type_).filter(|it| it.status == "True")
    }
}

macro_rules! impl_conditions {
    ($($kind:ty),*) => {$(
        impl Conditions for $kind {
            fn conditions(&self) -> &[Condition] {
                self.status.as_ref().map_or(&[], |status| &status.conditions)
            }

            fn status_fields(&mut self) -> (&mut Vec<Condition>, &mut Option<i64>) {
                let status = self.status.get_or_insert_default();
                (&mut status.conditions, &mut status.observed_generation)
            }
        }
    )*};
}

impl_conditions!(
    DatabaseAccount,
    DatabaseBackup,
    BackupStore,
    Database,
    DatabaseClass,
    DatabaseLink,
    DatabaseObject,
    LocalDatabaseLink,
    DatabaseOperation,
    DatabaseRollout
);

/// Whether a condition records a rejected Kubernetes API write.
pub fn is_rejection(condition: &Condition) -> bool {
    condition.type_.ends_with(WRITE_REJECTED)
}

/// Whether [`crate::health`] manages a condition.
pub fn is_managed(condition: &Condition) -> bool {
    is_rejection(condition) || is_derived(condition)
}

pub(crate) fn is_derived(condition: &Condition) -> bool {
    [RECONCILING, STALLED].contains(&&*condition.type_)
}

/// Returns the `computed` conditions, followed by the conditions of `previous` that
/// [`crate::health`] manages (see [`is_managed`]).
pub(crate) fn carry_over(
    computed: impl IntoIterator<Item = Condition>,
    previous: &[Condition],
) -> Vec<Condition> {
    let managed = previous.iter().filter(|it| is_managed(it)).cloned();
    computed.into_iter().chain(managed).collect()
}

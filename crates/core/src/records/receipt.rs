//! Annotations (receipts) that preserve the progress of DatabaseOperations and DatabaseBackups (ADR
//! 36). Tools that restore a namespace drop the status and assign new UIDs, but keep annotations.
//! An annotation therefore records that an object was started, and how it ended.
//!
//! Invariant: an object whose receipt has the same name but a different UID is never executed.

use backlot_api::Reason;
use backlot_api::labels::RECEIPT;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::model::conditions::{Conditions, is_managed};
use crate::model::snapshot::annotation;

/// The largest assumed difference between the clocks of the original cluster and this one.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(10);

#[derive(PartialEq, Serialize, Deserialize)]
struct Receipt {
    uid: String,
    namespace: String,
    name: String,
    created: Option<Time>,
    /// The final status; absent while the object is in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    status: Option<Value>,
}

fn read(object: &impl Conditions) -> Option<Receipt> {
    serde_json::from_str(annotation(object, RECEIPT)?).ok()
}

/// If this object was restored from a namespace backup, returns the original object's progress from
/// the `backlot.dev/receipt` annotation. A copy under another name counts as a new request.
fn original(object: &impl Conditions) -> Option<Receipt> {
    read(object)
        .filter(|it| it.name == object.name_any() && Some(&it.uid) != object.meta().uid.as_ref())
}

fn is_finished(object: &impl Conditions) -> bool {
    ["Complete", "Failed"]
        .iter()
        .any(|it| object.true_condition(it).is_some())
}

/// Returns the object's creation time. For an object restored from a namespace backup, returns the
/// original's creation time.
pub(crate) fn created(object: &impl Conditions) -> Option<Time> {
    original(object)
        .and_then(|it| it.created)
        .filter(|time| !is_after_creation(object, time.0))
        .or(object.creation_timestamp())
}

/// A receipt describes the time before its object was created. Any author can write the annotation,
/// and a later time would suppress scheduled backups and the alerts about them.
fn is_after_creation(object: &impl Conditions, time: Timestamp) -> bool {
    let created = object.creation_timestamp();
    created.is_some_and(|created| time.duration_since(created.0) > MAX_CLOCK_SKEW)
}

/// Whether any field of `status` that is named like `completionTime` is after the object's creation.
fn has_later_time(object: &impl Conditions, status: &Value) -> bool {
    let is_later = |value: &Value| {
        Time::deserialize(value).is_ok_and(|time| is_after_creation(object, time.0))
    };
    match status {
        Value::Array(items) => items.iter().any(|it| has_later_time(object, it)),
        Value::Object(fields) => fields.iter().any(|(key, value)| {
            key.ends_with("Time") && is_later(value) || has_later_time(object, value)
        }),
        _ => false,
    }
}

/// Whether an object was restored from a backup of its namespace and still lacks its final status.
pub fn awaits_status(object: &impl Conditions) -> bool {
    !is_finished(object) && original(object).is_some()
}

/// Returns a restored object with the final status from its `backlot.dev/receipt` annotation. An
/// object that was in progress at the time of the namespace backup is marked as failed.
pub fn with_restored_status<K>(object: &K, now: Timestamp) -> Option<K>
where
    K: Conditions + Serialize + DeserializeOwned,
{
    let receipt = original(object).filter(|_| !is_finished(object))?;
    let mut status = receipt.status.unwrap_or_default();
    if let Some(fields) = status.as_object_mut()
        && Some(receipt.namespace) != object.namespace()
    {
        // The data of a DatabaseBackup stays with the original namespace, and does not protect the
        // copy.
        fields.remove("clusterUid");
    }
    Some(status)
        .filter(|status| !has_later_time(object, status))
        .and_then(|status| with_final_status(object, status))
        .or_else(|| interrupted(object, now))
}

/// Returns a restored object with the status of a request that has failed and is not repeated. This
/// also applies if the status in its annotation is invalid.
pub fn interrupted<K>(object: &K, now: Timestamp) -> Option<K>
where
    K: Conditions + Serialize + DeserializeOwned,
{
    let message = "the request is not repeated, because this resource was restored from a \
        namespace backup that was taken while the request was in progress, or its \
        backlot.dev/receipt annotation is invalid. If the request is still needed, create a new \
        resource for it";
    let conditions = [("Complete", "False"), ("Failed", "True")].map(|(kind, status)| {
        json!({"type": kind, "status": status, "reason": Reason::Interrupted, "message": message, "lastTransitionTime": Time(now)})
    });
    with_final_status(
        object,
        json!({"conditions": conditions, "completionTime": Time(now)}),
    )
}

fn with_final_status<K>(object: &K, status: Value) -> Option<K>
where
    K: Conditions + Serialize + DeserializeOwned,
{
    let mut value = json!(object);
    value["status"] = status;
    let mut restored = serde_json::from_value::<K>(value)
        .ok()
        .filter(is_finished)?;
    for condition in restored.status_fields().0 {
        condition.observed_generation = object.meta().generation;
    }
    Some(restored)
}

/// Returns the merge patch that saves a started object's progress in its `backlot.dev/receipt`
/// annotation.
pub fn patch<K: Conditions + Serialize>(object: &K) -> Option<Value> {
    if object.find_condition("Complete").is_none() || original(object).is_some() {
        return None;
    }
    let mut plain = object.clone();
    plain.status_fields().0.retain(|it| !is_managed(it));
    let receipt = Receipt {
        uid: object.uid()?,
        namespace: object.namespace()?,
        name: object.name_any(),
        created: object.creation_timestamp(),
        status: is_finished(object).then(|| json!(plain)["status"].take()),
    };
    (read(object).as_ref() != Some(&receipt))
        .then(|| json!({"metadata": {"uid": receipt.uid, "annotations": {RECEIPT: json!(receipt).to_string()}}}))
}

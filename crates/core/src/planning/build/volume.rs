//! Builders for members' volume claims. Claims have no owner, so only `deletionPolicy` determines
//! whether they are deleted.

use backlot_api::database::MemberRecord;
use backlot_api::labels::VOLUME;
use k8s_openapi::api::core::v1::PersistentVolume;
use serde_json::{Value, json};

use super::{Kind, Object, member_labels, retained_meta};
use crate::planning::desired::{Desired, DesiredComponent};

/// Builds the persistent volume claim for one volume of a member.
pub fn claim(
    desired: &Desired,
    component: &DesiredComponent,
    member: &MemberRecord,
    shard: u32,
    volume: &str,
    name: &str,
) -> Object {
    let mut labels = member_labels(desired, &component.declared.name, shard, member.ordinal);
    labels[VOLUME] = json!(volume);
    let mut body = json!({
        "metadata": retained_meta(&desired.namespace, &labels),
        "spec": {
            "accessModes": [desired.access_mode],
            "resources": {"requests": {"storage": component.storage_bytes.to_string()}},
        },
    });
    if let Some(class) = &component.storage_class {
        body["spec"]["storageClassName"] = json!(class);
    }
    Object::new(Kind::Claim, name, body)
}

/// Rebuilds the claim that a retained volume was bound to.
pub fn claim_for_volume(volume: &PersistentVolume) -> Value {
    let spec = volume.spec.clone().unwrap_or_default();
    let claim = spec.claim_ref.unwrap_or_default();
    let body = json!({
        "metadata": retained_meta(&claim.namespace.unwrap_or_default(), &json!(volume.metadata.labels)),
        "spec": {
            "volumeName": volume.metadata.name,
            "storageClassName": spec.storage_class_name.unwrap_or_default(),
            "accessModes": spec.access_modes,
            "resources": {"requests": spec.capacity},
        },
    });
    Object::new(Kind::Claim, claim.name.unwrap_or_default(), body).body
}

//! The garbage collector, including foreground and orphan deletion.
//!
//! Invariant: an owner is looked up by kind, name and UID, in the dependent's namespace or at
//! cluster scope. As in a real cluster, an object whose owner is in another namespace is deleted.

use serde_json::{Value, json};

use super::{Cluster, Workload};
use crate::api_server::{Refused, Stored};

impl<W: Workload> Cluster<W> {
    pub(super) fn collect_garbage(&mut self) -> Result<(), Refused> {
        let all = self.server.stored();
        for object in &all {
            self.collect(object, &all)?;
            self.finish_owner(object, &all)?;
        }
        Ok(())
    }

    /// Deletes an object if each of its owners is deleted or waits for it in a foreground deletion.
    fn collect(&self, object: &Stored, all: &[Stored]) -> Result<(), Refused> {
        let metadata = &object.object["metadata"];
        let references = metadata["ownerReferences"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        if references.is_empty() || !metadata["deletionTimestamp"].is_null() {
            return Ok(());
        }
        let holds = |reference: &Value| match owner(reference, object, all) {
            None => false,
            Some(owner) => {
                !(has_finalizer(owner, "foregroundDeletion")
                    && reference["blockOwnerDeletion"] == true)
            }
        };
        if references.iter().any(holds) {
            return Ok(());
        }
        self.delete(
            &object.path,
            metadata["uid"].as_str().unwrap_or_default(),
            &json!({"propagationPolicy": "Background"}),
        )
    }

    /// Completes the foreground or orphan deletion of an owner.
    fn finish_owner(&self, object: &Stored, all: &[Stored]) -> Result<(), Refused> {
        let metadata = &object.object["metadata"];
        if metadata["deletionTimestamp"].is_null() {
            return Ok(());
        }
        let uid = &metadata["uid"];
        let references = |other: &Stored| {
            other.object["metadata"]["ownerReferences"]
                .as_array()
                .cloned()
                .unwrap_or_default()
        };
        let finalizers: Vec<String> =
            serde_json::from_value(metadata["finalizers"].clone()).unwrap_or_default();
        if has_finalizer(object, "orphan") {
            for dependent in all
                .iter()
                .filter(|other| references(other).iter().any(|one| one["uid"] == *uid))
            {
                let left: Vec<Value> = references(dependent)
                    .into_iter()
                    .filter(|one| one["uid"] != *uid)
                    .collect();
                self.patch(
                    &dependent.path,
                    &json!({"metadata": {"ownerReferences": left}}),
                )?;
            }
            return self.drop_finalizer(&object.path, &finalizers, "orphan");
        }
        let blocked = all.iter().any(|other| {
            references(other)
                .iter()
                .any(|one| one["uid"] == *uid && one["blockOwnerDeletion"] == true)
        });
        if has_finalizer(object, "foregroundDeletion") && !blocked {
            return self.drop_finalizer(&object.path, &finalizers, "foregroundDeletion");
        }
        Ok(())
    }
}

fn has_finalizer(object: &Stored, finalizer: &str) -> bool {
    object.object["metadata"]["finalizers"]
        .as_array()
        .is_some_and(|list| list.iter().any(|one| one == finalizer))
}

fn owner<'a>(reference: &Value, object: &Stored, all: &'a [Stored]) -> Option<&'a Stored> {
    all.iter().find(|other| {
        (other.namespace.is_empty() || other.namespace == object.namespace)
            && other.object["kind"] == reference["kind"]
            && other.object["metadata"]["name"] == reference["name"]
            && other.object["metadata"]["uid"] == reference["uid"]
    })
}

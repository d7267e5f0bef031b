//! Lets the deletion of a namespace in `watchNamespaces` finish.
//!
//! Kubernetes deletes the operator's Role together with the other objects of the namespace. Open
//! watches continue, so the other controllers usually remove their finalizers. After a watch has
//! ended or the operator has restarted, they cannot. This controller then removes the finalizers
//! with cluster-wide permissions. That deletes nothing that the namespace's deletion would keep.
//!
//! The exception is an import that has left objects on an external source. As in any other
//! namespace, its Database remains until a user confirms the manual cleanup.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use backlot_api::link::LocalDatabaseLink;
use backlot_api::{Database, DatabaseAccount, DatabaseObject, labels};
use backlot_kubeio::cache::{Cache, Key};
use backlot_kubeio::controller::Controller;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, ApiResource, DynamicObject, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt as _};
use serde_json::json;

/// Time for the regular cleanup, which waits up to four minutes for the last log segments.
const GRACE_PERIOD: SignedDuration = SignedDuration::from_mins(5);
/// Interval at which the cached namespace is checked.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The controller of the namespaces in `watchNamespaces`. Its queue is keyed by their names.
pub struct NamespaceDeletionController {
    /// Client with the operator's service account.
    pub client: Client,
    /// All namespaces of the cluster.
    pub namespaces: Arc<Cache<Namespace>>,
}

/// Returns the queue keys for the watched `scopes`. An operator for all namespaces has none, because
/// it keeps its permissions.
pub fn keys(scopes: &BTreeSet<String>) -> Vec<Key> {
    let named = scopes.iter().filter(|it| !it.is_empty());
    named.map(|it| Key::global(it)).collect()
}

impl Controller for NamespaceDeletionController {
    const NAME: &'static str = "namespace";
    const LEADER_ONLY: bool = true;
    type Error = kube::Error;

    async fn reconcile(&self, key: &Key, _: u64) -> kube::Result<Option<Duration>> {
        let namespace = self.namespaces.get(key);
        if namespace.is_some_and(|it| is_overdue(&it, Timestamp::now())) {
            remove_finalizers(&self.client, &key.name).await?;
        }
        Ok(Some(POLL_INTERVAL))
    }
}

fn is_overdue(namespace: &Namespace, now: Timestamp) -> bool {
    let deleted = namespace.metadata.deletion_timestamp.as_ref();
    deleted.is_some_and(|it| now.duration_since(it.0) > GRACE_PERIOD)
}

/// Whether `object` is a Database whose import may have left objects, such as a replication slot,
/// on a source outside the namespace. Its status is the only record of how to remove them.
fn needs_import_cleanup(object: &DynamicObject) -> bool {
    let import = &object.data["status"]["import"];
    let confirmed = object.annotations().get(labels::SKIP_IMPORT_CLEANUP);
    import["manualCleanup"].is_string()
        && object.data["spec"]["importFrom"]["databaseName"].is_null()
        && confirmed.is_none_or(|it| import["id"] != *it)
}

/// Removes the operator's finalizers from the objects of `namespace` that are being deleted.
async fn remove_finalizers(client: &Client, namespace: &str) -> kube::Result<()> {
    let finalizers = [
        (ApiResource::erase::<Database>(&()), labels::FINALIZER),
        (
            ApiResource::erase::<DatabaseAccount>(&()),
            labels::DROP_USER,
        ),
        (
            ApiResource::erase::<DatabaseObject>(&()),
            labels::DROP_OBJECT,
        ),
        (ApiResource::erase::<LocalDatabaseLink>(&()), labels::UNLINK),
    ];
    for (resource, finalizer) in finalizers {
        let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &resource);
        for object in api.list(&ListParams::default()).await? {
            let all = object.finalizers();
            let others: Vec<_> = all.iter().filter(|it| *it != finalizer).collect();
            if object.metadata.deletion_timestamp.is_none()
                || others.len() == all.len()
                || needs_import_cleanup(&object)
            {
                continue;
            }
            let (name, version) = (object.name_any(), object.resource_version());
            let patch = json!({"metadata": {"resourceVersion": version, "finalizers": others}});
            api.patch(&name, &PatchParams::default(), &Patch::Merge(patch))
                .await?;
            tracing::warn!(
                namespace,
                kind = resource.kind,
                name,
                "removed a finalizer without cleanup, because the namespace is being deleted"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use backlot_testkit::api_server::ApiServer;

    use super::*;

    fn server() -> ApiServer {
        let server = ApiServer::new();
        for definition in backlot_api::definitions() {
            server.define(&definition).unwrap();
        }
        server
    }

    #[test]
    fn the_regular_cleanup_has_time_to_finish() {
        let now = Timestamp::UNIX_EPOCH + SignedDuration::from_hours(1);
        let deleted = |minutes: Option<i64>| {
            let time = minutes.map(|it| now - SignedDuration::from_mins(it));
            serde_json::from_value(json!({"metadata": {"deletionTimestamp": time}})).unwrap()
        };
        let overdue = [None, Some(4), Some(6)].map(|it| is_overdue(&deleted(it), now));
        assert_eq!(overdue, [false, false, true]);
    }

    #[tokio::test]
    async fn only_the_operators_finalizers_on_deleted_objects_are_removed() {
        let server = server();
        let all = [labels::FINALIZER, "example.com/other"];
        let objects = [("shop", "deleted"), ("shop", "live"), ("bank", "deleted")];
        for (namespace, name) in objects {
            server.create_namespace(namespace);
            let metadata = json!({"namespace": namespace, "name": name, "finalizers": all});
            let database = json!({"metadata": metadata, "spec": {"className": "acme"}});
            server
                .create::<Database>(&serde_json::from_value(database).unwrap())
                .unwrap();
            if name == "deleted" {
                server.delete::<Database>(namespace, name, None).unwrap();
            }
        }
        remove_finalizers(&server.client(), "shop").await.unwrap();
        let remaining = objects.map(|(namespace, name)| {
            let database = server.get::<Database>(namespace, name).unwrap();
            database.finalizers().to_vec()
        });
        assert_eq!(remaining, [&all[1..], &all, &all]);
    }

    #[tokio::test]
    async fn an_import_from_an_external_source_waits_for_its_manual_cleanup() {
        let server = server();
        server.create_namespace("shop");
        let api = Api::<Database>::namespaced(server.client(), "shop");
        let cases = [
            ("external", "secretName", "earlier"),
            ("confirmed", "secretName", "current"),
            ("internal", "databaseName", "earlier"),
        ];
        for (name, source, confirmed) in cases {
            let database = json!({
                "metadata": {
                    "namespace": "shop",
                    "name": name,
                    "finalizers": [labels::FINALIZER],
                    "annotations": {labels::SKIP_IMPORT_CLEANUP: confirmed},
                },
                "spec": {"className": "acme", "importFrom": {source: "legacy"}},
            });
            let database = serde_json::from_value(database).unwrap();
            server.create::<Database>(&database).unwrap();
            let mut database = server.get::<Database>("shop", name).unwrap();
            database.status.get_or_insert_default().import =
                serde_json::from_value(json!({"id": "current", "manualCleanup": "DROP"})).unwrap();
            crate::runtime::status::write(&server.client(), &database)
                .await
                .unwrap();
            server.delete::<Database>("shop", name, None).unwrap();
        }
        remove_finalizers(&server.client(), "shop").await.unwrap();
        let remaining = api.list(&ListParams::default()).await.unwrap();
        let names: Vec<_> = remaining.iter().map(Database::name_any).collect();
        assert_eq!(names, ["external"]);
    }
}

//! Which stores a namespace may use. Invariant: no backup is read for another namespace than its own, unless
//! the store's administrator has written that down.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::protection::{BackupSettings, RestoreFrom};
use backlot_api::{BackupStore, Database, Shared, labels};
use kube::ResourceExt;
use kube::core::{Selector, SelectorExt as _};

use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::label;

/// The stores, as one namespace sees them.
#[derive(Clone, Copy, Debug)]
pub struct Offers<'a> {
    /// All of them, by name.
    pub stores: &'a [Shared<BackupStore>],
    /// The namespace.
    pub namespace: &'a str,
    /// Its UID, which identifies the owner of backups.
    pub uid: &'a str,
    /// Its labels.
    pub labels: &'a BTreeMap<String, String>,
}

impl<'a> Offers<'a> {
    fn offered(self) -> impl Iterator<Item = &'a Shared<BackupStore>> {
        self.stores.iter().filter(move |store| {
            let selector = Selector::try_from(store.spec.namespace_selector.clone());
            selector.is_ok_and(|selector| selector.matches(self.labels))
        })
    }

    /// The store of this name, or why the namespace cannot use it.
    pub(super) fn store(self, name: &str) -> Result<&'a Shared<BackupStore>, Refusal> {
        self.offered()
            .find(|store| store.name_any() == name)
            .ok_or_else(|| {
                let others: Vec<_> = self.offered().map(ResourceExt::name_any).collect();
                let others = match others.as_slice() {
                    [] => "none is; an administrator makes one".to_owned(),
                    others => format!("these are: {}", others.join(", ")),
                };
                let namespace = self.namespace;
                refuse(
                    Reason::StoreNotFound,
                    format!("no BackupStore {name} is offered to namespace {namespace}; {others}"),
                )
            })
    }

    /// The store and the repository that a restore reads, or why it may not.
    pub(super) fn source(
        self,
        from: &RestoreFrom,
    ) -> Result<(&'a Shared<BackupStore>, String), Refusal> {
        let (store, own) = (self.store(&from.store_name)?, self.namespace);
        let (namespace, name) = from
            .database_name
            .split_once('/')
            .unwrap_or((own, &from.database_name));
        if namespace != own && !self.may_copy(store, namespace) {
            let store = &from.store_name;
            let message = format!(
                "spec.restoreFrom.databaseName: backups of namespace {namespace} are not for {own}. An administrator \
                 allows it in spec.restoreGrants of BackupStore {store}"
            );
            return Err(refuse(Reason::RestoreNotGranted, message));
        }
        Ok((store, format!("{namespace}/{name}")))
    }

    /// Whether the store lets this namespace restore all backups stored under the namespace name `from`.
    pub(super) fn may_copy(self, store: &BackupStore, from: &str) -> bool {
        store.spec.restore_grants.iter().any(|it| {
            it.from_namespace == from
                && it.to_namespace == self.namespace
                && it
                    .to_namespace_uid
                    .as_ref()
                    .is_none_or(|uid| uid == self.uid)
        })
    }

    /// Fails unless the namespace may make volume snapshots of this class.
    pub(super) fn snapshot_class(self, class: &String) -> Result<(), Refusal> {
        if self
            .offered()
            .any(|it| it.spec.volume_snapshot_class_names.contains(class))
        {
            return Ok(());
        }
        let namespace = self.namespace;
        let message = format!(
            "VolumeSnapshotClass {class} is not offered to namespace {namespace}. An administrator lists it in \
             spec.volumeSnapshotClassNames of a BackupStore"
        );
        Err(refuse(Reason::SnapshotClassNotFound, message))
    }

    /// What holds for a Database that says nothing itself: the default of the first store that has one.
    pub fn default_for(self, database: &Database) -> Option<BackupSettings> {
        if database.spec.backup.is_some() || label(database, labels::VERIFIES).is_some() {
            return None;
        }
        self.offered().find_map(|store| {
            let policy = store.spec.default_policy.clone()?;
            let store = store.name_any();
            Some(BackupSettings {
                store_name: store,
                policy,
            })
        })
    }
}

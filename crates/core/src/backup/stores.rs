//! Decides which BackupStores a namespace may use.
//!
//! Invariant: a namespace can read another namespace's backups only with a restore grant from the
//! store's administrator.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::protection::{BackupSettings, RestoreFrom};
use backlot_api::{BackupStore, Database, Shared, labels};
use kube::ResourceExt;
use kube::core::{Selector, SelectorExt as _};

use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::label;
use crate::records::backup_settings;
use crate::records::origin::archive_settings;

/// The BackupStores, and the identity of the namespace that requests access.
#[derive(Clone, Copy, Debug)]
pub struct StoreAccess<'a> {
    /// All BackupStores, in name order.
    pub stores: &'a [Shared<BackupStore>],
    /// Name of the namespace.
    pub namespace: &'a str,
    /// UID of the namespace, which identifies the owner of backups.
    pub uid: &'a str,
    /// Labels of the namespace.
    pub labels: &'a BTreeMap<String, String>,
}

impl<'a> StoreAccess<'a> {
    /// Returns the BackupStores that the namespace may use.
    pub fn offered(self) -> impl Iterator<Item = &'a Shared<BackupStore>> {
        self.stores.iter().filter(move |store| {
            let selector = Selector::try_from(store.spec.namespace_selector.clone());
            selector.is_ok_and(|selector| selector.matches(self.labels))
        })
    }

    /// Returns the BackupStore `name`. Fails if it does not exist or does not allow access from the
    /// requesting namespace.
    pub(super) fn store(self, name: &str) -> Result<&'a Shared<BackupStore>, Refusal> {
        self.offered()
            .find(|store| store.name_any() == name)
            .ok_or_else(|| {
                let others: Vec<_> = self.offered().map(ResourceExt::name_any).collect();
                let others = match others.as_slice() {
                    [] => "ask an administrator to create a BackupStore".to_owned(),
                    others => format!("available stores: {}", others.join(", ")),
                };
                let namespace = self.namespace;
                refuse(
                    Reason::StoreNotFound,
                    format!(
                        "no BackupStore {name} is available to namespace {namespace}; {others}"
                    ),
                )
            })
    }

    /// Returns the store and the repository that a restore reads. Fails if access is not granted.
    pub(super) fn source(
        self,
        from: &RestoreFrom,
    ) -> Result<(&'a Shared<BackupStore>, String), Refusal> {
        let (store, own) = (self.store(&from.store_name)?, self.namespace);
        let (namespace, name) = from
            .database_name
            .split_once('/')
            .unwrap_or((own, &from.database_name));
        if namespace != own && !self.has_restore_grant(store, namespace) {
            let store = &from.store_name;
            let message = format!(
                "spec.restoreFrom.databaseName: namespace {own} may not restore backups of \
                 namespace {namespace}. Ask an administrator to allow it in spec.restoreGrants \
                 of BackupStore {store}"
            );
            return Err(refuse(Reason::RestoreNotGranted, message));
        }
        Ok((store, format!("{namespace}/{name}")))
    }

    /// Whether the store lets this namespace restore all backups stored under the namespace name
    /// `from`.
    pub(super) fn has_restore_grant(self, store: &BackupStore, from: &str) -> bool {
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
            "VolumeSnapshotClass {class} is not available to namespace {namespace}. Ask an \
             administrator to add it to spec.volumeSnapshotClassNames of a BackupStore"
        );
        Err(refuse(Reason::SnapshotClassNotFound, message))
    }

    /// Returns the inherited backup settings that are in effect, if the Database has none of its own.
    pub(super) fn inherited_settings(self, database: &Database) -> Option<BackupSettings> {
        // Keep the inherited settings while the store is missing. Otherwise members would discard
        // their spools, including unarchived log segments.
        let spooled = archive_settings(database).filter(|it| {
            backup_settings::own(database).is_none() && self.store(&it.store_name).is_err()
        });
        (spooled.cloned())
            .or_else(|| backup_settings::inherit(database, self.default_for(database)))
    }

    /// Returns the backup settings that a Database without `spec.backup` inherits: the default
    /// policy of the first available store that has one. Temporary Databases for test restores and
    /// in-place restores inherit none.
    pub fn default_for(self, database: &Database) -> Option<BackupSettings> {
        if backup_settings::own(database).is_some() || label(database, labels::VERIFIES).is_some() {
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

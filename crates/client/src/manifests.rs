//! Builds the manifests for a user's requests. They contain only what the user chose, so that they
//! are suitable for a Git repository.

use backlot_api::database_class::Preset;
use backlot_api::protection::RestoreFrom;
use backlot_api::{BackupStore, Database, DatabaseBackup, DatabaseClass, Shared};
use backlot_core::fleet::summary::class_version;
pub use backlot_core::records::backup_settings::effective as backup_settings;
use jiff::Timestamp;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::class::Class;
use crate::error::Error;

/// The `apiVersion` of Backlot's resources.
pub const API_VERSION: &str = "backlot.dev/v1beta1";
/// The fields of a Database's spec that a restored copy takes over. The others either refer to the
/// source's identity, such as its certificate and external address, or could surprise in a copy.
const COPIED_FIELDS: [&str; 10] = [
    "backup",
    "className",
    "components",
    "config",
    "durability",
    "files",
    "members",
    "placement",
    "resources",
    "storage",
];

/// Returns the manifest of a Backlot resource. Unset fields of `spec` are omitted.
pub fn object(kind: &str, namespace: &str, name: &str, mut spec: Value) -> Value {
    remove_unset(&mut spec);
    let metadata = json!({"name": name, "namespace": namespace});
    json!({"apiVersion": API_VERSION, "kind": kind, "metadata": metadata, "spec": spec})
}

/// Removes nulls, and the empty objects that mean the same as an absent field.
fn remove_unset(value: &mut Value) {
    const OPTIONAL: [&str; 5] = ["limits", "placement", "requests", "resources", "storage"];
    if let Value::Object(fields) = value {
        fields.retain(|key, it| {
            remove_unset(it);
            !(it.is_null() || *it == json!({}) && OPTIONAL.contains(&key.as_str()))
        });
    }
}

/// Returns the preset `name` of a class, or else its first preset if it has one.
///
/// # Errors
///
/// Fails if the class has no preset `name`.
pub fn preset<'a>(
    class: &'a DatabaseClass,
    name: Option<&str>,
) -> Result<Option<&'a Preset>, Error> {
    let all = &class.spec.presets;
    let Some(name) = name else {
        return Ok(all.first());
    };
    let found = all.iter().find(|it| it.name == name).map(Some);
    found.ok_or_else(|| {
        let names: Vec<_> = all.iter().map(|it| &*it.name).collect();
        let names = Some(names.join(", ")).filter(|it| !it.is_empty());
        Error::Invalid(format!(
            "DatabaseClass {} has no preset {name}. Available presets: {}",
            class.name_any(),
            names.as_deref().unwrap_or("none")
        ))
    })
}

/// Returns the store for the backups of a new Database: `name`, or else the store whose default
/// policy applies, or else the first of the available `stores`.
///
/// # Errors
///
/// Fails if the store `name` is not available.
pub fn backup_store<'a>(
    stores: &'a [Shared<BackupStore>],
    name: Option<&str>,
) -> Result<Option<&'a BackupStore>, Error> {
    let mut all = stores.iter().map(|it| &**it);
    let Some(name) = name else {
        let with_policy = all.clone().find(|it| it.spec.default_policy.is_some());
        return Ok(with_policy.or(all.next()));
    };
    let found = all.find(|it| it.name_any() == name).map(Some);
    found.ok_or_else(|| {
        Error::Invalid(format!(
            "BackupStore {name} does not exist or is not available to this namespace. To list the \
             stores, run: kubectl get backupstores"
        ))
    })
}

/// Returns the spec of a new Database. `store` must be one of the available `stores`. It receives
/// the backups, with its default policy if it has one, and otherwise with the log if the engine
/// supports point-in-time recovery.
pub fn new_spec(
    class: &Class,
    preset: Option<&Preset>,
    store: Option<&BackupStore>,
    stores: &[Shared<BackupStore>],
) -> Value {
    let mut spec = json!({
        "className": class.object.name_any(),
        "version": class.object.spec.default_version().map(|it| &it.version),
        "members": preset.and_then(|it| it.members),
        "resources": preset.map(|it| &it.resources),
        "storage": {"size": preset.and_then(|it| it.storage_size.as_ref())},
    });
    let inherited = stores.iter().find(|it| it.spec.default_policy.is_some());
    if let Some((store, support)) = store.zip(class.manifest.backup.as_ref())
        && inherited.is_none_or(|it| it.metadata.name != store.metadata.name)
    {
        let fallback = json!({"logArchive": support.spool.is_some().then_some(true)});
        let policy = store.spec.default_policy.as_ref();
        spec["backup"] = policy.map_or(fallback, |it| json!(it));
        spec["backup"]["storeName"] = json!(store.name_any());
    }
    spec
}

/// The state to which a Database is restored.
pub enum RecoveryPoint<'a> {
    /// The latest backup with its archived log.
    Latest,
    /// A point in time. Without a log archive, the latest backup before it.
    Time(Timestamp),
    /// One backup or volume snapshot, and its archived log up to a time if one is given. This also
    /// reaches the data from before an in-place restore, which the Database's status does not cover.
    Backup(&'a DatabaseBackup, Option<Timestamp>),
}

impl RecoveryPoint<'_> {
    /// Describes the data of `database` that a restore to this point yields.
    pub fn describe(&self, database: &Database) -> String {
        let has_log = backup_settings(database).is_some_and(|it| it.policy.log_archive);
        match self {
            Self::Latest if has_log => "the latest backup and its archived log".to_owned(),
            Self::Latest => "the latest backup, without later writes".to_owned(),
            Self::Time(time) if has_log => format!("the state at {time:.0}"),
            Self::Time(time) => format!("the last backup before {time:.0}"),
            Self::Backup(backup, None) => format!("the backup {}", backup.name_any()),
            Self::Backup(backup, Some(time)) => {
                format!(
                    "the backup {} and its log up to {time:.0}",
                    backup.name_any()
                )
            }
        }
    }
}

/// Returns the source of a restore of `database` to `point`.
///
/// # Errors
///
/// Fails if the Database's status shows that the point cannot be restored.
pub fn restore_from(
    database: &Database,
    point: &RecoveryPoint<'_>,
    now: Timestamp,
) -> Result<RestoreFrom, Error> {
    let name = database.name_any();
    let own_store = backup_settings(database).map(|it| it.store_name.clone());
    let mut from = RestoreFrom {
        database_name: name.clone(),
        ..RestoreFrom::default()
    };
    let store = match point {
        RecoveryPoint::Backup(backup, time) => {
            let status = backup.status.clone().unwrap_or_default();
            let Some(result) = status.result.filter(|_| backup.spec.database_name == name) else {
                return Err(Error::Invalid(format!(
                    "DatabaseBackup {} is not a completed backup of Database {name}",
                    backup.name_any()
                )));
            };
            let completed = result.completion_time.0;
            if let Some(time) = time.filter(|it| *it < completed) {
                return Err(Error::Invalid(format!(
                    "DatabaseBackup {} completed at {completed:.0}, after {time:.0}. Select an \
                     earlier backup or a later time",
                    backup.name_any()
                )));
            }
            from.target_time = *time;
            if backup.spec.volume_snapshot_class_name.is_some() {
                from.volume_snapshot_name = Some(backup.name_any());
            } else {
                from.backup_name = Some(backup.name_any());
            }
            status.store_name.or(own_store)
        }
        RecoveryPoint::Latest => check_window(database, None, now).map(|()| own_store)?,
        RecoveryPoint::Time(time) => {
            from.target_time = Some(*time);
            check_window(database, Some(*time), now).map(|()| own_store)?
        }
    };
    from.store_name = store.ok_or_else(|| {
        Error::Invalid(format!(
            "Database {name} has no backup store. Select one of its backups, or set spec.backup"
        ))
    })?;
    Ok(from)
}

fn check_window(database: &Database, time: Option<Timestamp>, now: Timestamp) -> Result<(), Error> {
    let name = database.name_any();
    let status = database.status.as_ref().and_then(|it| it.backup.as_ref());
    let earliest = status.and_then(|it| it.earliest_restore_time.as_ref());
    let has_log = backup_settings(database).is_some_and(|it| it.policy.log_archive);
    let end_of_log = status.and_then(|it| it.latest_restore_time.as_ref());
    let latest = end_of_log.filter(|_| has_log).map_or(now, |it| it.0);
    let problem = match (earliest, time) {
        (None, _) => format!("Database {name} has no completed backup. Take a backup first"),
        (Some(earliest), Some(time)) if !(earliest.0..=latest).contains(&time) => format!(
            "{time:.0} is outside the recovery window of Database {name}. Choose a time from {:.0} \
             to {latest:.0}. For another time, also select a backup that completed before it",
            earliest.0
        ),
        _ => return Ok(()),
    };
    Err(Error::Invalid(problem))
}

/// Returns the manifest of a new Database `name` that is sized and configured like `source`, and
/// restored from its backups.
pub fn restored_copy(source: &Database, name: &str, from: &RestoreFrom) -> Value {
    let all = json!(source.accepted_spec().unwrap_or(&source.spec));
    let copied = COPIED_FIELDS.map(|field| (field, all[field].clone()));
    let mut spec: Value = copied.into_iter().collect();
    let running = (source.status.as_ref()).and_then(|it| it.class_version.as_deref());
    spec["version"] = json!(running.or(class_version(source)));
    spec["restoreFrom"] = json!(from);
    if let Some(mode) = all["tls"].get("mode") {
        spec["tls"] = json!({"mode": mode});
    }
    let namespace = source.namespace().unwrap_or_default();
    object("Database", &namespace, name, spec)
}

/// Returns the spec of a DatabaseOperation that replaces the data of `database`.
pub fn in_place_restore(
    database: &Database,
    from: &RestoreFrom,
    acknowledge_client_restart: bool,
) -> Value {
    let cluster_uid = database.status.as_ref().map(|it| &it.cluster_uid);
    json!({
        "databaseName": database.name_any(),
        "restore": {
            "from": from,
            "clusterUid": cluster_uid,
            "acknowledgeClientRestart": acknowledge_client_restart.then_some(true),
        },
    })
}

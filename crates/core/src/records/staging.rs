//! Staging Databases: an in-place restore or a blue/green upgrade builds and verifies the new
//! cluster in a Database of its own, while the target Database keeps serving (ADR 36, ADR 66).
//!
//! Invariant: everything that an engine stores is already that of the target (member names, DNS
//! names, passwords, TLS CA). The switch in [`crate::backup::cutover`] is therefore a plain stop
//! and start for the engine.

use std::collections::BTreeMap;

use backlot_api::import::ImportPhase;
use backlot_api::upgrade::BlueGreen;
use backlot_api::{Database, labels};
use backlot_standard::manifest::Manifest;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;

use crate::model::conditions::Conditions as _;
use crate::model::snapshot::{Counterpart, Snapshot, annotation, entry, label};
use crate::records::import_record;
use crate::records::origin::RESTORED;

/// Returns the names of the staging Databases for restores and for upgrades of `target`.
pub fn names(target: &Database) -> [String; 2] {
    let uid = target.uid().unwrap_or_default();
    ["restore", "upgrade"].map(|purpose| format!("{purpose}-{:.15}-{uid:.8}", target.name_any()))
}

/// Returns the name for a new staging Database of `target`.
pub fn name(target: &Database) -> String {
    let [restore, upgrade] = names(target);
    blue_green(target).map_or(restore, |_| upgrade)
}

/// The Database's blue/green upgrade in progress.
pub(crate) fn blue_green(database: &Database) -> Option<&BlueGreen> {
    database.status.as_ref()?.blue_green.as_deref()
}

/// For the staging Database of a blue/green upgrade, returns the target.
pub(crate) fn upgrade_target(snapshot: &Snapshot) -> Option<&Counterpart> {
    snapshot.database.spec.import_from.as_ref()?;
    let counterpart = snapshot.objects.counterpart.as_ref();
    counterpart.filter(|it| is_pair(&snapshot.database, &it.database))
}

/// The settings that a blue/green upgrade adds to those of the old members.
pub(crate) fn source_settings(
    snapshot: &Snapshot,
    manifest: &Manifest,
) -> BTreeMap<String, String> {
    let state = blue_green(&snapshot.database);
    // The import of a cancelled upgrade needs them for its cleanup.
    let is_source = state.is_some()
        || of(snapshot).is_some_and(|it| {
            import_phase(&it.database).is_some_and(|phase| phase != ImportPhase::Completed)
        });
    let Some(import) = manifest.import.as_ref().filter(|_| is_source) else {
        return BTreeMap::new();
    };
    let mut settings = import.blue_green_config.clone();
    settings.extend(
        (import.fence_setting.clone()).zip(state.and_then(|it| it.allowed_clients.clone())),
    );
    settings
}

fn import_phase(database: &Database) -> Option<ImportPhase> {
    Some(database.status.as_ref()?.import.as_ref()?.phase)
}

/// Whether a staging Database has the same generated passwords as its target.
pub(crate) fn has_same_passwords(
    snapshot: &Snapshot,
    staged: &Counterpart,
    mut keys: impl Iterator<Item = String>,
) -> bool {
    let secrets = snapshot.objects.secret.as_ref().zip(staged.secret.as_ref());
    secrets.is_some_and(|(old, new)| keys.all(|key| entry(old, &key) == entry(new, &key)))
}

/// The UID of the DatabaseOperation, or the [`BlueGreen::id`], that a staging Database was created
/// for; `None` for other Databases.
pub fn operation(database: &Database) -> Option<&str> {
    annotation(database, labels::RESTORE_OPERATION)
}

/// For the temporary Database of an in-place restore, returns the name of the Database being
/// restored. `None` for all other Databases.
pub fn target(database: &Database) -> Option<&str> {
    operation(database).and(label(database, labels::VERIFIES))
}

/// The name from which member names and their DNS names are derived.
pub fn cluster_name(database: &Database) -> String {
    target(database).map_or_else(|| database.name_any(), str::to_owned)
}

/// Whether `staging` is the temporary Database for an in-place restore of `owner`.
pub fn is_pair(staging: &Database, owner: &Database) -> bool {
    let mut owners = staging.owner_references().iter();
    target(staging) == owner.metadata.name.as_deref()
        && names(owner).contains(&staging.name_any())
        && owners.any(|it| Some(&it.uid) == owner.metadata.uid.as_ref())
}

/// For the temporary Database of an in-place restore, returns the target Database, whose
/// `logArchive` setting applies so that members need no restart later. `None` if the data is
/// masked, because the log would contain unmasked data.
pub(crate) fn archiving_target(snapshot: &Snapshot) -> Option<&Database> {
    let owner = &*snapshot.objects.counterpart.as_ref()?.database;
    if upgrade_target(snapshot).is_some() {
        // No archiver would collect the log of the copy.
        return import_record::phase(snapshot)?.is_open().then_some(owner);
    }
    let from = snapshot.database.spec.restore_from.as_ref()?;
    (is_pair(&snapshot.database, owner) && from.mask_name.is_none()).then_some(owner)
}

/// Returns the temporary Database into which an in-place restore of this Database loads its data.
pub(crate) fn of(snapshot: &Snapshot) -> Option<&Counterpart> {
    let counterpart = snapshot.objects.counterpart.as_ref();
    counterpart.filter(|it| target(&it.database).is_some())
}

/// Whether a Database is the target of an in-place restore that has not switched to the restored
/// data yet.
pub(crate) fn is_announced(database: &Database) -> bool {
    let backup = database.status.as_ref().and_then(|it| it.backup.as_ref());
    backup.is_some_and(|it| it.staging_database.is_some())
}

/// Whether the temporary Database of an in-place restore has verified data. It then stops, to
/// release its volumes.
pub(crate) fn is_verified(database: &Database) -> bool {
    target(database).is_some()
        && (database.true_condition(RESTORED).is_some()
            || import_phase(database) == Some(ImportPhase::Completed))
}

/// Whether the other Database of an in-place restore (the target or the temporary Database) has a
/// member or volume claim named `member`.
pub(crate) fn reserves(snapshot: &Snapshot, member: &str) -> bool {
    snapshot.objects.counterpart.as_ref().is_some_and(|other| {
        let groups = other.database.status.iter().flat_map(|it| &it.groups);
        let mut members = groups.flat_map(|group| &group.members);
        members.any(|it| it.name == member) || other.claims.iter().any(|it| it.name_any() == member)
    })
}

/// For the temporary Database of an in-place restore, returns the target Database's cluster Secret.
pub(crate) fn target_secret(snapshot: &Snapshot) -> Option<&Secret> {
    target(&snapshot.database)?;
    // Anyone who can create a Database can give it the metadata of a staging Database.
    let owner = snapshot.objects.counterpart.as_ref()?;
    owner
        .secret
        .as_deref()
        .filter(|_| is_announced(&owner.database))
}

/// Returns the entries of the cluster Secret that an in-place restore preserves: all except the
/// agents' keys.
pub fn credentials(secret: &Secret) -> BTreeMap<String, Vec<u8>> {
    let entries = secret.data.iter().flatten();
    entries
        .filter(|(key, _)| key.starts_with("secret."))
        .map(|(key, value)| (key.clone(), value.0.clone()))
        .collect()
}

/// Whether an object belongs to a cluster that an in-place restore has superseded.
pub(crate) fn is_superseded<K: kube::Resource>(snapshot: &Snapshot, object: &K) -> bool {
    let objects = &snapshot.objects;
    let secret = objects.secret.as_ref().or(objects.deleted_secret.as_ref());
    let all = secret.and_then(|secret| annotation(secret, labels::SUPERSEDED));
    let own = label(object, labels::CLUSTER_UID);
    all.is_some_and(|all| all.split(',').any(|uid| Some(uid) == own))
}

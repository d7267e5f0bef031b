//! Staging Databases: an in-place restore builds and verifies the new cluster in a Database of its
//! own, while the target Database keeps serving (ADR 36).
//!
//! Invariant: everything that an engine stores is already that of the target (member names, DNS
//! names, passwords, TLS CA). The switch in [`crate::backup::cutover`] is therefore a plain stop
//! and start for the engine.

use std::collections::BTreeMap;

use backlot_api::{Database, labels};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;

use crate::model::conditions::Conditions as _;
use crate::model::snapshot::{Counterpart, Snapshot, annotation, label};
use crate::records::origin::RESTORED;

/// Returns the name of the temporary Database that an in-place restore of `target` uses.
pub fn name(target: &Database) -> String {
    let uid = target.uid().unwrap_or_default();
    format!("restore-{:.15}-{uid:.8}", target.name_any())
}

/// UID of the DatabaseOperation that the temporary Database of an in-place restore was created for;
/// `None` for other Databases.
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
        && staging.name_any() == name(owner)
        && owners.any(|it| Some(&it.uid) == owner.metadata.uid.as_ref())
}

/// For the temporary Database of an in-place restore, returns the target Database, whose
/// `logArchive` setting applies so that members need no restart later. `None` if the data is
/// masked, because the log would contain unmasked data.
pub(crate) fn archiving_target(snapshot: &Snapshot) -> Option<&Database> {
    let owner = &*snapshot.objects.counterpart.as_ref()?.database;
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
    target(database).is_some() && database.true_condition(RESTORED).is_some()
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
    snapshot.objects.counterpart.as_ref()?.secret.as_deref()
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

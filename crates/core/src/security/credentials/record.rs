//! Rotation state in the cluster Secret: the current phase, and the old and new credentials.

use backlot_api::Reason;
use backlot_api::labels;
use std::collections::BTreeMap;

use backlot_standard::manifest::Manifest;
use backlot_standard::rotation::{self, RotationView};
use backlot_standard::sealed::ALTERNATE_KEY_PREFIX;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};

use crate::model::snapshot::{Snapshot, annotation, belongs_to, entry, label};
use crate::planning::build::password_key;
use crate::planning::plan::{Activity, stuck};

/// Secret entry with the CA bundle of the operator and agents. The first CA in the bundle signs new
/// certificates.
pub(super) const CA_BUNDLE: &str = "ca.crt";
const END_OF_CERTIFICATE: &str = "-----END CERTIFICATE-----\n";

/// The progress of a credential rotation. It is stored in the cluster Secret, so that it is updated
/// atomically with the entries that it describes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Record {
    /// The current phase; `None` if no rotation is in progress.
    pub(super) phase: Option<Phase>,
    /// Names of the secrets in the current or last rotation.
    pub(super) names: Vec<String>,
    pub(super) request_id: Option<String>,
    /// Whether a user requested the rotation. Cleared when the grace period for the old password
    /// starts or the rotation ends.
    pub(super) is_asked: bool,
    /// Number of times that the rotation state has been written.
    pub(super) steps: u32,
    /// Time of the last phase change, such as the start of the overlap or the end of the rotation.
    pub(super) since: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    /// A new CA is trusted in addition to the old CA.
    Trust,
    /// The new CA signs certificates, and the operator and all agents have new keys.
    Switch,
    /// The old CA is no longer trusted.
    Retire,
    Add,
    Use,
    /// Both the old and the new password are valid, so that clients have time to reload their
    /// credentials.
    Overlap,
    Drop,
}

impl Record {
    /// Key of the rotation state in the cluster Secret.
    pub const ENTRY: &str = "secret.rotation.json";

    pub(super) fn of(secret: &Secret) -> Option<Self> {
        serde_json::from_slice(entry(secret, Self::ENTRY)?).ok()
    }
}

/// Entries of the Secret to write; `None` removes one.
pub(super) type Changes = BTreeMap<String, Option<Vec<u8>>>;

pub(super) fn version_key(name: &str, version: &str) -> String {
    match version {
        "current" => password_key(name),
        _ => password_key(&format!("{name}.{version}")),
    }
}

pub(super) fn bytes(secret: &Secret, key: &str) -> Option<Vec<u8>> {
    entry(secret, key).map(<[u8]>::to_vec)
}

/// Returns the second set of credentials that exists during a rotation: the Secret entries whose
/// keys start with [`OTHER`], with that prefix removed.
pub(super) fn others(secret: &Secret) -> impl Iterator<Item = (&str, &[u8])> {
    let entries = secret.data.iter().flatten();
    entries.filter_map(|(key, value)| Some((key.strip_prefix(ALTERNATE_KEY_PREFIX)?, &*value.0)))
}

/// The certificate of the signing CA.
pub(super) fn signing_ca(secret: &Secret) -> Vec<u8> {
    let all = String::from_utf8_lossy(entry(secret, CA_BUNDLE).unwrap_or_default());
    let first = all.split_inclusive(END_OF_CERTIFICATE).next();
    first.unwrap_or_default().into()
}

/// The certificates of the signing CA and of the other CA in a rotation.
pub(super) fn ca_bundle(secret: &Secret) -> Option<Vec<u8>> {
    let other = bytes(secret, &format!("{ALTERNATE_KEY_PREFIX}{CA_BUNDLE}"))?;
    Some([signing_ca(secret), other].concat())
}

/// The rotation state that members must confirm; `None` until the Secret has all entries that the
/// phase requires.
pub(crate) fn view(secret: &Secret) -> Option<RotationView> {
    let Record { phase, names, .. } = Record::of(secret)?;
    let has_next = |name: &String| entry(secret, &version_key(name, "next")).is_some();
    let (phase, names) = match phase? {
        Phase::Trust if ca_bundle(secret) != bytes(secret, CA_BUNDLE) => return None,
        Phase::Add if !names.iter().all(has_next) => return None,
        Phase::Trust | Phase::Switch | Phase::Retire => (None, vec![]),
        Phase::Add => (Some("add"), names),
        Phase::Use | Phase::Overlap => (Some("use"), names),
        Phase::Drop => (Some("drop"), names),
    };
    let read = |name: &str, version: &str| bytes(secret, &version_key(name, version));
    Some(RotationView {
        digest: rotation::digest(entry(secret, CA_BUNDLE)?, &names, read),
        phase: phase.map(str::to_owned),
        names,
    })
}

/// Entry of the cluster's Secret that the operator increments with every change of another entry.
pub const SERIAL: &str = "serial";

/// Returns the cluster Secret's change counter ([`SERIAL`]), or `None` if the Secret has never
/// changed.
pub fn serial(secret: &Secret) -> Option<u64> {
    str::from_utf8(entry(secret, SERIAL)?).ok()?.parse().ok()
}

/// Returns the highest value that the cluster Secret's change counter is known to have had.
pub(crate) fn highest_serial(snapshot: &Snapshot) -> Option<u64> {
    let seen = snapshot
        .database
        .status
        .as_ref()
        .and_then(|it| it.secret_serial);
    seen.max(highest_escrowed_serial(snapshot))
        .max(snapshot.objects.secret.as_deref().and_then(serial))
}

/// Reports that the cluster Secret was replaced by an older copy. Such a copy is not passed on to
/// members or binding Secrets, because it would restore revoked credentials.
pub(crate) fn outdated(snapshot: &Snapshot) -> Option<Activity> {
    let secret = snapshot.objects.secret.as_deref()?;
    let status = snapshot.database.status.as_ref();
    let steps = status
        .and_then(|it| it.rotation.as_ref())
        .map_or(0, |it| it.steps);
    let is_older = serial(secret) < highest_serial(snapshot)
        || Record::of(secret).unwrap_or_default().steps < steps;
    is_older.then(|| {
        let (name, database) = (secret.name_any(), snapshot.database.name_any());
        let message = format!(
            "Secret {name} is an outdated copy, whose keys or passwords have since changed. \
             Restore the newest copy of the Secret. If the Database's volumes are retained, you \
             can instead run kubectl backlot adopt {database} -n {}",
            snapshot.database.namespace().unwrap_or_default()
        );
        stuck(Reason::SecretOutdated, message)
    })
}

/// Returns the name of a credential whose rotation is in progress but which an image with this
/// `manifest` cannot rotate.
pub(crate) fn unfinished(secret: &Secret, manifest: &Manifest) -> Option<String> {
    let record = Record::of(secret).filter(|it| it.phase.is_some())?;
    let can_rotate = |name: &String| {
        manifest
            .secrets
            .iter()
            .any(|it| it.name == *name && it.rotation.is_some())
    };
    record.names.into_iter().find(|name| !can_rotate(name))
}

/// Returns the highest change counter among the encrypted copies of the cluster Secret. It is read
/// from volume annotations, so it is available even if the Database's status is lost.
fn highest_escrowed_serial(snapshot: &Snapshot) -> Option<u64> {
    let cluster_uid = label(snapshot.objects.secret.as_deref()?, labels::CLUSTER_UID)?;
    let volumes = snapshot.objects.volumes.values();
    volumes
        .filter(|it| belongs_to(*it, cluster_uid))
        .filter_map(|it| annotation(it, labels::ESCROW_SERIAL)?.parse::<u64>().ok())
        .filter(|serial| *serial > 0)
        .max()
}

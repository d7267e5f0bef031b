//! An encrypted copy of the cluster's Secret on every retained `PersistentVolume`, so that the data
//! can be adopted after its namespace is deleted (ADR 36). The key is in the members'
//! configuration, which agents store inside the volume.
//!
//! Invariant: neither the `PersistentVolume` object nor the content of the volume reveals a
//! credential by itself.

use backlot_api::labels;
use backlot_standard::request::MemberState;
use backlot_standard::sealed::{ALTERNATE_KEY_PREFIX, Files, Sealed};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, Secret};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::model::snapshot::{Snapshot, annotation, belongs_to, entry};
use crate::model::{gates, names};
use crate::planning::build;
use crate::planning::cluster;
use crate::records::{bootstrap_record, staging};
use crate::security::credentials;

/// Placeholder for the recipient, directory and file names that the encryption format requires.
const NAME: &str = "secret";

/// An encrypted copy of the cluster Secret, stored in the annotation [`labels::ESCROW`] of a
/// retained volume.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Escrow {
    /// When this copy of the cluster Secret was written. The newest copy among a cluster's volumes
    /// is the valid one.
    pub written: Timestamp,
    /// Names of the members' volume claims when the Secret was copied.
    pub claims: Vec<String>,
    /// The image that the members ran when the Secret was copied.
    pub image: String,
    sealed: Sealed,
}

impl Escrow {
    /// Reads the encrypted copy of the cluster Secret from a volume's annotation.
    pub fn of(volume: &PersistentVolume) -> Option<Self> {
        serde_json::from_str(annotation(volume, labels::ESCROW)?).ok()
    }

    /// Decrypts the Secret with the `recoveryKey` from the configuration that agents store on the
    /// volume.
    pub fn open(&self, key: &str) -> Option<Secret> {
        let files = self.sealed.open(NAME, key.as_bytes())?;
        serde_json::from_str(files.get(NAME)?.get(NAME)?).ok()
    }
}

/// Returns the key that encrypts the copy of the cluster Secret. Agents receive the key in their
/// configuration. It changes when the agents' CA is rotated.
pub(crate) fn key(secret: &Secret) -> Option<String> {
    derive_key(secret, "")
}

fn derive_key(secret: &Secret, prefix: &str) -> Option<String> {
    let ca_key = entry(secret, &format!("{prefix}ca.key"))?;
    let hash = Sha256::new_with_prefix("backlot recovery key").chain_update(ca_key);
    Some(format!("{:x}", hash.finalize()))
}

/// The annotations that update a volume's encrypted copy of the cluster Secret; `None` if the copy
/// is current or the Secret must not be copied.
pub(crate) fn annotations(
    snapshot: &Snapshot,
    volume: &PersistentVolume,
) -> Option<[(&'static str, Value); 3]> {
    let (secret, status) = (
        snapshot.objects.secret.as_deref()?,
        snapshot.database.status.as_ref()?,
    );
    let record = bootstrap_record::read(snapshot).ok()??;
    if !belongs_to(secret, status.cluster_uid.as_ref()?)
        || credentials::outdated(snapshot).is_some()
    {
        return None;
    }
    let image = status.image.as_ref()?;
    let manifest = &snapshot.images.get(image)?.manifest;
    let members = status.groups.iter().flat_map(|group| &group.members);
    let present = members.filter(|it| !matches!(it.state, MemberState::Left | MemberState::Dead));
    let claims: Vec<_> = present
        .clone()
        .filter(|it| !cluster::is_proxy(snapshot, &it.name))
        .flat_map(|it| names::claims(manifest, &it.name).into_values())
        .collect();
    // Avoid rewriting the copy for every joining member. A member with a volume but no record joins
    // again after adoption.
    let recorded = record.groups.iter().flat_map(|it| &it.members).count();
    let record = (recorded >= present.count()).then_some(record);
    let digest = gates::hash(&json!([secret.data, record, claims, image]));
    if annotation(volume, labels::ESCROW_DIGEST) == Some(&digest) {
        return None;
    }
    let text = build::restored_secret(secret)?.body.to_string();
    let files = Files::from([(NAME.to_owned(), [(NAME.to_owned(), text)].into())]);
    // During a rotation, the view on a volume may have either key.
    let keys = ["", ALTERNATE_KEY_PREFIX]
        .map(|prefix| Some((format!("{prefix}{NAME}"), derive_key(secret, prefix)?)));
    let readers = keys
        .iter()
        .flatten()
        .map(|(name, key)| (name, key.as_bytes()));
    let escrow = Escrow {
        written: snapshot.now,
        claims,
        image: image.clone(),
        sealed: Sealed::new(&files, entry(secret, "ca.key")?, readers)?,
    };
    // The volumes of a staging Database move to a Secret that has its own serial numbers.
    let serial =
        credentials::serial(secret).filter(|_| staging::target(&snapshot.database).is_none());
    Some([
        (labels::ESCROW, json!(escrow).to_string().into()),
        (labels::ESCROW_DIGEST, digest.into()),
        (
            labels::ESCROW_SERIAL,
            serial.unwrap_or(0).to_string().into(),
        ),
    ])
}

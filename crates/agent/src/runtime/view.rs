//! Verifies cluster views and stores them on the volume, so that a member can restart without the
//! operator.
//!
//! Invariants: the current view is signed by the cluster's CA and belongs to this cluster. Its
//! generation and operator epoch never decrease.

use std::path::Path;

use backlot_member::view::{Refusal, check_namespace, check_replacement, parse};
use backlot_standard::layout::KUBERNETES_CA;
use backlot_standard::view::{ClusterView, SignedView};
use base64::Engine as _;
use ring::signature::{ED25519, UnparsedPublicKey};

use crate::log::{self, Level};
use crate::runtime::{MemberName, disk};

/// Name of the file in which the agent stores the operator's latest configuration.
pub const FILE: &str = "view.json";

/// A verified configuration from the operator with its signed original.
#[derive(Clone, Debug)]
pub struct VerifiedView {
    /// The parsed configuration from the operator.
    pub view: ClusterView,
    /// The operator's configuration with its signature, in the form in which it is stored and
    /// forwarded.
    pub signed: SignedView,
}

/// Checks that `signed` may replace the current cluster view. `seen_epoch` is the highest operator
/// epoch seen.
///
/// # Errors
///
/// Fails if the view has an invalid signature, cannot be parsed, belongs to another cluster, is
/// stale or reuses a generation with different content.
pub fn accept(
    signed: SignedView,
    ca_keys: &[Vec<u8>],
    cluster_uid: &str,
    held: Option<&VerifiedView>,
    seen_epoch: u64,
) -> Result<VerifiedView, Refusal> {
    let new = verify(signed, ca_keys, cluster_uid)?;
    check_replacement(&new.view, held.map(|held| &held.view), seen_epoch)?;
    Ok(new)
}

/// Reads the stored configuration from the operator. Verifies its signature again, because the
/// engine can write to the volume.
pub fn load(state: &Path, ca_keys: &[Vec<u8>], cluster_uid: &str) -> Option<VerifiedView> {
    let signed = disk::read_json(&state.join(FILE))?;
    verify(signed, ca_keys, cluster_uid)
        .inspect_err(|error| {
            let message =
                "the stored configuration is invalid; waiting for the operator to send it again";
            log::event(Level::Warn, message, &[("error", error)]);
        })
        .ok()
}

/// Returns the namespace in the stored configuration from the operator if it differs from this
/// member's. Skips the signature check, because the result grants no access and the keys may have
/// changed.
pub fn copied_from(state: &Path, member: &MemberName) -> Option<String> {
    let signed: SignedView = disk::read_json(&state.join(FILE))?;
    let view: ClusterView = serde_json::from_str(&signed.payload).ok()?;
    check_namespace(&view, member.namespace.as_deref()).err()?;
    view.namespace
}

/// Removes the operator's stored configuration if the volume comes from another Kubernetes cluster,
/// because it contains the original members' addresses. Returns false if that configuration must
/// not be used: it could not be removed, or the cluster is unknown.
pub fn discard_if_moved(state: &Path, identity: &Path) -> bool {
    let Ok(current) = std::fs::read(identity.join(KUBERNETES_CA)) else {
        return !state.join(KUBERNETES_CA).exists();
    };
    match std::fs::read(state.join(KUBERNETES_CA)) {
        Ok(stored) if stored == current => return true,
        Ok(_) if state.join(FILE).exists() && std::fs::remove_file(state.join(FILE)).is_err() => {
            return false;
        }
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return false,
        _ => {}
    }
    if let Err(error) = disk::replace(&state.join(KUBERNETES_CA), &current) {
        let message = "cannot save the Kubernetes cluster's CA certificate on the volume";
        log::event(Level::Warn, message, &[("error", &error)]);
    }
    true
}

fn verify(
    signed: SignedView,
    ca_keys: &[Vec<u8>],
    cluster_uid: &str,
) -> Result<VerifiedView, Refusal> {
    let signature = base64::engine::general_purpose::STANDARD
        .decode(&signed.signature)
        .map_err(|_| Refusal::Signature)?;
    let verified = |key: &Vec<u8>| {
        UnparsedPublicKey::new(&ED25519, key)
            .verify(signed.payload.as_bytes(), &signature)
            .is_ok()
    };
    if !ca_keys.iter().any(verified) {
        return Err(Refusal::Signature);
    }
    let view = parse(&signed.payload, cluster_uid)?;
    Ok(VerifiedView { view, signed })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ring::signature::{Ed25519KeyPair, KeyPair};

    fn key(seed: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
    }

    fn signed(seed: u8, uid: &str) -> SignedView {
        let payload = serde_json::json!({
            "standard": "0.1", "generation": 5, "operatorEpoch": 3, "clusterUid": uid,
            "clusterName": "n", "engineName": "e", "groups": [], "members": [], "components": {},
        })
        .to_string();
        let signature = key(seed).sign(payload.as_bytes());
        SignedView {
            signature: base64::engine::general_purpose::STANDARD.encode(signature),
            payload,
        }
    }

    #[test]
    fn only_views_signed_by_the_clusters_ca_are_accepted() {
        let keys = [1, 2].map(|seed| key(seed).public_key().as_ref().to_vec());
        let refusal = |view| accept(view, &keys, "uid", None, 0).err();
        assert_eq!(refusal(signed(1, "uid")), None);
        assert_eq!(refusal(signed(2, "uid")), None);
        assert_eq!(refusal(signed(9, "uid")), Some(Refusal::Signature));
        let mut broken = signed(1, "uid");
        broken.payload.push(' ');
        assert_eq!(refusal(broken), Some(Refusal::Signature));
    }

    #[test]
    fn a_torn_forged_or_foreign_stored_view_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let keys = [key(1).public_key().as_ref().to_vec()];
        let load = |uid| load(directory.path(), &keys, uid);
        assert!(load("uid").is_none());
        let view = serde_json::to_vec(&signed(1, "uid")).unwrap();
        std::fs::write(directory.path().join(FILE), &view).unwrap();
        assert_eq!(load("uid").unwrap().view.generation, 5);
        assert!(load("other").is_none());
        let forged = serde_json::to_vec(&signed(9, "uid")).unwrap();
        std::fs::write(directory.path().join(FILE), forged).unwrap();
        assert!(load("uid").is_none());
        std::fs::write(directory.path().join(FILE), &view[..view.len() / 2]).unwrap();
        assert!(load("uid").is_none());
    }
}

//! Engine TLS: manifest declarations, desired state and member status (SPEC.md §5.7).

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Directory under `$DB_SECRETS` that contains the TLS files.
pub const DIRECTORY: &str = "tls";
/// Key and certificate that the engine serves.
pub const SERVER: &str = "server.pem";
/// Key and non-expiring certificate for connections between members. Only members trust it.
pub const PEER: &str = "peer.pem";
/// The CA bundle that members trust. In a binding, the CA bundle that clients trust.
pub const CA_BUNDLE: &str = "ca.crt";

/// How applications connect with TLS (SPEC.md §5.7). `port`, `uri` and `extra` override the same
/// fields of `binding`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// Name of the TLS port, which may be the same as `binding.port`.
    pub port: String,
    /// Connection URI with placeholders. It must make the client verify the server certificate.
    pub uri: String,
    /// Additional binding keys.
    #[serde(default)]
    pub extra: BTreeMap<String, String>,
    /// The levels of TLS enforcement (`Allowed`, `Preferred`, `Required`) that the engine cannot
    /// enter from the level below, or leave for that level, without a restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restarts: Vec<Stage>,
    /// Files that the engine reads only at startup. The engine is restarted when they change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub read_at_start: Vec<File>,
    /// Whether members remain secure if a CA in `ca.crt` also issues certificates to third parties.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared_authority: bool,
}

/// A TLS file that members receive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum File {
    /// Server certificate and private key that the engine uses for client connections.
    #[serde(rename = "server.pem")]
    Server,
    /// Private key and certificate for connections between members.
    #[serde(rename = "peer.pem")]
    Peer,
    /// The CA bundle that members trust.
    #[serde(rename = "ca.crt")]
    Authorities,
}

impl Tls {
    /// Returns the number of restarts needed to move between two levels of TLS enforcement, in
    /// either direction.
    pub fn restarts_between(&self, one: Stage, other: Stage) -> usize {
        // An engine that started without TLS has read no file.
        let needs_restart = |it: &Stage| {
            self.restarts.contains(it) || *it == Stage::Allowed && !self.read_at_start.is_empty()
        };
        let is_between = |it: &Stage| one.min(other) < *it && *it <= one.max(other);
        let stages = [Stage::Allowed, Stage::Preferred, Stage::Required];
        stages
            .into_iter()
            .filter(is_between)
            .filter(needs_restart)
            .count()
    }

    /// Returns the level of TLS enforcement closest to `desired` that an engine can reach without a
    /// restart, if it was started at the level `started`.
    pub fn closest_stage_without_restart(&self, started: Stage, desired: Stage) -> Stage {
        let all = [
            Stage::Disabled,
            Stage::Allowed,
            Stage::Preferred,
            Stage::Required,
        ];
        let reachable = all
            .into_iter()
            .filter(|it| self.restarts_between(started, *it) == 0);
        let nearest = reachable.min_by_key(|it| (*it as u8).abs_diff(desired as u8));
        nearest.unwrap_or(started)
    }
}

/// A stage of enabling TLS. Members in adjacent stages can communicate (SPEC.md §5.7).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum Stage {
    /// The engine uses only plaintext.
    #[default]
    Disabled,
    /// The engine accepts plaintext and TLS, and connects to other members in plaintext.
    Allowed,
    /// The engine accepts plaintext and TLS, and connects to other members with TLS.
    Preferred,
    /// The engine uses only TLS.
    Required,
}

impl Stage {
    /// Whether bindings direct clients to use TLS, which requires that every member accepts it.
    pub fn directs_clients_to_tls(self) -> bool {
        self >= Self::Preferred
    }
}

/// The desired TLS state in the cluster view. The files are in the view's `sealed` field. The
/// cluster view is the configuration that the operator sends to agents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TlsView {
    /// The desired level of TLS enforcement of every member, from plaintext only to TLS only.
    pub stage: Stage,
    /// Digest of the TLS files.
    pub digest: String,
    /// Expiry time of the certificate in [`SERVER`], in Unix seconds.
    pub not_after: i64,
    /// SHA-256 of the certificate in [`SERVER`], in lowercase hex.
    pub server: String,
    /// SHA-256 of the certificate in [`PEER`], in lowercase hex.
    pub peer: String,
    /// Digest of the certificates in `ca.crt`, independent of their order.
    #[serde(default)]
    pub authorities: String,
}

/// The TLS state in effect in an engine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AppliedTls {
    /// The level of TLS enforcement in effect, from plaintext only to TLS only.
    pub stage: Stage,
    /// Digest of the TLS files in use. See [`TlsView::digest`].
    pub digest: String,
    /// SHA-256 of the certificate that the engine serves. Absent if TLS is disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
}

impl TlsView {
    /// Returns the digest that identifies the content of `file`.
    pub fn content(&self, file: File) -> &str {
        match file {
            File::Server => &self.server,
            File::Peer => &self.peer,
            File::Authorities => &self.authorities,
        }
    }

    /// Whether the server certificate has expired at `now` (Unix seconds). [`PEER`] then replaces
    /// [`SERVER`], so that members can still authenticate each other after a missed renewal.
    pub fn has_expired(&self, now: i64) -> bool {
        now >= self.not_after
    }

    /// Returns the TLS state that an engine should have at `now` (Unix seconds).
    pub fn at(&self, now: i64) -> AppliedTls {
        let served = if self.has_expired(now) {
            &self.peer
        } else {
            &self.server
        };
        AppliedTls {
            stage: self.stage,
            digest: self.digest.clone(),
            certificate: (self.stage != Stage::Disabled).then(|| served.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Stage::{Allowed, Disabled, Preferred, Required};
    use super::*;

    #[test]
    fn selects_the_closest_stage_that_needs_no_restart() {
        let tls = Tls {
            port: String::new(),
            uri: String::new(),
            extra: BTreeMap::new(),
            restarts: vec![Allowed, Required],
            read_at_start: vec![],
            shared_authority: false,
        };
        for (started, desired, reachable) in [
            (Disabled, Allowed, Disabled),
            (Allowed, Preferred, Preferred),
            (Allowed, Required, Preferred),
            (Preferred, Disabled, Allowed),
            (Required, Preferred, Required),
        ] {
            assert_eq!(
                tls.closest_stage_without_restart(started, desired),
                reachable,
                "{started:?} to {desired:?}"
            );
        }
        assert_eq!(tls.restarts_between(Required, Disabled), 2);
    }
}

//! TLS of the engine: what an image offers, what members are told, and what they confirm (SPEC §5.7).

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Directory of the files below `$DB_SECRETS`.
pub const DIRECTORY: &str = "tls";
/// Key and certificate that the engine serves.
pub const SERVER: &str = "server.pem";
/// Key and certificate that only members trust, and that never end.
pub const PEER: &str = "peer.pem";
/// Whom members trust; in a binding, whom clients do.
pub const AUTHORITIES: &str = "ca.crt";

/// How applications connect with TLS. What is named here takes the place of the same in `binding`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// Name of the port; it may be that of `binding`.
    pub port: String,
    /// Connection URI with placeholders, which has the client check the certificate.
    pub uri: String,
    /// More keys of the binding.
    #[serde(default)]
    pub extra: BTreeMap<String, String>,
    /// Stages between which and the one before the engine goes only by a restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restarts: Vec<Stage>,
    /// Files that the engine reads only when it starts; it is restarted for another content.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub read_at_start: Vec<File>,
    /// Whether members are safe with an authority in `ca.crt` that signs for strangers, too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared_authority: bool,
}

/// A file that members get.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum File {
    /// Key and certificate for clients.
    #[serde(rename = "server.pem")]
    Server,
    /// Key and certificate for members.
    #[serde(rename = "peer.pem")]
    Peer,
    /// Whom members trust.
    #[serde(rename = "ca.crt")]
    Authorities,
}

impl Tls {
    /// How many restarts lie between two stages.
    pub fn restarts_between(&self, one: Stage, other: Stage) -> usize {
        // An engine that started without TLS has read no file.
        let needs = |it: &Stage| {
            self.restarts.contains(it) || *it == Stage::Allowed && !self.read_at_start.is_empty()
        };
        let lies_between = |it: &Stage| one.min(other) < *it && *it <= one.max(other);
        let stages = [Stage::Allowed, Stage::Preferred, Stage::Required];
        stages
            .into_iter()
            .filter(lies_between)
            .filter(needs)
            .count()
    }

    /// The stage nearest to `wanted` that an engine has without a restart.
    pub fn within_reach(&self, started: Stage, wanted: Stage) -> Stage {
        let all = [
            Stage::Disabled,
            Stage::Allowed,
            Stage::Preferred,
            Stage::Required,
        ];
        let reached = all
            .into_iter()
            .filter(|it| self.restarts_between(started, *it) == 0);
        let nearest = reached.min_by_key(|it| (*it as u8).abs_diff(wanted as u8));
        nearest.unwrap_or(started)
    }
}

/// How far an engine is with TLS. Members whose stages are neighbours work together.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum Stage {
    /// It takes and speaks clear text.
    #[default]
    Disabled,
    /// It takes both, and speaks clear text to other members.
    Allowed,
    /// It takes both, and speaks TLS to other members.
    Preferred,
    /// It takes and speaks TLS only.
    Required,
}

/// What the view says of TLS. The files are in its sealed part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TlsView {
    /// The stage that every member is to have.
    pub stage: Stage,
    /// Name of the files' content.
    pub digest: String,
    /// Unix seconds at which the certificate in [`SERVER`] ends.
    pub not_after: i64,
    /// Its SHA-256, in lower case hex.
    pub server: String,
    /// That of the one in [`PEER`].
    pub peer: String,
    /// Name of the certificates in [`AUTHORITIES`], whatever their order.
    #[serde(default)]
    pub authorities: String,
}

/// What an engine works with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AppliedTls {
    /// The stage.
    pub stage: Stage,
    /// [`TlsView::digest`].
    pub digest: String,
    /// SHA-256 of the certificate that its port serves; absent without TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
}

impl TlsView {
    /// Name of a file's content.
    pub fn content(&self, file: File) -> &str {
        match file {
            File::Server => &self.server,
            File::Peer => &self.peer,
            File::Authorities => &self.authorities,
        }
    }

    /// Whether [`PEER`] stands in for [`SERVER`] at these Unix seconds: members must know each other also when
    /// nobody has renewed it.
    pub fn has_expired(&self, now: i64) -> bool {
        now >= self.not_after
    }

    /// What an engine is to work with at these Unix seconds.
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
    fn an_engine_goes_as_far_as_it_can_without_a_restart() {
        let tls = Tls {
            port: String::new(),
            uri: String::new(),
            extra: BTreeMap::new(),
            restarts: vec![Allowed, Required],
            read_at_start: vec![],
            shared_authority: false,
        };
        for (started, wanted, reached) in [
            (Disabled, Allowed, Disabled),
            (Allowed, Preferred, Preferred),
            (Allowed, Required, Preferred),
            (Preferred, Disabled, Allowed),
            (Required, Preferred, Required),
        ] {
            assert_eq!(
                tls.within_reach(started, wanted),
                reached,
                "{started:?} to {wanted:?}"
            );
        }
        assert_eq!(tls.restarts_between(Required, Disabled), 2);
    }
}

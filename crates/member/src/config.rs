//! Decides which settings to send to a running engine and which need a restart (SPEC.md §8).
//!
//! There are three sets of values: *desired* (from the view), *sent* (passed to the engine at its
//! last start or reconfiguration) and *applied* (in effect). A key is pending a restart exactly as
//! long as its applied and desired values differ.

use std::collections::BTreeMap;

use backlot_standard::config::Apply;
use backlot_standard::manifest::Manifest;
use backlot_standard::pass_through::Schema;
use backlot_standard::tls::{AppliedTls, File, Stage, TlsView};
use backlot_standard::view::ClusterView;
use serde::{Deserialize, Serialize};

/// Settings by key.
pub type Values = BTreeMap<String, String>;

/// Returns a member's desired settings. Keys that the image does not accept are omitted, because
/// during an upgrade the same configuration from the operator goes to members with different
/// images.
pub fn desired_settings(view: &ClusterView, member: &str, manifest: &Manifest) -> Values {
    let component = view.member(member).map(|member| &member.component);
    let component = component.and_then(|component| view.components.get(component));
    let settings = component
        .into_iter()
        .flat_map(|component| &component.config);
    settings
        .filter(|(key, _)| manifest.schema().get(key).is_some())
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

/// Returns the TLS settings to apply, or `None` if TLS is unconfigured or unsupported. `started` is
/// the TLS stage (`Disabled` to `Required`) at engine start. If it is set, the result has the
/// closest stage that needs no restart (SPEC.md §5.7).
pub fn tls(view: &ClusterView, manifest: &Manifest, started: Option<Stage>) -> Option<TlsView> {
    let (support, mut tls) = (manifest.tls.as_ref()?, view.tls.clone()?);
    tls.stage = started.map_or(tls.stage, |started| {
        support.closest_stage_without_restart(started, tls.stage)
    });
    Some(tls)
}

/// The TLS settings and external address with which the database engine was started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listeners {
    /// How strictly the engine enforces TLS, from `Disabled` to `Required`.
    pub stage: Stage,
    /// The address that the engine advertises to external clients.
    pub advertised: Option<String>,
    /// Identifies the content of each file in `tls.readAtStart`. Empty without TLS.
    #[serde(default)]
    pub files: Vec<String>,
}

impl Listeners {
    /// Returns the TLS settings and external address to use if the engine starts now.
    pub fn of(view: &ClusterView, member: &str, manifest: &Manifest) -> Self {
        let advertised = manifest
            .advertised_port()
            .and_then(|_| view.member(member)?.advertised.clone());
        let tls = tls(view, manifest, None);
        Self {
            stage: tls.as_ref().map(|it| it.stage).unwrap_or_default(),
            advertised,
            files: tls
                .map(|it| read_at_start(&it, manifest))
                .unwrap_or_default(),
        }
    }

    /// Returns the TLS state that the running engine is expected to report at `now` (Unix seconds).
    /// Omits the certificate if the engine must restart to load the current TLS files.
    pub fn tls(&self, view: &ClusterView, manifest: &Manifest, now: i64) -> Option<AppliedTls> {
        let (support, tls) = (
            manifest.tls.as_ref()?,
            tls(view, manifest, Some(self.stage))?,
        );
        let mut applied = tls.at(now);
        if self.lacks(&read_at_start(&tls, manifest)) {
            (applied.digest, applied.certificate) = (String::new(), None);
        } else if tls.has_expired(now) && support.read_at_start.contains(&File::Server) {
            // Depending on its start time, the engine serves the expired certificate or a fallback.
            applied.certificate = None;
        }
        Some(applied)
    }

    fn lacks(&self, files: &[String]) -> bool {
        !files.is_empty() && self.files != files
    }

    /// Returns the spec fields whose change requires an engine restart. An advertised address that
    /// is no longer needed is harmless and requires none.
    pub fn pending_restart(&self, desired: &Self, manifest: &Manifest) -> Vec<String> {
        let tls = manifest
            .tls
            .as_ref()
            .is_some_and(|it| it.restarts_between(self.stage, desired.stage) > 0)
            || self.lacks(&desired.files);
        let exposure = desired.advertised.is_some() && desired.advertised != self.advertised;
        let fields = [tls.then_some("tls"), exposure.then_some("exposure")];
        fields.into_iter().flatten().map(str::to_owned).collect()
    }
}

fn read_at_start(tls: &TlsView, manifest: &Manifest) -> Vec<String> {
    let support = manifest.tls.iter().filter(|_| tls.stage != Stage::Disabled);
    let files = support.flat_map(|it| &it.read_at_start);
    files.map(|it| tls.content(*it).to_owned()).collect()
}

/// Returns the names of the settings that can change without a restart and whose desired value has
/// not been sent to the engine yet.
pub fn unsent_live_keys(sent: &Values, desired: &Values, settings: Schema<'_>) -> Vec<String> {
    changed(sent, desired)
        .filter(|key| is_live(key, settings))
        .cloned()
        .collect()
}

/// Returns the settings now in effect and the keys that are pending a restart.
///
/// If the desired settings were sent, `waiting` lists the keys for which the engine reported that
/// it needs a restart. It is `None` if nothing was sent.
pub fn applied_and_pending(
    applied: &Values,
    desired: &Values,
    settings: Schema<'_>,
    waiting: Option<&[String]>,
) -> (Values, Vec<String>) {
    let mut effective = applied.clone();
    if let Some(waiting) = waiting {
        for key in
            changed(applied, desired).filter(|key| is_live(key, settings) && !waiting.contains(key))
        {
            match desired.get(key) {
                Some(value) => drop(effective.insert(key.clone(), value.clone())),
                None => drop(effective.remove(key)),
            }
        }
    }
    // A value that is already in effect is never pending, whatever the engine reports. Otherwise
    // the engine would be restarted forever.
    let mut pending: Vec<String> = changed(&effective, desired).cloned().collect();
    pending.sort();
    (effective, pending)
}

/// Returns a fingerprint of the member list that is sent to the engine, to detect membership
/// changes in any component.
pub fn members_key(view: &ClusterView) -> String {
    let mut key = String::new();
    for other in &view.members {
        let line = serde_json::to_string(&(
            (&other.id, other.numeric_id, &other.name, &other.address),
            (other.state, other.vote, &other.engine_id),
        ));
        key.push_str(&line.unwrap_or_default());
    }
    key
}

/// Returns the names of the settings that were added, removed or changed.
pub fn changed<'a>(before: &'a Values, after: &'a Values) -> impl Iterator<Item = &'a String> {
    let removed = before.keys().filter(|key| !after.contains_key(*key));
    after
        .keys()
        .chain(removed)
        .filter(|key| before.get(*key) != after.get(*key))
}

fn is_live(key: &str, settings: Schema<'_>) -> bool {
    settings
        .get(key)
        .is_some_and(|setting| setting.apply == Apply::Live)
}

#[cfg(test)]
mod tests {
    use super::*;
    use backlot_standard::config::Setting;
    use std::sync::LazyLock;

    fn map(text: &str) -> Values {
        text.split_whitespace()
            .filter_map(|pair| pair.split_once('='))
            .map(|(k, v)| (k.into(), v.into()))
            .collect()
    }

    fn settings() -> Schema<'static> {
        static DECLARED: LazyLock<BTreeMap<String, Setting>> = LazyLock::new(|| {
            let names = [
                ("live", Apply::Live),
                ("warm", Apply::Live),
                ("cold", Apply::Restart),
            ];
            let setting = |(name, apply): (&str, _)| (name.to_owned(), Setting::native(apply));
            names.map(setting).into()
        });
        Schema {
            declared: &DECLARED,
            pass_through: None,
        }
    }

    #[test]
    fn only_live_keys_are_sent() {
        let sent = map("live=1 cold=1 warm=1");
        assert_eq!(
            unsent_live_keys(&sent, &map("live=2 cold=2 unknown=1"), settings()),
            ["live", "warm"]
        );
        assert!(unsent_live_keys(&sent, &map("live=1 cold=2 warm=1"), settings()).is_empty());
    }

    #[test]
    fn a_key_is_pending_while_it_differs_from_the_applied_value() {
        let applied = map("live=1 cold=1");
        let cases = [
            ("all sent", "live=2 cold=1", Some(""), "live=2 cold=1", ""),
            ("a cold key", "live=1 cold=2", None, "live=1 cold=1", "cold"),
            ("both", "live=2 cold=2", Some(""), "live=2 cold=1", "cold"),
            (
                "the engine reports that a live key needs a restart",
                "live=2 cold=1",
                Some("live"),
                "live=1 cold=1",
                "live",
            ),
            (
                "the engine reports that an applied value needs a restart",
                "live=1 cold=1",
                Some("cold"),
                "live=1 cold=1",
                "",
            ),
            ("reverted", "live=1 cold=1", None, "live=1 cold=1", ""),
            ("removed", "cold=1", Some(""), "cold=1", ""),
            (
                "added cold",
                "live=1 cold=1 unknown=1",
                None,
                "live=1 cold=1",
                "unknown",
            ),
        ];
        for (name, desired, waiting, effective, pending) in cases {
            let waiting: Option<Vec<String>> =
                waiting.map(|keys| keys.split_whitespace().map(str::to_owned).collect());
            let found =
                applied_and_pending(&applied, &map(desired), settings(), waiting.as_deref());
            let pending: Vec<String> = pending.split_whitespace().map(str::to_owned).collect();
            assert_eq!(found, (map(effective), pending), "{name}");
        }
    }
}

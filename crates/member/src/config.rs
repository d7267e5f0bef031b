//! Which settings a running engine must be told, and which wait for its next start; pure.
//!
//! Three maps: *wanted* (the view), *told* (what the engine was last started or reconfigured with),
//! *applied* (what is in force). A key waits for a restart exactly as long as applied and wanted
//! differ.

use std::collections::BTreeMap;

use backlot_standard::config::{Apply, Setting};
use backlot_standard::manifest::Manifest;
use backlot_standard::tls::{AppliedTls, File, Stage, TlsView};
use backlot_standard::view::ClusterView;
use serde::{Deserialize, Serialize};

/// Settings by key.
pub type Values = BTreeMap<String, String>;

/// The settings that the view wants of a member. Those that the image does not know are left out:
/// while versions change, the view also speaks to members with another image.
pub fn wanted(view: &ClusterView, member: &str, manifest: &Manifest) -> Values {
    let component = view.member(member).map(|member| &member.component);
    let component = component.and_then(|component| view.components.get(component));
    let settings = component
        .into_iter()
        .flat_map(|component| &component.config);
    settings
        .filter(|(key, _)| manifest.config.contains_key(*key))
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

/// What the view says of TLS, if the image has any: amid an update it speaks to older ones, too. An engine that runs, and was
/// `started` in some stage, is told no stage that it needs a restart for.
pub fn tls(view: &ClusterView, manifest: &Manifest, started: Option<Stage>) -> Option<TlsView> {
    let (offer, mut tls) = (manifest.tls.as_ref()?, view.tls.clone()?);
    tls.stage = started.map_or(tls.stage, |started| offer.within_reach(started, tls.stage));
    Some(tls)
}

/// What a member's engine listens by from its start on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listeners {
    /// The stage of TLS.
    pub stage: Stage,
    /// What it tells clients outside.
    pub advertised: Option<String>,
    /// Names of the contents of `tls.readAtStart`; none without TLS.
    #[serde(default)]
    pub files: Vec<String>,
}

impl Listeners {
    /// Those of an engine that starts now.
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

    /// What an engine with these is to confirm at these Unix seconds: no files that it cannot have read.
    pub fn tls(&self, view: &ClusterView, manifest: &Manifest, now: i64) -> Option<AppliedTls> {
        let (offer, tls) = (
            manifest.tls.as_ref()?,
            tls(view, manifest, Some(self.stage))?,
        );
        let mut applied = tls.at(now);
        if self.lacks(&read_at_start(&tls, manifest)) {
            (applied.digest, applied.certificate) = (String::new(), None);
        } else if tls.has_expired(now) && offer.read_at_start.contains(&File::Server) {
            // It serves the one that has ended or its stand-in, by when it started.
            applied.certificate = None;
        }
        Some(applied)
    }

    fn lacks(&self, files: &[String]) -> bool {
        !files.is_empty() && self.files != files
    }

    /// The fields of the spec for which an engine with these must restart. An address that is no longer needed harms nobody.
    pub fn pending_restart(&self, wanted: &Self, manifest: &Manifest) -> Vec<String> {
        let tls = manifest
            .tls
            .as_ref()
            .is_some_and(|it| it.restarts_between(self.stage, wanted.stage) > 0)
            || self.lacks(&wanted.files);
        let exposure = wanted.advertised.is_some() && wanted.advertised != self.advertised;
        let fields = [tls.then_some("tls"), exposure.then_some("exposure")];
        fields.into_iter().flatten().map(str::to_owned).collect()
    }
}

fn read_at_start(tls: &TlsView, manifest: &Manifest) -> Vec<String> {
    let offer = manifest.tls.iter().filter(|_| tls.stage != Stage::Disabled);
    let files = offer.flat_map(|it| &it.read_at_start);
    files.map(|it| tls.content(*it).to_owned()).collect()
}

/// Keys whose wanted value the engine was not told although it takes them up while it runs.
pub fn untold(told: &Values, wanted: &Values, settings: &BTreeMap<String, Setting>) -> Vec<String> {
    changed(told, wanted)
        .filter(|key| is_live(key, settings))
        .cloned()
        .collect()
}

/// What is in force, and what waits for a restart, after the engine was told the wanted settings
/// (`Some`: the keys that it said wait for a restart) or when there was nothing to tell it
/// (`None`).
pub fn settle(
    applied: &Values,
    wanted: &Values,
    settings: &BTreeMap<String, Setting>,
    waiting: Option<&[String]>,
) -> (Values, Vec<String>) {
    let mut now = applied.clone();
    if let Some(waiting) = waiting {
        for key in
            changed(applied, wanted).filter(|key| is_live(key, settings) && !waiting.contains(key))
        {
            match wanted.get(key) {
                Some(value) => drop(now.insert(key.clone(), value.clone())),
                None => drop(now.remove(key)),
            }
        }
    }
    // What the engine was started with waits for nothing, whatever it says: it would be restarted
    // for it for ever.
    let mut pending: Vec<String> = changed(&now, wanted).cloned().collect();
    pending.sort();
    (now, pending)
}

/// What an engine is told of its members, those of other components too.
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

/// Keys that are not the same in both.
pub fn changed<'a>(before: &'a Values, after: &'a Values) -> impl Iterator<Item = &'a String> {
    let removed = before.keys().filter(|key| !after.contains_key(*key));
    after
        .keys()
        .chain(removed)
        .filter(|key| before.get(*key) != after.get(*key))
}

fn is_live(key: &str, settings: &BTreeMap<String, Setting>) -> bool {
    settings
        .get(key)
        .is_some_and(|setting| setting.apply == Apply::Live)
}

#[cfg(test)]
mod tests {
    use super::*;
    use backlot_standard::config::SettingType;

    fn map(text: &str) -> Values {
        text.split_whitespace()
            .filter_map(|pair| pair.split_once('='))
            .map(|(k, v)| (k.into(), v.into()))
            .collect()
    }

    fn settings() -> BTreeMap<String, Setting> {
        let setting = |apply| Setting {
            kind: SettingType::String,
            description: String::new(),
            apply,
            default: None,
            example: None,
            minimum: None,
            maximum: None,
            allowed: vec![],
            raise_first_on: None,
        };
        let names = [
            ("live", Apply::Live),
            ("warm", Apply::Live),
            ("cold", Apply::Restart),
        ];
        names
            .into_iter()
            .map(|(name, apply)| (name.to_owned(), setting(apply)))
            .collect()
    }

    #[test]
    fn only_live_keys_are_told() {
        let told = map("live=1 cold=1 warm=1");
        assert_eq!(
            untold(&told, &map("live=2 cold=2 unknown=1"), &settings()),
            ["live", "warm"]
        );
        assert!(untold(&told, &map("live=1 cold=2 warm=1"), &settings()).is_empty());
    }

    #[test]
    fn a_key_waits_as_long_as_it_differs_from_what_is_in_force() {
        let applied = map("live=1 cold=1");
        let cases = [
            ("told all", "live=2 cold=1", Some(""), "live=2 cold=1", ""),
            ("a cold key", "live=1 cold=2", None, "live=1 cold=1", "cold"),
            ("both", "live=2 cold=2", Some(""), "live=2 cold=1", "cold"),
            (
                "the engine says that a live key waits",
                "live=2 cold=1",
                Some("live"),
                "live=1 cold=1",
                "live",
            ),
            (
                "the engine says that what it has waits",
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
        for (name, wanted, waiting, now, pending) in cases {
            let waiting: Option<Vec<String>> =
                waiting.map(|keys| keys.split_whitespace().map(str::to_owned).collect());
            let found = settle(&applied, &map(wanted), &settings(), waiting.as_deref());
            let pending: Vec<String> = pending.split_whitespace().map(str::to_owned).collect();
            assert_eq!(found, (map(now), pending), "{name}");
        }
    }
}

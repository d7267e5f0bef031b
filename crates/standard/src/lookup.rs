//! What callers ask of a manifest.

use std::collections::BTreeMap;

use crate::binding::{Binding, Told};
use crate::config::{Apply, TypedSetting};
use crate::link::{Family, Mechanism};
use crate::manifest::{Component, IdRange, Manifest, Port};
use crate::verb::{Verb, VerbRule};

impl Manifest {
    /// The link that it offers, if any.
    pub fn link(&self) -> Option<(Family, &Mechanism)> {
        self.links.as_ref()?.offered().next()
    }

    /// Whether the image is written for this version of the standard or a later minor one, so that
    /// what came with it may be asked of the image.
    pub fn is_written_for(&self, standard: &str) -> bool {
        crate::covers(&self.standard, standard)
    }

    /// How `verb` is run: the standard's default with this image's overrides.
    pub fn rule(&self, verb: Verb) -> VerbRule {
        let mut default = verb.default_rule();
        if verb == Verb::Restore && self.restores_running() {
            default.engine = Verb::Backup.default_rule().engine;
        }
        let Some(changed) = self.verbs.get(&verb) else {
            return default;
        };
        VerbRule {
            lane: changed.lane.unwrap_or(default.lane),
            engine: changed.engine.unwrap_or(default.engine),
            runs_on: changed.runs_on.unwrap_or(default.runs_on),
            timeout_seconds: changed.timeout_seconds.unwrap_or(default.timeout_seconds),
            long: changed.long.unwrap_or(default.long),
        }
    }

    /// Whether a backup is given to a cluster that runs, and not to its founder (SPEC §5.6).
    pub fn restores_running(&self) -> bool {
        let phase = self.backup.as_ref().map(|backup| backup.restore_phase);
        phase == Some(crate::backup::RestorePhase::Running)
    }

    /// Whether a snapshot of the leader's volume can be restored (SPEC §5.6).
    pub fn has_volume_snapshots(&self) -> bool {
        self.backup.as_ref().is_some_and(|it| it.volume_snapshots)
    }

    /// Every setting as a verb gets it (SPEC §6), when the user gave these values.
    pub fn settings(&self, given: &BTreeMap<String, String>) -> BTreeMap<String, TypedSetting> {
        let settings = self.config.iter();
        settings
            .map(|(key, setting)| {
                (
                    key.clone(),
                    setting.typed(given.get(key).map(String::as_str)),
                )
            })
            .collect()
    }

    /// The first setting of this kind that has an example, with it (§8): what tests change.
    pub fn example(&self, apply: Apply) -> Option<(String, String)> {
        let mut settings = self
            .config
            .iter()
            .filter(|(_, setting)| setting.apply == apply);
        settings.find_map(|(key, setting)| Some((key.clone(), setting.example.clone()?)))
    }

    /// The component with this name.
    pub fn component(&self, name: &str) -> Option<&Component> {
        self.components
            .iter()
            .find(|component| component.name == name)
    }

    /// The components whose cluster this one may be part of: itself, what it joins, what that
    /// joins, and so on (SPEC §9.11).
    pub fn chain<'a>(&'a self, component: &'a str) -> impl Iterator<Item = &'a str> {
        std::iter::successors(Some(component), |at| {
            self.component(at).and_then(|known| known.joins.as_deref())
        })
    }

    /// The last of the chain: the same for all components of one engine's cluster, and for no
    /// others.
    pub fn top<'a>(&'a self, component: &'a str) -> &'a str {
        self.chain(component).last().unwrap_or(component)
    }

    /// Numeric ids that members of this component may have.
    pub fn ids(&self, component: &str) -> IdRange {
        self.component(component)
            .and_then(|known| known.ids)
            .unwrap_or(self.membership.ids)
    }

    /// The component that applications connect to: the one that the binding names, else the first.
    pub fn bound_component(&self) -> &str {
        let named = self.binding.component.as_deref();
        named
            .or_else(|| Some(self.components.first()?.name.as_str()))
            .unwrap_or_default()
    }

    /// How applications connect, with TLS or without.
    pub fn binding_with(&self, is_encrypted: bool) -> Binding {
        let mut binding = self.binding.clone();
        if let Some(tls) = self.tls.clone().filter(|_| is_encrypted) {
            (binding.port, binding.uri) = (tls.port, tls.uri);
            binding.extra.extend(tls.extra);
        }
        binding
    }

    /// The port on which the engine tells clients the members' `advertised` addresses, if it does.
    pub fn advertised_port(&self) -> Option<&Port> {
        let discovery = self
            .discovery
            .as_ref()
            .filter(|it| it.by == Told::Advertised)?;
        self.port(discovery.port.as_ref()?)
    }

    /// The port that applications use without TLS.
    pub fn client_port(&self) -> Option<&Port> {
        self.port(&self.binding.port)
    }

    /// The port with this name.
    pub fn port(&self, name: &str) -> Option<&Port> {
        self.ports.iter().find(|port| port.name == name)
    }
}

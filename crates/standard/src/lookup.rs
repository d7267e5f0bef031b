//! Accessors that look up or derive values from a manifest.

use std::collections::BTreeMap;

use crate::binding::{AddressKind, Binding, SecretFormat};
use crate::changes::{release_line, version_numbers};
use crate::config::{Apply, TypedSetting};
use crate::link::{Mechanism, Topology};
use crate::manifest::{Component, IdRange, Manifest, Port};
use crate::pass_through::Schema;
use crate::verb::{Verb, VerbRule};

impl Component {
    /// Whether this is a proxy and `key` is one of its settings, which are named `COMPONENT.*`.
    pub fn is_proxy_setting(&self, key: &str) -> bool {
        self.proxy.is_some()
            && key
                .split_once('.')
                .is_some_and(|(prefix, _)| prefix == self.name)
    }
}

impl Manifest {
    /// Returns the replication link topology and mechanism that the image supports, if any.
    pub fn link(&self) -> Option<(Topology, &Mechanism)> {
        self.links.as_ref()?.offered().next()
    }

    /// Returns the format of account passwords, which is that of the binding's password.
    pub fn account_password_format(&self) -> SecretFormat {
        let name = self.binding.password_secret.as_ref();
        let secret = self.secrets.iter().find(|it| Some(&it.name) == name);
        secret.map(|it| it.generate.format).unwrap_or_default()
    }

    /// Whether the image declares the version `standard` or a later minor version, so that callers
    /// can use the features of that version.
    pub fn is_written_for(&self, standard: &str) -> bool {
        crate::covers(&self.standard, standard)
    }

    /// Returns the timeout and other execution rules of `verb`: the standard's defaults with this
    /// image's overrides.
    pub fn rule(&self, verb: Verb) -> VerbRule {
        let mut default = verb.default_rule();
        if verb == Verb::Restore && self.restores_running() {
            default.engine = Verb::Backup.default_rule().engine;
        }
        let Some(overrides) = self.verbs.get(&verb) else {
            return default;
        };
        VerbRule {
            lane: overrides.lane.unwrap_or(default.lane),
            engine: overrides.engine.unwrap_or(default.engine),
            runs_on: overrides.runs_on.unwrap_or(default.runs_on),
            timeout_seconds: overrides.timeout_seconds.unwrap_or(default.timeout_seconds),
            long: overrides.long.unwrap_or(default.long),
        }
    }

    /// Whether backups are restored into a running cluster instead of at bootstrap (SPEC.md §5.6).
    pub fn restores_running(&self) -> bool {
        let phase = self.backup.as_ref().map(|backup| backup.restore_phase);
        phase == Some(crate::backup::RestorePhase::Running)
    }

    /// Whether a snapshot of the leader's volume can be restored (SPEC.md §5.6).
    pub fn has_volume_snapshots(&self) -> bool {
        self.backup.as_ref().is_some_and(|it| it.volume_snapshots)
    }

    /// Returns the settings that databases of this type accept.
    pub fn schema(&self) -> Schema<'_> {
        Schema {
            declared: &self.config,
            pass_through: self.pass_through.as_ref(),
        }
    }

    /// Returns the declared settings and the user's pass-through settings in their typed form, with
    /// the user's values applied (SPEC.md §6).
    pub fn settings(
        &self,
        user_values: &BTreeMap<String, String>,
    ) -> BTreeMap<String, TypedSetting> {
        let typed = |key: &String| {
            let value = user_values.get(key).map(String::as_str);
            Some((key.clone(), self.schema().get(key)?.typed(value)))
        };
        let keys = self.config.keys().chain(user_values.keys());
        keys.filter_map(typed).collect()
    }

    /// Removes the upgrade paths that start at this image's release line or a later one. They apply
    /// to other images that are built with the same manifest (SPEC.md §5.5).
    pub fn remove_inapplicable_upgrades(&mut self) {
        let line = version_numbers(release_line(&self.version));
        if line.is_some() && self.is_written_for("0.13") {
            let ranges = &mut self.upgrade.ranges;
            ranges.retain(|range| version_numbers(&range.from) < line);
        }
    }

    /// Returns the key and example value of the first setting that has this `apply` mode and an
    /// example. Tests change this setting (SPEC.md §8).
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

    /// Returns `component`, then the component whose engine cluster it joins (the manifest's
    /// `joins` field), and so on (SPEC.md §9.11).
    pub fn chain<'a>(&'a self, component: &'a str) -> impl Iterator<Item = &'a str> {
        std::iter::successors(Some(component), |current| {
            self.component(current)
                .and_then(|known| known.joins.as_deref())
        })
        // An unchecked manifest can contain a cycle.
        .take(self.components.len() + 1)
    }

    /// Follows the manifest's `joins` fields from `component` to the root component, which joins no
    /// other. Two components have the same root exactly when they belong to the same engine
    /// cluster.
    pub fn root_component<'a>(&'a self, component: &'a str) -> &'a str {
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

    /// Returns the connection details for applications, with the overrides from `tls` applied if
    /// `is_encrypted` is set.
    pub fn binding_with(&self, is_encrypted: bool) -> Binding {
        let mut binding = self.binding.clone();
        if let Some(tls) = self.tls.clone().filter(|_| is_encrypted) {
            (binding.port, binding.uri) = (tls.port, tls.uri);
            binding.extra.extend(tls.extra);
        }
        binding
    }

    /// Returns the port on which the engine announces the members' `advertised` addresses, if any.
    pub fn advertised_port(&self) -> Option<&Port> {
        let discovery = self
            .discovery
            .as_ref()
            .filter(|it| it.by == AddressKind::Advertised)?;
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

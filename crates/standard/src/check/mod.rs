//! Manifest validation beyond what the types enforce (SPEC.md §3). The conformance kit and the
//! operator share these checks, which perform no IO.

mod features;

use std::collections::BTreeSet;

use crate::binding::{MEMBER_PLACEHOLDERS, PLACEHOLDERS, unknown_placeholders};
use crate::changes::{PointOfNoReturn, Strategy, version_numbers};
use crate::layout;
use crate::manifest::{
    BootstrapMode, Component, Elections, Leadership, Manifest, MembershipChange, PortPurpose,
    StartOrder,
};
use crate::verb::{EngineState, Verb};

/// Maximum number of components. The time to validate them grows with its fourth power.
const MAX_COMPONENTS: usize = 16;
/// Maximum number of volumes. Each one is a volume claim of every member.
const MAX_VOLUMES: usize = 16;
/// Maximum number of entries in other lists, such as `ports` and `binding.extra`.
const MAX_ENTRIES: usize = 64;
/// Maximum number of members of a component, as in a Database's spec.
const MAX_MEMBERS: u32 = 999;
/// Maximum number of reported errors. Errors quote the manifest, so a small hostile manifest could
/// otherwise exhaust the operator's memory.
const MAX_ERRORS: usize = 50;
/// Maximum length of an error's field and of its problem.
const MAX_ERROR_CHARS: usize = 1024;

/// A manifest validation error. The message names the field, the problem and the fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct ManifestError {
    /// Path of the field, e.g. `ports[1].name`.
    pub field: String,
    /// The problem and how to fix it.
    pub problem: String,
}

impl Manifest {
    /// Validates the manifest and returns its first 50 errors. An empty list means that it is valid.
    pub fn check(&self) -> Vec<ManifestError> {
        let mut errors = Errors::default();
        self.check_list_lengths(&mut errors);
        if !errors.0.is_empty() {
            return errors.0;
        }
        if !crate::supports(&self.standard) {
            let implemented = crate::STANDARD;
            errors.add(
                "standard",
                format!(
                    "`{}` is not supported; this build implements {implemented}",
                    self.standard
                ),
            );
        }
        errors.name("engine", &self.engine);
        if self.version.is_empty() {
            errors.add("version", "is empty; specify the engine's version");
        } else if !is_valid_version(&self.version) {
            errors.add(
                "version",
                "must have at most 63 letters, digits, dots and dashes, with a letter or digit at \
                 each end and next to each dot; write 1.2.3+ent as 1.2.3-ent",
            );
        }
        self.check_components(&mut errors);
        self.check_bootstrap(&mut errors);
        self.check_ports(&mut errors);
        self.check_volumes(&mut errors);
        self.check_binding(&mut errors);
        self.check_features(&mut errors);
        self.check_backup(&mut errors);
        self.check_changes(&mut errors);
        for (index, secret) in self.secrets.iter().enumerate() {
            errors.name(&format!("secrets[{index}].name"), &secret.name);
            if !(16..=128).contains(&secret.generate.length) {
                errors.add(
                    format!("secrets[{index}].generate.length"),
                    "must be between 16 and 128",
                );
            }
        }
        self.check_settings(&mut errors);
        if self.stop.sequence.is_empty() {
            errors.add("stop.sequence", "is empty; specify at least one signal");
        }
        let stop_steps = self.stop.sequence.iter();
        if stop_steps.map(|it| u64::from(it.seconds)).sum::<u64>() > 86_400 {
            errors.add("stop.sequence", "must take at most 86400 seconds in total");
        }
        if self.poll.seconds == 0 {
            errors.add("poll.seconds", "must be at least 1");
        }
        if self.security.uid == Some(0) {
            errors.add("security.uid", "must not be 0; members never run as root");
        }
        for (verb, rule) in &self.verbs {
            if rule
                .timeout_seconds
                .is_some_and(|seconds| !(1..=86_400).contains(&seconds))
            {
                errors.add(
                    format!("verbs.{}.timeoutSeconds", verb.name()),
                    "must be between 1 and 86400",
                );
            }
        }
        errors.0
    }

    /// Bounds the lists whose entries the operator repeats for each member or compares in pairs.
    fn check_list_lengths(&self, errors: &mut Errors) {
        let longest = |length: fn(&Component) -> usize| {
            self.components.iter().map(length).max().unwrap_or_default()
        };
        let dependencies = longest(|it| it.depends_on.len());
        let proxy_keys = longest(|it| it.proxy.as_ref().map_or(0, |it| it.binding_keys.len()));
        let tls_keys = self.tls.as_ref().map_or(0, |it| it.extra.len());
        for (field, length, limit) in [
            ("components", self.components.len(), MAX_COMPONENTS),
            ("components[].dependsOn", dependencies, MAX_COMPONENTS),
            ("components[].proxy.bindingKeys", proxy_keys, MAX_ENTRIES),
            ("volumes", self.volumes.len(), MAX_VOLUMES),
            ("ports", self.ports.len(), MAX_ENTRIES),
            ("secrets", self.secrets.len(), MAX_ENTRIES),
            ("security.scratch", self.security.scratch.len(), MAX_ENTRIES),
            ("binding.extra", self.binding.extra.len(), MAX_ENTRIES),
            ("tls.extra", tls_keys, MAX_ENTRIES),
            ("upgrade.order", self.upgrade.order.len(), MAX_COMPONENTS),
            ("upgrade.ranges", self.upgrade.ranges.len(), MAX_ENTRIES),
        ] {
            if length > limit {
                errors.add(field, format!("must have at most {limit} entries"));
            }
        }
    }

    fn check_settings(&self, errors: &mut Errors) {
        for (key, setting) in &self.config {
            if let Some(Err(error)) = setting.example.as_ref().map(|it| setting.check(it)) {
                errors.add(format!("config.{key}.example"), error.to_string());
            }
        }
        let Some(rules) = &self.pass_through else {
            return;
        };
        if !self.is_written_for("0.13") {
            errors.add("passThrough", "requires standard 0.13 or later");
        }
        if rules.apply == crate::config::Apply::Immutable {
            errors.add("passThrough.apply", "must be `live` or `restart`");
        }
        let policy = crate::pass_through::SettingsPolicy::default();
        for (key, value) in &rules.examples {
            if let Err(error) = self.schema().check(key, value, &policy) {
                errors.add(format!("passThrough.examples.{key}"), error.to_string());
            }
        }
    }

    fn check_changes(&self, errors: &mut Errors) {
        for (index, range) in self.upgrade.ranges.iter().enumerate() {
            let field = |name: &str| format!("upgrade.ranges[{index}].{name}");
            if version_numbers(&range.from).is_none() {
                errors.add(field("from"), "must be a release line, such as \"4.0\"");
            }
            if range.strategy == Strategy::Offline
                && (range.point_of_no_return != PointOfNoReturn::UpgradeStep
                    || self.elections != Elections::Agent)
            {
                errors.add(
                    field("strategy"),
                    "`offline` requires `elections: agent` and `pointOfNoReturn: upgradeStep`",
                );
            }
            if range.point_of_no_return != PointOfNoReturn::None && range.why.is_empty() {
                errors.add(
                    field("why"),
                    "is empty; describe what cannot be undone after the upgrade",
                );
            }
        }
        for name in &self.upgrade.order {
            if self.component(name).is_none() {
                errors.add(
                    "upgrade.order",
                    format!("`{name}` is not a component of this manifest"),
                );
            }
        }
        for (index, task) in self.maintenance.iter().enumerate() {
            errors.name(&format!("maintenance[{index}].name"), &task.name);
        }
    }

    fn check_components(&self, errors: &mut Errors) {
        if self.components.is_empty() {
            errors.add(
                "components",
                "is empty; omit it for a single component `data`",
            );
        } else if self
            .components
            .iter()
            .all(|component| component.members.min == 0)
        {
            errors.add(
                "components",
                "must include a component with `members.min` of at least 1; otherwise a cluster \
                 could have no members",
            );
        }
        errors.check_unique(
            "components",
            self.components
                .iter()
                .map(|component| component.name.as_str()),
        );
        for (index, component) in self.components.iter().enumerate() {
            let field = format!("components[{index}]");
            errors.name(&format!("{field}.name"), &component.name);
            check_member_count(component, &field, errors);
            let before = &self.components[..index];
            if let Some(joined) = component
                .joins
                .as_ref()
                .filter(|name| before.iter().all(|known| known.name != **name))
            {
                errors.add(
                    format!("{field}.joins"),
                    format!("`{joined}` must be a component listed before this one"),
                );
            }
            // The engine identifies members by numeric ID, so IDs must be unique in its cluster.
            let ids = self.ids(&component.name);
            if ids.min > ids.max {
                errors.add(
                    format!("{field}.ids"),
                    "`min` must not exceed `max`".to_owned(),
                );
            }
            let overlaps = |other: &&Component| {
                let others = self.ids(&other.name);
                ids.min <= others.max && others.min <= ids.max
            };
            let is_same_cluster = |other: &&Component| {
                self.root_component(&other.name) == self.root_component(&component.name)
            };
            if let Some(other) = before.iter().filter(is_same_cluster).find(overlaps) {
                errors.add(
                    format!("{field}.ids"),
                    format!(
                        "the member IDs overlap those of component `{}`; use disjoint ranges",
                        other.name
                    ),
                );
            }
            if component.leader != Leadership::None && self.elections == Elections::None {
                errors.add(
                    format!("{field}.leader"),
                    "a component with a leader needs `elections: engine` or `elections: agent`",
                );
            }
            if component.joins.is_some()
                && component.leader != Leadership::None
                && self.elections == Elections::Agent
            {
                errors.add(
                    format!("{field}.leader"),
                    "must be `none` with `elections: agent`: members of a component that sets \
                     `joins` cannot become the leader",
                );
            }
            for dependency in &component.depends_on {
                if self.component(dependency).is_none() {
                    errors.add(
                        format!("{field}.dependsOn"),
                        format!("`{dependency}` is not a component of this manifest"),
                    );
                }
            }
        }
    }

    /// Checks the manifest fields that `membership.founding: together` requires. In that mode, all
    /// members start in parallel and bootstrap needs a running engine.
    fn check_bootstrap(&self, errors: &mut Errors) {
        if self.membership.founding == BootstrapMode::Alone {
            return;
        }
        let requirements = [
            (
                self.membership.start == StartOrder::Parallel,
                "`membership.start: parallel`",
            ),
            (
                self.membership.change == MembershipChange::One,
                "`membership.change: one`",
            ),
            (
                self.rule(Verb::Found).engine == EngineState::Running,
                "`verbs.found.engine: running`",
            ),
            // `found` waits for members that may still be pulling their image.
            (self.rule(Verb::Found).long, "`verbs.found.long: true`"),
            (
                self.elections != Elections::Agent,
                "`elections: engine` or `elections: none`",
            ),
        ];
        for (_, requirement) in requirements.iter().filter(|(is_met, _)| !is_met) {
            errors.add(
                "membership.founding",
                format!("is `together`, which needs {requirement}"),
            );
        }
    }

    fn check_ports(&self, errors: &mut Errors) {
        errors.check_unique("ports", self.ports.iter().map(|port| port.name.as_str()));
        for (index, port) in self.ports.iter().enumerate() {
            errors.name(&format!("ports[{index}].name"), &port.name);
            if port.name.len() > 15 {
                errors.add(
                    format!("ports[{index}].name"),
                    "must have at most 15 characters",
                );
            }
            if port.name.contains("--") {
                errors.add(
                    format!("ports[{index}].name"),
                    "must not contain consecutive dashes",
                );
            }
            if [0, layout::AGENT_PORT, layout::METRICS_PORT].contains(&port.port) {
                errors.add(
                    format!("ports[{index}].port"),
                    format!(
                        "`{}` is reserved; use 1 to 65535, except 7443 and 7444",
                        port.port
                    ),
                );
            }
        }
    }

    fn check_volumes(&self, errors: &mut Errors) {
        errors.check_unique(
            "volumes",
            self.volumes.iter().map(|volume| volume.name.as_str()),
        );
        for proxy in self.components.iter().filter(|it| it.proxy.is_some()) {
            if !proxy.stateless
                || proxy.members.min > 0
                || proxy.joins.is_some()
                || proxy.depends_on.is_empty()
            {
                errors.add(
                    "components",
                    format!(
                        "the proxy `{}` needs `stateless`, `dependsOn` and `members.min: 0`, \
                     and cannot have `joins`",
                        proxy.name
                    ),
                );
            }
        }
        if self.volumes.is_empty() && self.components.iter().any(|component| !component.stateless) {
            errors.add("volumes", "is empty; stateful components need a volume");
        }
        let paths = self
            .volumes
            .iter()
            .map(|volume| &volume.path)
            .chain(&self.security.scratch);
        let mut seen = BTreeSet::new();
        for (index, path) in paths.enumerate() {
            let field = match index.checked_sub(self.volumes.len()) {
                None => format!("volumes[{index}].path"),
                Some(scratch) => format!("security.scratch[{scratch}]"),
            };
            let reserved = ["/db", "/backlot", "/run/db", "/dev", "/proc", "/sys"];
            let inside = |base: &str| path == base || path.starts_with(&format!("{base}/"));
            if !path.starts_with('/') || path == "/" || path.contains("..") {
                errors.add(
                    field,
                    format!(
                        "`{path}` must be an absolute path below / that does \
                    not contain `..`"
                    ),
                );
            } else if reserved.iter().any(|base| inside(base)) {
                errors.add(
                    field,
                    format!(
                        "`{path}` is reserved; choose a path outside {}",
                        reserved.join(", ")
                    ),
                );
            } else if !seen.insert(path) {
                errors.add(
                    field,
                    format!("`{path}` is mounted twice; remove one entry"),
                );
            }
        }
        for (index, volume) in self.volumes.iter().enumerate() {
            errors.name(&format!("volumes[{index}].name"), &volume.name);
        }
    }

    fn check_backup(&self, errors: &mut Errors) {
        let Some(backup) = &self.backup else { return };
        if !crate::covers(&self.standard, "0.3") {
            errors.add("backup", "needs `standard` 0.3 or later");
        }
        if backup.methods.is_empty() {
            errors.add("backup.methods", "is empty; add a method or omit `backup`");
        }
        for (index, method) in backup.methods.iter().enumerate() {
            errors.name(&format!("backup.methods[{index}].name"), &method.name);
        }
        let is_running = self.restores_running();
        if (is_running || backup.volume_snapshots) && !crate::covers(&self.standard, "0.4") {
            errors.add(
                "backup",
                "restorePhase and volumeSnapshots need `standard` 0.4 or later",
            );
        }
        let mut scopes = backup.methods.iter().map(|method| method.scope);
        if scopes.any(|scope| is_running != (scope == crate::backup::Scope::Files)) {
            errors.add(
                "backup.restorePhase",
                "must be `running` if and only if the backup methods have `scope: files`",
            );
        }
        if is_running && (backup.spool.is_some() || backup.volume_snapshots) {
            errors.add(
                "backup.restorePhase",
                "must be `founding` if `backup.spool` or `backup.volumeSnapshots` is set",
            );
        }
        let has_leader = |it: &Component| it.leader == Leadership::One || it.proxy.is_some();
        let has_all_data_on_one_volume =
            self.volumes.len() == 1 && self.components.iter().all(has_leader);
        if backup.volume_snapshots && !has_all_data_on_one_volume {
            errors.add(
                "backup.volumeSnapshots",
                "requires exactly one entry in `volumes`, and `leader: one` for every component",
            );
        }
        if backup
            .segment_names
            .as_ref()
            .is_some_and(|it| !it.is_valid())
        {
            errors.add(
                "backup.segmentNames",
                "must be log file name patterns with 1 to 16 `#` (digits of the segment \
                 number) and at most 16 `@` (digits of the timeline)",
            );
        }
        // The agent deletes the spool recursively, so it must be a dedicated directory.
        let is_dedicated = |path: &&String| {
            let mut volumes = self.volumes.iter();
            let name = volumes.find_map(|it| path.strip_prefix(&it.path)?.strip_prefix('/'));
            name.is_some_and(crate::backup::is_segment_name)
        };
        if let Some(path) = backup.spool.as_ref().filter(|path| !is_dedicated(path)) {
            errors.add(
                "backup.spool",
                format!("`{path}` must be a dedicated directory at the root of a volume"),
            );
        }
    }

    fn check_binding(&self, errors: &mut Errors) {
        let bound = self.bound_component();
        if self
            .component(bound)
            .is_none_or(|component| component.members.min == 0)
        {
            errors.add(
                "binding.component",
                format!("`{bound}` must be a component with `members.min` of at least 1"),
            );
        }
        let port = &self.binding.port;
        match self.client_port().map(|port| port.purpose) {
            None => errors.add("binding.port", format!("`{port}` is not listed in `ports`")),
            Some(PortPurpose::Client) => {}
            // Applications can reach only client ports.
            Some(_) => errors.add(
                "binding.port",
                format!("`{port}` is not a client port; set `purpose: client`"),
            ),
        }
        if let Some(secret) = &self.binding.password_secret
            && !self.secrets.iter().any(|known| known.name == *secret)
        {
            errors.add(
                "binding.passwordSecret",
                format!("`{secret}` is not listed in `secrets`"),
            );
        }
        let tls_keys = self.tls.iter().flat_map(|it| it.extra.keys());
        let tls_keys = tls_keys.map(|key| ("tls.extra", key));
        let keys = self.binding.extra.keys().map(|key| ("binding.extra", key));
        for (field, key) in keys.chain(tls_keys) {
            if !is_valid_binding_key(key) {
                errors.add(
                    format!("{field}.{key}"),
                    "the key must have 1 to 128 letters, digits, dots, dashes or underscores, and \
                     must not start with a dot",
                );
            }
        }
        // Before 0.2, unknown placeholders were literal text. Such images remain valid.
        if self.is_written_for("0.2") {
            self.check_placeholders(errors);
        }
    }

    fn check_placeholders(&self, errors: &mut Errors) {
        let binding = &self.binding;
        let extra = binding.extra.iter();
        let extra = extra.map(|(key, text)| (format!("binding.extra.{key}"), text, PLACEHOLDERS));
        let member = binding.member.iter();
        let member = member.map(|text| ("binding.member".to_owned(), text, MEMBER_PLACEHOLDERS));
        let uri = ("binding.uri".to_owned(), &binding.uri, PLACEHOLDERS);
        let tls = self
            .tls
            .iter()
            .flat_map(|tls| tls.extra.values().chain([&tls.uri]));
        let tls = tls.map(|text| ("tls".to_owned(), text, PLACEHOLDERS));
        for (field, text, known) in [uri].into_iter().chain(member).chain(extra).chain(tls) {
            for word in unknown_placeholders(text, known) {
                let known = known.join("}, {");
                errors.add(
                    &field,
                    format!("`{{{word}}}` is not a valid placeholder here; use {{{known}}}"),
                );
            }
            if text.contains("{members}") && binding.member.is_none() {
                errors.add(
                    &field,
                    "`{members}` needs `binding.member`, the template for each member",
                );
            }
        }
    }
}

fn check_member_count(component: &Component, field: &str, errors: &mut Errors) {
    let count = component.members;
    if count.max == 0 || count.min > count.default || count.default > count.max {
        errors.add(
            format!("{field}.members"),
            "`default` must be between `min` and `max`, and `max` must be at least 1",
        );
    }
    if count.max > MAX_MEMBERS {
        let problem = format!("must be at most {MAX_MEMBERS}");
        errors.add(format!("{field}.members.max"), problem);
    }
    let is_even = |number: u32| number.is_multiple_of(2) && number > 0;
    if count.odd && (is_even(count.min) || is_even(count.default)) {
        errors.add(
            format!("{field}.members"),
            "sets `odd`, but `min` or `default` is even",
        );
    }
}

/// Whether `version` is valid as a label value and as part of an object name.
fn is_valid_version(version: &str) -> bool {
    let is_valid_part = |part: &str| {
        !part.is_empty()
            && part.trim_matches(['-', '_']) == part
            && (part.chars()).all(|it| it.is_ascii_alphanumeric() || matches!(it, '-' | '_'))
    };
    version.len() <= 63 && version.split('.').all(is_valid_part)
}

/// Whether `key` is valid in a Secret, also with the prefix of a proxy or of external access.
fn is_valid_binding_key(key: &str) -> bool {
    let is_valid_char = |it: char| it.is_ascii_alphanumeric() || matches!(it, '-' | '_' | '.');
    (1..=128).contains(&key.len()) && !key.starts_with('.') && key.chars().all(is_valid_char)
}

#[derive(Default)]
struct Errors(Vec<ManifestError>);

impl Errors {
    fn add(&mut self, field: impl Into<String>, problem: impl Into<String>) {
        let shorten = |text: String| text.chars().take(MAX_ERROR_CHARS).collect();
        if self.0.len() < MAX_ERRORS {
            self.0.push(ManifestError {
                field: shorten(field.into()),
                problem: shorten(problem.into()),
            });
        }
    }

    fn name(&mut self, field: &str, name: &str) {
        let is_valid_char = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let has_valid_ends =
            name.starts_with(|c: char| c.is_ascii_lowercase()) && !name.ends_with('-');
        if !has_valid_ends || !name.chars().all(is_valid_char) || name.len() > 32 {
            self.add(
                field,
                format!(
                    "`{name}` must be 1 to 32 lowercase letters, digits or dashes, starting \
                     with a letter"
                ),
            );
        }
    }

    fn check_unique<'a>(&mut self, field: &str, names: impl Iterator<Item = &'a str>) {
        let mut seen = BTreeSet::new();
        for name in names {
            if !seen.insert(name) {
                self.add(
                    field,
                    format!("`{name}` appears twice; names must be unique"),
                );
            }
        }
    }
}

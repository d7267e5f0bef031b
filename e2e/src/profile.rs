//! Per-engine data for generic tests, read from `images/<type>/test/e2e.json` and
//! `images/<type>/test/client`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use backlot_standard::accounts::Grant;
use backlot_standard::binding::{AddressKind, SecretFormat};
use backlot_standard::changes::{Resource, Task, Upgrade};
use backlot_standard::config::Apply;
use backlot_standard::link::Links;
use backlot_standard::manifest::{Elections, Leadership, Manifest};
use backlot_standard::metrics::Panel;
use backlot_standard::refusal::Refusals;
use serde::Deserialize;

/// The test parameters of one database type.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Profile {
    /// Name of the type: folder of its image, name of its class.
    #[serde(skip)]
    pub class: String,
    /// Memory of a member.
    pub memory: String,
    /// Size of a member's volume; 512Mi when absent.
    #[serde(skip)]
    pub storage: Option<String>,
    /// Volume size for backup tests, if the default is too small.
    #[serde(default)]
    pub storage_for_backups: Option<String>,
    /// Initial number of members.
    pub members: u32,
    /// Number of members after scaling out.
    pub grown: u32,
    /// Number of members after scaling in.
    pub shrunk: u32,
    /// A setting that is refused, with a part of the message.
    pub refused: Refused,
    /// Whether a lost volume requires manual intervention, because other members may lack its data.
    #[serde(default)]
    pub lost_needs_a_person: bool,
    /// Whether the engine refuses all writes as soon as one replica's volume is full. Reads
    /// continue.
    #[serde(default)]
    pub full_stops_writes: bool,
    /// A shell command that corrupts a member's data so that the engine cannot start. Set only for
    /// types that repair this automatically.
    #[serde(default)]
    pub damage: Option<String>,
    /// Data masking statements (`maskStatements`) that delete all test records except 1 to 10. Set
    /// only for database types that support such statements.
    #[serde(default)]
    pub mask: Option<String>,
    /// Two versions from the image's version table for upgrade tests, the older first. If unset,
    /// tests upgrade to another build of the same version.
    #[serde(default)]
    pub upgrade: Option<[String; 2]>,
    /// Input for `backlot connect`, and a substring of the expected output after record 1 is
    /// written.
    #[serde(default)]
    pub shell: Option<[String; 2]>,
    /// For types with accounts: a read-write grant and a read-only grant for the data of
    /// `test/client`.
    #[serde(default)]
    pub grants: Option<[Grant; 2]>,
    /// A grant without access to the test records. Needed only if the engine rejects the read grant
    /// with the name `app`, for example because no such object exists.
    #[serde(default)]
    pub unrelated_grant: Option<Grant>,
    /// DatabaseObjects to test. Each may depend on earlier ones.
    #[serde(default)]
    pub objects: Vec<ObjectCase>,
    /// The workloads of `test/stress.py` that the soak runs.
    #[serde(default)]
    pub stress: BTreeMap<String, StressSettings>,
    /// Capabilities from the image manifest.
    #[serde(skip)]
    pub capabilities: Capabilities,
    /// The `backup` section of the image manifest.
    #[serde(skip)]
    pub backup: Option<backlot_standard::backup::Backup>,
    /// The demo steps for this database type. If empty, the demo omits the type.
    #[serde(default)]
    pub demo: Vec<DemoStep>,
    /// Key and value of a setting that applies without a restart, from the first such example in
    /// the image's manifest.
    #[serde(skip)]
    pub live: Option<(String, String)>,
    /// Key and value of a setting that requires a restart, from the first such example in the
    /// image's manifest.
    #[serde(skip)]
    pub restart: Option<(String, String)>,
}

/// The settings of a database that is tested under a stress workload.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StressSettings {
    /// CPU limit of a member during the stress test.
    pub cpu: Option<String>,
    /// Memory of a member in Mi, if the profile's is too small.
    pub memory: Option<String>,
    /// `spec.config`.
    pub config: BTreeMap<String, String>,
    /// Text that status must contain if the workload's data does not fit on fewer members.
    #[serde(rename = "scaleInRefusal")]
    pub scale_in_refusal: Option<String>,
}

/// Capabilities from an image manifest.
#[derive(Clone, Debug, Default)]
pub struct Capabilities {
    /// Name of the default version in the image's version table.
    pub version: String,
    /// Whether one member is the leader.
    pub has_leader: bool,
    /// The optional component whose members only vote, if there is one.
    pub dedicated_voters: Option<String>,
    /// The party that elects the leader.
    pub elections: Elections,
    /// The error texts of refused clients.
    pub refusals: Refusals,
    /// Supported import modes, the default first.
    pub import_modes: Vec<backlot_standard::import::ImportMode>,
    /// The settings that a Database needs to be the source of a live import.
    pub import_source_config: BTreeMap<String, String>,
    /// Supported upgrade paths.
    pub upgrade: Upgrade,
    /// Resources that can be increased without a restart.
    pub resize: Vec<Resource>,
    /// Supported link topologies.
    pub links: Links,
    /// Maintenance tasks.
    pub tasks: Vec<Task>,
    /// Engine-specific dashboard panels.
    pub panels: Vec<Panel>,
    /// How the engine advertises its members to clients.
    pub discovery: Option<AddressKind>,
    /// Whether certificates may come from a cert-manager issuer.
    pub takes_issuers: bool,
    /// The format of account passwords.
    pub password_format: SecretFormat,
    /// Whether the image can rotate at least one of its secrets.
    pub rotates: bool,
    /// Whether any change of the TLS enforcement level requires a restart. `None` if the image does
    /// not support TLS.
    pub tls_restarts: Option<bool>,
}

/// A test case for a DatabaseObject.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ObjectCase {
    /// The spec fields `type`, `name` and `config`.
    pub spec: serde_json::Value,
    /// Input for the engine's shell that causes drift, and a substring of the resulting condition
    /// message.
    pub by_hand: [String; 2],
    /// Input for the engine's shell that queries the object, and a substring of the output if the
    /// object exists.
    pub seen: [String; 2],
}

/// An invalid database setting, and the validation error that it must cause.
#[derive(Clone, Debug, Deserialize)]
pub struct Refused {
    /// Name of the setting.
    pub key: String,
    /// The value that must be rejected.
    pub value: String,
    /// A substring of the expected error message.
    pub message: String,
}

/// A step of the demo.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DemoStep {
    /// Scale out to [`Profile::grown`] members.
    Grow,
    /// Change the live and the restart settings.
    Configure,
    /// Cut the power of the leader's node while records are written.
    LoseLeader,
    /// Back up, drop all records, and restore to the second before. The type's client must support
    /// `drop`.
    Restore,
    /// Kill a member's pod.
    Kill,
}

/// Returns the root of the repository checkout: `BACKLOT_CHECKOUT` if set, and otherwise the
/// checkout in which this program was compiled.
pub fn checkout() -> PathBuf {
    let compiled_in = || Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    std::env::var_os("BACKLOT_CHECKOUT").map_or_else(compiled_in, PathBuf::from)
}

impl Profile {
    /// Reads the profile of a type.
    ///
    /// # Errors
    ///
    /// Fails if a required file in `images/` is missing or invalid.
    pub fn read(class: &str) -> Result<Self> {
        let read = |file: &str| {
            let path = checkout().join("images").join(class).join(file);
            std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))
        };
        let profile: Self = serde_json::from_str(&read("test/e2e.json")?)
            .with_context(|| format!("{class}: test/e2e.json"))?;
        let manifest: Manifest = serde_norway::from_str(&read("db/manifest.yaml")?)
            .with_context(|| format!("{class}: manifest"))?;
        let (live, restart) = (
            manifest.example(Apply::Live),
            manifest.example(Apply::Restart),
        );
        let mut versions = crate::versions::read(&checkout().join("images").join(class))?;
        let password_format = manifest.account_password_format();
        let has_leader = (manifest.components.iter()).any(|it| it.leader != Leadership::None);
        let data = manifest.component(manifest.bound_component());
        let dedicated_voters = data.and_then(|it| it.joins.clone());
        Ok(Self {
            class: class.to_owned(),
            live,
            restart,
            backup: manifest.backup,
            capabilities: Capabilities {
                has_leader,
                dedicated_voters,
                password_format,
                elections: manifest.elections,
                refusals: manifest.refusals,
                rotates: manifest.secrets.iter().any(|it| it.rotation.is_some()),
                version: versions.pop().map_or(manifest.version, |it| it.version),
                import_source_config: (manifest.import.iter())
                    .flat_map(|it| it.source_config.clone())
                    .collect(),
                import_modes: manifest.import.map(|it| it.modes).unwrap_or_default(),
                upgrade: manifest.upgrade,
                resize: manifest.resize,
                links: manifest.links.unwrap_or_default(),
                tasks: manifest.maintenance,
                panels: manifest.metrics.map(|it| it.panels).unwrap_or_default(),
                discovery: manifest.discovery.map(|it| it.by),
                takes_issuers: manifest.tls.as_ref().is_some_and(|it| it.shared_authority),
                tls_restarts: manifest.tls.map(|it| !it.restarts.is_empty()),
            },
            ..profile
        })
    }

    /// Returns the memory of a member in MiB.
    ///
    /// # Errors
    ///
    /// Fails if `memory` is not a whole number of `Mi` or `Gi`.
    pub fn memory_mib(&self) -> Result<u64> {
        Ok(match self.memory.strip_suffix("Gi") {
            Some(number) => number.parse::<u64>()? * 1024,
            None => self.memory.trim_end_matches("Mi").parse()?,
        })
    }

    /// Returns whether `make test` includes the type, which a file `test/quick` indicates.
    pub fn is_quick(&self) -> bool {
        checkout()
            .join("images")
            .join(&self.class)
            .join("test/quick")
            .is_file()
    }

    /// Returns the first link topology that the type supports.
    pub fn family(&self) -> Option<backlot_standard::link::Topology> {
        Some(self.capabilities.links.offered().next()?.0)
    }

    /// Whether the agents elect the leader, rather than the engine.
    pub fn has_agent_elections(&self) -> bool {
        self.capabilities.elections == Elections::Agent
    }

    /// Returns whether a DatabaseOperation can move the leadership to another member.
    pub fn can_switch_over(&self) -> bool {
        let verb = checkout().join(format!("images/{}/db/verbs/switchover", self.class));
        self.has_agent_elections() || self.capabilities.has_leader && verb.exists()
    }

    /// Returns whether clients outside the Kubernetes cluster can use the type.
    pub fn can_be_exposed(&self) -> bool {
        self.capabilities.discovery != Some(AddressKind::Name)
    }

    /// Returns whether the agents elect the leader.
    pub fn agents_elect(&self) -> bool {
        self.capabilities.elections == Elections::Agent
    }

    /// Returns whether the type supports the Mirror topology.
    pub fn mirrors(&self) -> bool {
        self.capabilities.links.mirror.is_some()
    }

    /// Returns the component that replicates to a mirror, if the engine has no built-in
    /// replication.
    pub fn worker(&self) -> Option<&str> {
        self.capabilities.links.mirror.as_ref()?.worker.as_deref()
    }

    /// The profiles of every type that has one, by name.
    ///
    /// # Errors
    ///
    /// Fails if a required file in `images/` is missing or invalid.
    pub fn all() -> Result<Vec<Self>> {
        let mut names: Vec<_> = std::fs::read_dir(checkout().join("images"))?
            .filter_map(|entry| Some(entry.ok()?.path()))
            .filter(|path| path.join("test/e2e.json").is_file())
            .filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()))
            .collect();
        names.sort();
        names.iter().map(|name| Self::read(name)).collect()
    }

    /// Reads an optional script from the type's `test` directory.
    ///
    /// `copy-zones` runs in a member and prints the replica zones of one object per line. `session`
    /// runs in the client pod, writes over one connection and prints a number for each acknowledged
    /// write. `once` attempts one write from the client pod, for types with TLS.
    pub fn script(&self, name: &str) -> Option<String> {
        let folder = checkout().join("images").join(&self.class).join("test");
        std::fs::read_to_string(folder.join(name)).ok()
    }

    /// The type's client as a shell script: `write FROM TO`, `verify FROM TO`; it reads the binding
    /// in `/bindings/db`. On a mirror it has the writer's password in `PEER_PASSWORD`.
    ///
    /// # Errors
    ///
    /// Fails if a required file in `images/` is missing or invalid.
    pub fn client(&self) -> Result<String> {
        if self.client_needs_own_image() {
            return Ok(r#"exec /db/test/workload "$@""#.to_owned());
        }
        let script = self.script("client");
        script.with_context(|| format!("images/{}/test/client cannot be read", self.class))
    }

    /// Returns whether `test/client` is the image's Python workload, which needs the image's
    /// libraries.
    pub fn client_needs_own_image(&self) -> bool {
        let script = self.script("client");
        let is_python = |line: &str| line.starts_with("#!") && line.contains("python");
        script.is_some_and(|script| script.lines().next().is_some_and(is_python))
    }
}

//! What a generic test needs to know of a type, as data beside its image:
//! `images/<type>/test/e2e.json` and `images/<type>/test/client`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use backlot_standard::accounts::Grant;
use backlot_standard::binding::Told;
use backlot_standard::changes::{Resource, Task, Upgrade};
use backlot_standard::config::Apply;
use backlot_standard::link::Links;
use backlot_standard::manifest::{Elections, Leadership, Manifest};
use backlot_standard::metrics::Panel;
use backlot_standard::refusal::Refusals;
use serde::Deserialize;

/// Facts of a type for generic tests.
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
    /// The size that backups need, where that is more.
    #[serde(default)]
    pub storage_for_backups: Option<String>,
    /// Members at first.
    pub members: u32,
    /// Members after growing.
    pub grown: u32,
    /// Members after shrinking.
    pub shrunk: u32,
    /// A setting that is refused, with a part of the message.
    pub refused: Refused,
    /// Whether a person decides about a member that is lost with its volume: others may lack what it had.
    #[serde(default)]
    pub lost_needs_a_person: bool,
    /// Whether the engine refuses writes to all copies as soon as one has no room: reads go on.
    #[serde(default)]
    pub full_stops_writes: bool,
    /// A shell command that damages a member's data so that its engine cannot start with it, where members repair that
    /// by themselves.
    #[serde(default)]
    pub damage: Option<String>,
    /// A mask that leaves the records 1 to 10 only, where the type applies masks.
    #[serde(default)]
    pub mask: Option<String>,
    /// Two versions of the engine, the older first; one of them is the image's own. Without them an upgrade is to
    /// another build of the same version.
    #[serde(default)]
    pub upgrade: Option<[String; 2]>,
    /// What `backlot connect` gives the engine's shell on standard input, and a part of the answer, once record 1 is written.
    #[serde(default)]
    pub shell: Option<[String; 2]>,
    /// Where the type has accounts: a grant with which `test/client` can write, and one with which it can only read that.
    #[serde(default)]
    pub grants: Option<[Grant; 2]>,
    /// Objects that can be declared, each of which may need those before it.
    #[serde(default)]
    pub objects: Vec<Declared>,
    /// The workloads of `test/stress.py` that the soak runs.
    #[serde(default)]
    pub stress: BTreeMap<String, StressSettings>,
    /// What the image's manifest says of changes.
    #[serde(skip)]
    pub offers: Offers,
    /// How its data is backed up, by the image's manifest.
    #[serde(skip)]
    pub backup: Option<backlot_standard::backup::Backup>,
    /// What the demo shows with this type; types that show nothing are left out of it.
    #[serde(default)]
    pub demo: Vec<DemoStep>,
    /// The setting that tests change while the engine runs: the first such example in the image's
    /// manifest.
    #[serde(skip)]
    pub live: Option<(String, String)>,
    /// The setting that tests change by restarting members: the first such example in the image's
    /// manifest.
    #[serde(skip)]
    pub restart: Option<(String, String)>,
}

/// The settings of a database that is tested under a stress workload.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StressSettings {
    /// CPU limit of a member.
    pub cpu: Option<String>,
    /// Memory of a member in Mi, if the profile's is too small.
    pub memory: Option<String>,
    /// `spec.config`.
    pub config: BTreeMap<String, String>,
    /// Text that status must contain if the workload's data does not fit on fewer members.
    #[serde(rename = "scaleInRefusal")]
    pub scale_in_refusal: Option<String>,
}

/// What a manifest says of changes.
#[derive(Clone, Debug, Default)]
pub struct Offers {
    /// The engine's version.
    pub version: String,
    /// Whether one member is the leader.
    pub has_leader: bool,
    /// Who elects the leader.
    pub elections: Elections,
    /// The error texts of refused clients.
    pub refusals: Refusals,
    /// From where it is upgraded.
    pub upgrade: Upgrade,
    /// What it takes more of while it runs.
    pub resize: Vec<Resource>,
    /// Its links.
    pub links: Links,
    /// Its maintenance.
    pub tasks: Vec<Task>,
    /// Panels of its own on a dashboard.
    pub panels: Vec<Panel>,
    /// What it tells clients of its members.
    pub discovery: Option<Told>,
    /// Whether an issuer of cert-manager may sign for it.
    pub takes_issuers: bool,
    /// Whether it can replace a secret of its own.
    pub rotates: bool,
    /// Whether it has TLS, and restarts for a stage of it.
    pub tls_restarts: Option<bool>,
}

/// An object that can be declared.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Declared {
    /// `kind`, `name` and `config` of its spec.
    pub spec: serde_json::Value,
    /// What the engine's shell is given to change it by hand, and a part of what its condition says then.
    pub by_hand: [String; 2],
    /// What the shell is given to look for it, and a part of the answer while it is there.
    pub seen: [String; 2],
}

/// A setting that is refused.
#[derive(Clone, Debug, Deserialize)]
pub struct Refused {
    /// Key.
    pub key: String,
    /// Value.
    pub value: String,
    /// Part of the message.
    pub message: String,
}

/// A step of the demo.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DemoStep {
    /// Grow to `grown`.
    Grow,
    /// Change the live and the restart settings.
    Configure,
    /// Cut the power of the leader's node while records are written.
    LoseLeader,
    /// Back up, lose all records by a mistake, and restore the second before. The type's client needs `drop`.
    Restore,
    /// Kill a member's pod.
    Kill,
}

/// Root of the checkout.
///
/// `BACKLOT_CHECKOUT` selects another one than this program was compiled in.
pub fn checkout() -> PathBuf {
    let compiled_in = || Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    std::env::var_os("BACKLOT_CHECKOUT").map_or_else(compiled_in, PathBuf::from)
}

impl Profile {
    /// The profile of a type.
    ///
    /// # Errors
    /// When the type has none, or it is not valid.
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
        let has_leader = (manifest.components.iter()).any(|it| it.leader != Leadership::None);
        Ok(Self {
            class: class.to_owned(),
            live,
            restart,
            backup: manifest.backup,
            offers: Offers {
                has_leader,
                elections: manifest.elections,
                refusals: manifest.refusals,
                rotates: manifest.secrets.iter().any(|it| it.rotation.is_some()),
                version: manifest.version,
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

    /// The types that the tests of `make test` fit in the time for: those with a file `test/quick`.
    pub fn is_quick(&self) -> bool {
        checkout()
            .join("images")
            .join(&self.class)
            .join("test/quick")
            .is_file()
    }

    /// The family of its link, if it has one.
    pub fn family(&self) -> Option<backlot_standard::link::Family> {
        Some(self.offers.links.offered().next()?.0)
    }

    /// Whether clients outside the Kubernetes cluster can use it.
    pub fn can_be_exposed(&self) -> bool {
        self.offers.discovery != Some(Told::Name)
    }

    /// Whether the agents elect its leader.
    pub fn agents_elect(&self) -> bool {
        self.offers.elections == Elections::Agent
    }

    /// Whether it can be mirrored.
    pub fn mirrors(&self) -> bool {
        self.offers.links.mirror.is_some()
    }

    /// The component that copies for a mirror, where the engine does not.
    pub fn worker(&self) -> Option<&str> {
        self.offers.links.mirror.as_ref()?.worker.as_deref()
    }

    /// The profiles of every type that has one, by name.
    pub fn all() -> Result<Vec<Self>> {
        let mut names: Vec<_> = std::fs::read_dir(checkout().join("images"))?
            .filter_map(|entry| Some(entry.ok()?.path()))
            .filter(|path| path.join("test/e2e.json").is_file())
            .filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()))
            .collect();
        names.sort();
        names.iter().map(|name| Self::read(name)).collect()
    }

    /// A script in the type's folder `test` that only some types have. `copy-zones` runs in a member and prints the
    /// zones of each object's copies, one object a line. `session` runs in an application's pod, writes over one
    /// connection, and prints a number for each write that is confirmed. `once`, of types with TLS, tries one write there.
    pub fn script(&self, name: &str) -> Option<String> {
        let folder = checkout().join("images").join(&self.class).join("test");
        std::fs::read_to_string(folder.join(name)).ok()
    }

    /// The type's client as a shell script: `write FROM TO`, `verify FROM TO`; it reads the binding in
    /// `/bindings/db`. On a mirror it has the writer's password in `PEER_PASSWORD`.
    pub fn client(&self) -> Result<String> {
        if self.client_needs_own_image() {
            return Ok(r#"exec /db/test/workload "$@""#.to_owned());
        }
        let script = self.script("client");
        script.with_context(|| format!("images/{}/test/client cannot be read", self.class))
    }

    /// Whether `test/client` is no shell script, but the image's own workload in Python, which needs its libraries.
    pub fn client_needs_own_image(&self) -> bool {
        let script = self.script("client");
        script.is_some_and(|script| script.starts_with("#!/usr/bin/python"))
    }
}

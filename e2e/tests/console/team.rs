//! A namespace with a backup store, a class with presets, and users with different permissions.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use backlot_dev_cluster::Layout;
use backlot_dev_cluster::process::capture;
use backlot_e2e::browser::{self, LocalConsole};
use backlot_e2e::cluster::{Fixture, program};
use backlot_e2e::database::Database;
use backlot_e2e::fleet::Site;
use backlot_e2e::profile::Profile;
use backlot_e2e::store;
use serde_json::{Value, json};
use tempfile::TempDir;

pub struct Team {
    pub fixture: Fixture,
    pub site: Site,
    pub class: String,
    /// The Database that the developer creates.
    pub orders: Database,
    /// Files that the journeys leave for the test.
    pub folder: TempDir,
    /// `backlot ui` for a user with the role `edit` in this namespace only.
    console: LocalConsole,
    /// The same for a user with the role `view`.
    viewer_console: LocalConsole,
}

impl Team {
    pub fn new(fixture: Fixture, profile: &Profile) -> Result<Self> {
        let kubectl = &fixture.kubectl;
        let namespace = &kubectl.namespace;
        let site = Site {
            name: "local",
            cluster: Layout::new(&fixture.cluster)?,
        };
        store::make(kubectl)?;
        let class = fixture.class_with_two_versions(profile)?;
        let resources = json!({"limits": {"memory": profile.memory}});
        let volume = profile
            .storage_for_backups
            .as_ref()
            .or(profile.storage.as_ref());
        let preset = |name, members| json!({"name": name, "members": members, "resources": resources, "storageSize": volume.map_or("512Mi", String::as_str)});
        let presets = [preset("single", 1), preset("replicated", profile.members)];
        kubectl.patch(
            "databaseclass",
            &class,
            &json!({"spec": {"presets": presets, "defaultVersion": "old"}}),
        )?;
        kubectl.run(&[
            "wait",
            "databaseclass",
            &class,
            "--for=condition=Ready",
            "--timeout=3m",
        ])?;
        let folder = TempDir::new()?;
        for role in ["edit", "view"] {
            let (cluster_role, account) = (
                format!("--clusterrole={role}"),
                format!("--serviceaccount={namespace}:{role}"),
            );
            kubectl.run(&["create", "rolebinding", role, &cluster_role, &account])?;
            let mut kubeconfig = site.kubeconfig(json!({"token": site.token(namespace, role)?}))?;
            kubeconfig["contexts"][0]["context"]["namespace"] = json!(namespace);
            std::fs::write(folder.path().join(role), kubeconfig.to_string())?;
        }
        Ok(Self {
            console: LocalConsole::start(&mut backlot(&folder, "edit")?)?,
            viewer_console: LocalConsole::start(&mut backlot(&folder, "view")?)?,
            orders: Database::new(kubectl, "orders", profile),
            fixture,
            site,
            class,
            folder,
        })
    }

    /// Runs a journey in the local console, unless `parameters` name another `console` and `token`.
    pub fn journey(&self, name: &str, parameters: Value) -> Result<()> {
        let profile = &self.orders.profile;
        let mut given = json!({
            "journey": name, "console": self.console.origin(), "token": self.console.sign_in,
            "viewerSignIn": self.viewer_console.sign_in,
            "namespace": self.fixture.kubectl.namespace, "class": self.class, "folder": self.folder.path(),
            "members": profile.members, "canSwitchOver": profile.can_switch_over(),
            "panels": profile.capabilities.panels.len(), "grant": profile.grants.as_ref().map(|it| &it[0]),
        });
        if let (Some(given), Value::Object(more)) = (given.as_object_mut(), parameters) {
            given.extend(more);
        }
        browser::run("console.js", &given)
    }

    /// Runs the CLI with space-separated arguments, as the user of the local console.
    pub fn backlot(&self, arguments: &str) -> Result<String> {
        capture(backlot(&self.folder, "edit")?.args(arguments.split(' ')))
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Checks that the Database `name` has exactly `records` records, and deletes it.
    pub fn verify_and_delete(&self, name: &str, records: u32) -> Result<()> {
        let copy = Database::new(&self.fixture.kubectl, name, &self.orders.profile);
        copy.start_client(&self.fixture.image("client")?)?;
        has_exactly(&copy, records)?;
        self.journey("delete", json!({"name": name}))?;
        copy.kubectl
            .run(&["wait", "--for=delete", "database", name, "--timeout=2m"])
            .map(drop)
    }

    pub fn clean_up(self) -> Result<()> {
        self.fixture.clean_up()?;
        store::remove(&self.fixture.kubectl)
    }
}

/// Checks that a Database has the first `records` records, and not the next one.
pub fn has_exactly(database: &Database, records: u32) -> Result<()> {
    database.verify(1, records)?;
    let next = (records + 1).to_string();
    ensure!(
        database.client(&["verify", &next, &next]).is_err(),
        "{} has a later record",
        database.name
    );
    Ok(())
}

/// Returns the CLI with the kubeconfig of the user who has `role`.
fn backlot(folder: &TempDir, role: &str) -> Result<Command> {
    let mut command = Command::new(program("backlot")?);
    command.arg("--kubeconfig").arg(folder.path().join(role));
    Ok(command)
}

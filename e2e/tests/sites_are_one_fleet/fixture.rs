//! The fleet of this test: `shop/orders` and `billing/ledger` at each of two sites.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::down;
use backlot_e2e::cluster::xtask;
use backlot_e2e::database::Database;
use backlot_e2e::fleet::{HUB, Site};
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::profile::Profile;
pub use backlot_e2e::refusal::fails_with;
use serde_json::Value;

pub struct Fleet {
    pub east: Site,
    pub west: Site,
    pub profile: Profile,
    /// The Databases of `east`, then those of `west`. Only the first has several members and a
    /// client.
    pub databases: [Database; 4],
}

impl Fleet {
    pub fn new(cluster: &str, profile: Profile) -> Result<Self> {
        let [east, west] = Site::two(cluster)?;
        west.start(std::slice::from_ref(&profile))?;
        let databases = [
            east.create("shop", "orders", &profile, profile.members)?,
            east.create("billing", "ledger", &profile, 1)?,
            west.create("shop", "orders", &profile, 1)?,
            west.create("billing", "ledger", &profile, 1)?,
        ];
        east.become_hub()?;
        west.dial_in(&east)?;
        databases
            .iter()
            .try_for_each(|it| it.wait_true("Ready").map(drop))?;
        databases[0].start_client(&xtask(&["image", "load", "client", "--cluster", cluster])?)?;
        databases[0].write(1, 20)?;
        Ok(Self {
            east,
            west,
            profile,
            databases,
        })
    }

    /// Runs kubectl at the hub with space-separated arguments. Returns all output, even if the
    /// command fails.
    pub fn kubectl(&self, arguments: &str) -> Result<String> {
        let output = self
            .east
            .kubectl(HUB)
            .command(&arguments.split(' ').collect::<Vec<_>>())
            .output()?;
        Ok(String::from_utf8([output.stderr, output.stdout].concat())?)
    }

    pub fn clean_up(self) -> Result<()> {
        down(&self.west.cluster)?;
        self.east
            .kubectl(HUB)
            .run(&["delete", "databaserollouts", "--all"])?;
        self.east.remove_hub()?;
        for namespace in ["shop", "billing"] {
            self.east.kubectl(namespace).remove_namespace()?;
        }
        // Restore the class for other tests.
        let patch = r#"[
            {"op": "remove", "path": "/spec/defaultVersion"},
            {"op": "remove", "path": "/spec/versions/1"}
        ]"#;
        self.east
            .kubectl(HUB)
            .run(&[
                "patch",
                "databaseclass",
                &self.profile.class,
                "--type=json",
                "-p",
                patch,
            ])
            .map(drop)
    }
}

#[track_caller]
pub fn assert_contains(text: &str, words: &str) {
    assert!(text.contains(words), "`{words}` is not in:\n{text}");
}

pub fn wait_for_output(words: &str, look: impl Fn() -> Result<String>) -> Result<()> {
    wait_for(words, Duration::from_mins(4), || {
        let text = look()?;
        ensure!(text.contains(words), text);
        Ok(Some(()))
    })
}

/// Checks that every member reports `value` as the applied value of the setting `key`.
pub fn check_applied(site: &Site, database: &str, key: &str, value: Option<&str>) -> Result<()> {
    let status: Value =
        serde_json::from_str(&site.backlot(&format!("status {database} -o json"))?)?;
    let members = status["members"]
        .as_object()
        .filter(|it| !it.is_empty())
        .context("no member answers")?;
    for (name, member) in members {
        let applied = &member["status"]["config"]["applied"][key];
        ensure!(
            applied.as_str() == value,
            "{name} at {} has {key}={applied}",
            site.name
        );
    }
    Ok(())
}

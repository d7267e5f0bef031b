//! Simulates sites with Databases, operators that apply specs immediately, and a hub with one
//! DatabaseRollout.

use std::collections::BTreeMap;
use std::sync::Arc;

use backlot_api::fleet::Address;
use backlot_api::rollout::{DatabaseRolloutStatus, Phase, Target};
use backlot_api::{Database, DatabaseRollout};
use backlot_core::fleet::rollout::{
    DryRun, Edit, Fleet, RolloutCommand, Values, is_finished, step,
};
use backlot_core::fleet::summary;
use jiff::SignedDuration;
use serde_json::{Value, from_value, json};

pub struct World {
    pub databases: BTreeMap<Address, Database>,
    pub fleet: Fleet,
    pub rollout: DatabaseRollout,
    /// Databases whose dry runs are refused.
    pub refusing: Vec<Address>,
}

pub fn merge<T: serde::Serialize + serde::de::DeserializeOwned>(object: &mut T, patch: &Value) {
    let mut value = json!(object);
    json_patch::merge(&mut value, patch);
    *object = from_value(value).unwrap();
}

/// Returns a status patch in which only the given conditions are true.
pub fn conditions(kinds: &[&str]) -> Value {
    let condition = |kind| json!({"type": kind, "status": "True", "reason": "So", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
    json!({"status": {"conditions": kinds.iter().map(condition).collect::<Value>(), "summary": kinds.join(" and ")}})
}

pub fn database(number: usize) -> Database {
    let member = json!({"name": "m", "ordinal": 0, "state": "Joined", "zone": format!("zone-{}", number / 2 % 2)});
    let mut database = from_value(json!({
        "metadata": {"name": at(number).name, "namespace": at(number).namespace, "uid": format!("{number:04}"), "generation": 1},
        "spec": {"className": "acme", "config": if number.is_multiple_of(2) { json!({"cache": 1}) } else { json!({}) }},
        "status": {"observedGeneration": 1, "version": "1.9", "classVersion": "old", "groups": [{"bootstrapped": true, "members": [member]}]},
    })).unwrap();
    merge(&mut database, &conditions(&["Ready", "Available"]));
    database
}

pub fn at(number: usize) -> Address {
    Address {
        site: ["east", "west"][number % 2].into(),
        namespace: format!("team-{}", number % 3),
        name: format!("db-{number}"),
    }
}

impl World {
    pub fn new(count: usize, spec: &Value) -> Self {
        let defaults = json!({"selector": {"className": "acme"}, "change": {"version": "new", "config": {"cache": "2"}}, "soak": "1m"});
        let mut rollout = DatabaseRollout::new("patch", from_value(defaults).unwrap());
        merge(&mut rollout.spec, spec);
        let now = "2026-01-05T00:00:00Z".parse().unwrap();
        let sites = ["east", "west"].map(|it| (it.to_owned(), Some(now))).into();
        let databases = (0..count).map(|it| (at(it), database(it))).collect();
        Self {
            databases,
            fleet: Fleet {
                now,
                sites,
                ..Fleet::default()
            },
            rollout,
            refusing: vec![],
        }
    }

    pub fn connect(&mut self, site: &str, is_connected: bool) {
        self.fleet
            .sites
            .insert(site.to_owned(), is_connected.then_some(self.fleet.now));
    }

    /// Updates the hub's view with the Databases of all connected sites.
    pub fn sync_view(&mut self) {
        let Fleet {
            sites, databases, ..
        } = &mut self.fleet;
        databases.retain(|at, _| sites[&at.site].is_none());
        let reachable = self
            .databases
            .iter()
            .filter(|(at, _)| sites[&at.site].is_some());
        databases
            .extend(reachable.map(|(at, it)| (at.clone(), Arc::new(summary::of(&at.site, it)))));
    }

    /// Advances the clock by 30 seconds, plans a step and stores its status. Returns the planned
    /// edits.
    pub fn decide(&mut self) -> Vec<Edit> {
        self.fleet.now += SignedDuration::from_secs(30);
        self.fleet.dry_runs.clear();
        while !is_finished(&self.rollout) {
            let step = step(&self.rollout, &self.fleet);
            if step.required_dry_runs.is_empty() {
                self.rollout.status = from_value(json!(step.status)).unwrap();
                return step.edits;
            }
            for target in step.required_dry_runs {
                self.fleet
                    .dry_runs
                    .insert(target.address.clone(), self.dry_run(target));
            }
        }
        vec![]
    }

    fn dry_run(&self, mut target: Target) -> DryRun {
        if self.refusing.contains(&target.address) {
            return DryRun::Refused("no way".into());
        }
        let database = &self.databases[&target.address];
        let spec = &self.rollout.spec;
        target.version.clone_from(&spec.change.version);
        let before = Values::desired(spec, &target).current_in(database);
        DryRun::Accepted {
            generation: database.metadata.generation.unwrap(),
            before,
            version: target.version,
        }
    }

    pub fn deliver(&mut self, edit: &Edit) {
        if let Some(patch) = edit.patch(&self.databases[&edit.target.address]) {
            self.patch(&edit.target.address, &patch);
        }
    }

    pub fn patch(&mut self, at: &Address, patch: &Value) {
        let database = self.databases.get_mut(at).unwrap();
        let before = database.spec.clone();
        merge(database, patch);
        *database.metadata.generation.as_mut().unwrap() += i64::from(before != database.spec);
    }

    pub fn operate(&mut self, at: &Address) {
        self.patch(
            at,
            &json!({"status": {"observedGeneration": self.databases[at].metadata.generation}}),
        );
    }

    /// Runs the given number of 30-second steps without faults. Returns the rollout's summary.
    pub fn run(&mut self, steps: usize) -> String {
        for _ in 0..steps {
            self.sync_view();
            self.decide().iter().for_each(|it| self.deliver(it));
            self.databases
                .clone()
                .keys()
                .for_each(|it| self.operate(it));
        }
        self.status().summary
    }

    pub fn order(&mut self, order: &RolloutCommand) {
        assert_eq!(order.validation_error(&self.rollout), None);
        let patch = order.patch(&self.rollout);
        merge(&mut self.rollout, &patch);
    }

    pub fn status(&self) -> DatabaseRolloutStatus {
        self.rollout.status.clone().unwrap_or_default()
    }

    pub fn phase(&self, number: usize) -> Phase {
        self.status()
            .targets
            .iter()
            .find(|it| it.address == at(number))
            .unwrap()
            .phase
    }

    /// Returns the number of Databases whose `spec.version` is `new`.
    pub fn changed(&self) -> usize {
        self.databases
            .values()
            .filter(|it| it.spec.version.as_deref() == Some("new"))
            .count()
    }
}

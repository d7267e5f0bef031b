//! User-level helpers that read the status, approve plans and run operations.

use backlot_api::DatabaseOperation;
use backlot_api::database::MemberRecord;
use backlot_core::lifecycle::preview::Preview;
use backlot_core::lifecycle::validate;
use backlot_core::operation::{self, Facts, Step};
use kube::ResourceExt;
use serde_json::{Value, json};

use super::{NAME, World, from};

impl World {
    /// Runs the simulation until `predicate` is true.
    pub fn until(&mut self, what: &str, predicate: impl Fn(&Self) -> bool) {
        for _ in 0..200 {
            if predicate(self) {
                return;
            }
            self.step();
        }
        panic!(
            "timed out waiting for: {what}\n{}",
            serde_json::to_string_pretty(&self.database.status).unwrap()
        );
    }

    /// What `backlot plan` would show.
    pub fn preview(&self) -> Preview {
        validate::preview(&self.snapshot()).unwrap()
    }

    /// Approves the pending spec change that `hash` identifies, as a user would.
    pub fn approve(&mut self, hash: &str) {
        let annotations = self.database.annotations_mut();
        annotations.insert(backlot_api::labels::APPROVED.into(), hash.into());
        self.touch_database();
    }

    /// Approves the pending plan.
    pub fn approve_pending(&mut self) {
        let held = self.database.status.as_ref().unwrap().pending_plan.clone();
        self.approve(&held.unwrap().hash);
    }

    /// Builds a `DatabaseOperation` created at the current time.
    pub fn new_operation(&mut self, mut spec: Value) -> DatabaseOperation {
        let name = format!("act-{:04}", self.next());
        spec["databaseName"] = json!(NAME);
        from(
            json!({"metadata": {"name": name, "uid": name, "creationTimestamp": self.now}, "spec": spec}),
        )
    }

    /// Reconciles a `DatabaseOperation` once. Returns the step and the operation's last condition.
    pub fn reconcile_operation(
        &mut self,
        operation: &mut DatabaseOperation,
        others: &[&DatabaseOperation],
    ) -> (Step, String) {
        let snapshot = self.snapshot();
        let desired = validate::routed(&snapshot);
        let database = Some((&snapshot, desired.as_ref()));
        let step = operation::step(
            Facts {
                database,
                others,
                last_error: None,
                now: snapshot.now,
            },
            operation,
        );
        operation.status = Some(step.status.clone());
        if step.database_status.is_some() {
            self.database.status.clone_from(&step.database_status);
            self.touch_database();
        }
        let last = step.status.conditions.last().unwrap();
        let reported = format!("{} {}: {}", last.status, last.reason, last.message);
        (step, reported)
    }

    /// Runs the simulation until a `DatabaseOperation` has finished, and returns its last
    /// condition.
    pub fn run_to_completion(&mut self, operation: &mut DatabaseOperation) -> String {
        for _ in 0..200 {
            let (_, reported) = self.reconcile_operation(operation, &[]);
            if operation.is_over() {
                return reported;
            }
            self.step();
        }
        panic!(
            "not over: {:?}\n{}",
            operation.status,
            self.condition("Progressing")
        );
    }

    /// Names of all members.
    pub fn names(&self) -> Vec<String> {
        self.members()
            .into_iter()
            .map(|member| member.name)
            .collect()
    }

    /// Returns the Database's condition of type `kind`, formatted as `status reason: message`.
    pub fn condition(&self, kind: &str) -> String {
        let status = self.database.status.as_ref().unwrap();
        let condition = status
            .conditions
            .iter()
            .find(|condition| condition.type_ == kind)
            .unwrap();
        format!(
            "{} {}: {}",
            condition.status, condition.reason, condition.message
        )
    }

    /// Whether the Database has Backlot's finalizer.
    pub fn has_finalizer(&self) -> bool {
        self.database
            .finalizers()
            .iter()
            .any(|known| known == backlot_api::labels::FINALIZER)
    }

    /// Returns all members that the Database's status lists.
    pub fn members(&self) -> Vec<MemberRecord> {
        let groups = self
            .database
            .status
            .iter()
            .flat_map(|status| &status.groups);
        groups.flat_map(|group| group.members.clone()).collect()
    }

    /// Returns the ordinal and state of each member in the Database's status, such as
    /// `0:joined 1:new`.
    pub fn records(&self) -> String {
        let members = self.members();
        let states = members.iter().map(|member| {
            let state = serde_json::to_value(member.state).unwrap();
            format!("{}:{}", member.ordinal, state.as_str().unwrap())
        });
        states.collect::<Vec<_>>().join(" ")
    }
}

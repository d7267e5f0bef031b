//! Blue/green upgrades (ADR 66). A [staging Database](crate::records::staging) with the new version
//! imports the data. After its cutover, its members replace the old ones as in an in-place restore.
//!
//! Invariant: the switch uses only a copy that was finalized while the old members have admitted no
//! clients, without interruption. Until the switch, admitting them again loses nothing.

use backlot_api::database::PendingPlan;
use backlot_api::import::{CutoverRequest, ImportPhase, ImportStatus};
use backlot_api::protection::InPlace;
use backlot_api::upgrade::BlueGreen;
use backlot_api::upgrade::BlueGreenPhase::{Comparing, Copying, Fencing, Finalizing};
use backlot_api::{DatabaseSpec, Reason};
use jiff::SignedDuration;
use kube::ResourceExt as _;
use serde_json::json;

use crate::backup::cutover;
use crate::lifecycle::validate;
use crate::model::conditions::Conditions as _;
use crate::model::reason::{Activity, stuck, truncate, working};
use crate::model::snapshot::{Counterpart, ImageFacts, Snapshot};
use crate::model::{gates, pods};
use crate::planning::build::password_key;
use crate::planning::cluster::Group;
use crate::planning::desired::Desired;
use crate::planning::plan::{BlueGreenUpdate, Event, Plan};
use crate::records::staging;

/// How often each of the two Databases reads the other's state during a cutover.
pub(super) const POLL_INTERVAL: SignedDuration = SignedDuration::from_millis(250);
/// How often the staging Database is read before the cutover.
const COPY_POLL_INTERVAL: SignedDuration = SignedDuration::from_secs(5);
/// How long clients may be disconnected before the cutover is given up.
const FENCE_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);
/// How long the deletion of a Database waits for the cleanup of its staging Database.
const CLEANUP_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);

/// Delays the deletion of a Database until its staging Database has removed the import's objects,
/// which would otherwise remain in the retained data.
pub(crate) fn pending_cleanup(snapshot: &Snapshot) -> Option<Activity> {
    let deleted_at = snapshot.database.metadata.deletion_timestamp.as_ref()?.0;
    let import = staging::of(snapshot)?
        .database
        .status
        .as_ref()?
        .import
        .as_ref()?;
    let message = "waiting for the staging Database to clean up after the upgrade";
    (import.manual_cleanup.is_some() && snapshot.now.duration_since(deleted_at) < CLEANUP_TIMEOUT)
        .then(|| working(Reason::Deleting, message))
}

/// For the staging Database of an upgrade, returns the cutover that its target requests.
pub(super) fn cutover_request(snapshot: &Snapshot) -> Option<CutoverRequest> {
    let state = staging::blue_green(&staging::upgrade_target(snapshot)?.database)?;
    let is_own = staging::operation(&snapshot.database) == Some(&state.id);
    (is_own && state.phase != Copying).then(|| CutoverRequest {
        operation_uid: state.cutover_id(),
        writes_stopped: state.phase == Finalizing,
        abort_message: None,
    })
}

/// Plans the next step of the blue/green upgrade that the Database's spec requests, if any.
pub(crate) fn advance(
    snapshot: &Snapshot,
    desired: &Desired,
    groups: &[Group<'_>],
    plan: &mut Plan,
) {
    let database = &snapshot.database;
    let stored = staging::blue_green(database);
    let target = validate::blue_green_target(snapshot);
    let accepted = database.accepted_spec();
    let Some((target, spec)) =
        target.zip(accepted.filter(|it| it.version == database.spec.version))
    else {
        if target.is_some() {
            plan.requeue_at(snapshot.now + POLL_INTERVAL * 4);
            plan.activities
                .push(working(Reason::Upgrading, "starting a blue/green upgrade"));
        }
        // A new inspection of the image must not discard the copy.
        let is_unknown = matches!(snapshot.image, ImageFacts::Refused { .. });
        let is_kept = |it: &&BlueGreen| is_unknown && it.phase == Copying;
        plan.blue_green = stored
            .filter(|it| !is_kept(it))
            .map(|_| BlueGreenUpdate::Cancel);
        return;
    };
    let digest = spec_digest(spec);
    let state = stored.filter(|it| it.spec_digest == digest).cloned();
    let mut upgrade = Upgrade {
        snapshot,
        desired,
        groups,
        to: &target.manifest.version,
        state: state.unwrap_or_else(|| new_copy(snapshot, digest)),
        plan,
    };
    let activity = upgrade.step();
    let state = Box::new(upgrade.state);
    let is_idle = state.phase == Copying && stored == Some(&state);
    plan.requeue_at(
        snapshot.now
            + if is_idle {
                COPY_POLL_INTERVAL
            } else {
                POLL_INTERVAL
            },
    );
    plan.activities.push(activity);
    plan.blue_green
        .get_or_insert(BlueGreenUpdate::Continue(state));
}

/// Covers the fields that can decide whether the staging Database works.
fn spec_digest(spec: &DatabaseSpec) -> String {
    gates::hash(&json!([
        spec.version,
        spec.members,
        spec.durability,
        spec.tls,
        spec.config,
        spec.files,
        spec.resources,
        spec.storage,
        spec.placement,
        spec.components
    ]))
}

fn new_copy(snapshot: &Snapshot, spec_digest: String) -> BlueGreen {
    BlueGreen {
        id: gates::hash(&json!([snapshot.database.uid(), snapshot.now])),
        spec_digest,
        phase: Copying,
        attempt: 0,
        fence_time: None,
        allowed_clients: None,
        failure: None,
    }
}

struct Upgrade<'a> {
    snapshot: &'a Snapshot,
    desired: &'a Desired,
    groups: &'a [Group<'a>],
    to: &'a str,
    /// The state to store.
    state: BlueGreen,
    plan: &'a mut Plan,
}

impl Upgrade<'_> {
    fn step(&mut self) -> Activity {
        let staged = staging::of(self.snapshot).filter(|it| {
            staging::operation(&it.database) == Some(&self.state.id)
                && it.database.metadata.deletion_timestamp.is_none()
        });
        let import = staged.and_then(|it| it.database.status.as_ref()?.import.as_deref());
        match (staged.zip(import), self.state.phase) {
            (None, Copying) => self.progress(),
            (None, _) => self.abort("the staging Database was deleted"),
            (Some((staged, import)), Copying) => self.await_approval(staged, import),
            (Some((staged, import)), _) => self.cut_over(staged, import),
        }
    }

    /// Reports the state of the staging Database.
    fn progress(&self) -> Activity {
        let Some(Counterpart { database, .. }) = staging::of(self.snapshot) else {
            return working(Reason::Upgrading, "creating the staging Database");
        };
        let summary = database
            .status
            .as_ref()
            .and_then(|it| it.summary.as_deref());
        let message = format!(
            "staging Database {}: {}",
            database.name_any(),
            summary.unwrap_or("starting")
        );
        let degraded = database.true_condition("Degraded");
        if database.is_spec_refused()
            || degraded.is_some_and(|it| it.reason != Reason::MembersNotReady)
        {
            stuck(Reason::UpgradeBlocked, message)
        } else {
            working(Reason::Upgrading, message)
        }
    }

    fn has_same_passwords(&self, staged: &Counterpart) -> bool {
        let secrets = self.desired.manifest.secrets.iter();
        staging::has_same_passwords(
            self.snapshot,
            staged,
            secrets.map(|it| password_key(&it.name)),
        )
    }

    /// Whether all old and new members are ready, and none is being changed.
    fn is_stable(&self, staged: &Counterpart) -> bool {
        let is_stable = |group: &Group<'_>| {
            !group.is_changing()
                && (group.record.members.iter()).all(|it| group.is_healthy(&it.name))
        };
        self.groups.iter().all(is_stable) && staged.pods.iter().all(|pod| pods::is_ready(pod))
    }

    fn await_approval(&mut self, staged: &Counterpart, import: &ImportStatus) -> Activity {
        // An opened copy no longer follows the old members.
        if import.phase.is_open() || staged.secret.is_some() && !self.has_same_passwords(staged) {
            let copy = new_copy(self.snapshot, self.state.spec_digest.clone());
            self.state = BlueGreen {
                failure: self.state.failure.take(),
                ..copy
            };
            return self.progress();
        }
        if import.phase != ImportPhase::AwaitingCutover || !import.blockers.is_empty() {
            return self.progress();
        }
        let from = &self.desired.manifest.version;
        let pending = PendingPlan {
            hash: gates::hash(&json!([self.state.cutover_id(), import.id])),
            changes: vec![format!(
                "switch clients from {from} to the copy that runs {}",
                self.to
            )],
            point_of_no_return: Some(
                "when the new members start: the old volumes are kept, but get no later writes"
                    .to_owned(),
            ),
            blockers: vec![],
            warnings: import.warnings.clone(),
        };
        let (policy, failure) = (&self.desired.policy, self.state.failure.as_ref());
        if let Some(obstacle) = gates::downtime_blocker(self.snapshot, policy, &pending, failure) {
            self.plan.pending_plan = Some(pending);
            return obstacle;
        }
        (self.state.phase, self.state.failure) = (Comparing, None);
        self.progress()
    }

    /// For each old member that reports its settings, whether it admits only the new members.
    fn fences(&self) -> Vec<Option<bool>> {
        let import = self.desired.manifest.import.as_ref();
        let key = import.and_then(|it| it.fence_setting.as_ref());
        let groups = self.groups.iter().filter(|it| !it.record.proxy);
        let fences = groups.flat_map(|group| {
            group.record.members.iter().map(move |member| {
                let status = group
                    .status(&member.name)
                    .filter(|_| group.is_running(&member.name))?;
                Some(status.config.applied.get(key?) == Some(self.state.allowed_clients.as_ref()?))
            })
        });
        fences.collect()
    }

    fn cut_over(&mut self, staged: &Counterpart, import: &ImportStatus) -> Activity {
        let now = self.snapshot.now;
        let own =
            (import.cutover.as_ref()).filter(|it| it.operation_uid == self.state.cutover_id());
        if let Some(why) = own.and_then(|it| it.failure.as_ref()) {
            return self.abort(why);
        }
        if import.phase.is_open() && own.is_none() {
            return self.abort("the staging Database was opened by another cutover");
        }
        if (self.state.fence_time.as_ref())
            .is_some_and(|it| now.duration_since(it.0) > FENCE_TIMEOUT)
        {
            return self.abort(&format!(
                "the cutover did not finish within {FENCE_TIMEOUT:#}"
            ));
        }
        match self.state.phase {
            Comparing if own.is_some() && import.phase == ImportPhase::AwaitingWriteStop => {
                return self.fence(staged);
            }
            Fencing if self.fences().iter().all(|it| *it == Some(true)) => {
                self.state.phase = Finalizing;
            }
            Finalizing if self.fences().contains(&Some(false)) => {
                return self.abort("an old member is no longer fenced");
            }
            Finalizing
                if cutover::can_switch_to(staged)
                    && self.has_same_passwords(staged)
                    && cutover::unstoppable_pod(self.snapshot, &self.desired.cluster_uid)
                        .is_none() =>
            {
                self.switch_to(staged);
            }
            _ => {}
        }
        match self.state.phase {
            Copying | Comparing => working(Reason::Upgrading, "comparing the old and new data"),
            Fencing => working(Reason::Upgrading, "disconnecting clients for the cutover"),
            Finalizing => working(Reason::Upgrading, "copying the last changes"),
        }
    }

    fn fence(&mut self, staged: &Counterpart) -> Activity {
        if gates::closed_until(&self.desired.policy, self.snapshot.now).is_some() {
            return self.abort("the maintenance window closed during the comparison");
        }
        let addresses: Vec<_> = staged
            .pods
            .iter()
            .flat_map(|pod| pods::addresses(pod))
            .collect();
        if self.is_stable(staged) && !addresses.is_empty() {
            self.state.allowed_clients = Some(addresses.join(","));
            (self.state.phase, self.state.fence_time) = (Fencing, Some(self.snapshot.now.into()));
        }
        working(
            Reason::Upgrading,
            "the cutover starts when all old and new members are ready",
        )
    }

    fn switch_to(&mut self, staged: &Counterpart) {
        let replaces = self.desired.cluster_uid.clone();
        let summary = format!(
            "switching from {} to {}. The old volume claims and Secret are kept with the label {}={replaces}",
            self.desired.manifest.version,
            self.to,
            backlot_api::labels::CLUSTER_UID
        );
        self.plan.events.push(Event {
            reason: Reason::PointOfNoReturnPassed,
            message: summary.clone(),
        });
        self.plan.blue_green = Some(BlueGreenUpdate::Switch(Box::new(InPlace {
            operation: self.state.id.clone(),
            cluster_uid: staged.database.uid().unwrap_or_default(),
            replaces,
            upgrade: true,
            summary,
            start_time: Some(self.snapshot.now.into()),
        })));
    }

    fn abort(&mut self, why: &str) -> Activity {
        let state = &mut self.state;
        (state.phase, state.failure) = (Copying, Some(truncate(why)));
        (state.allowed_clients, state.fence_time) = (None, None);
        state.attempt += 1;
        let message = format!("the old members keep serving clients: {why}");
        self.plan.events.push(Event {
            reason: Reason::UpgradeRolledBack,
            message: message.clone(),
        });
        stuck(Reason::UpgradeRolledBack, message)
    }
}

//! Determines the status, reason and message of each condition of a Database.

use backlot_api::Reason;
use backlot_api::database::{ChangeKind, GroupStatus, MemberRecord};
use backlot_api::upgrade::Conversion;
use backlot_standard::link::LinkRole;
use backlot_standard::request::MemberState;
use backlot_standard::result::ClusterHealth;
use jiff::SignedDuration;
use kube::ResourceExt as _;

use super::members::agent;
use crate::lifecycle::validate::Refusal;
use crate::model::conditions::Conditions;
use crate::model::snapshot::{Observed, Snapshot};
use crate::planning::build::has_leader;
use crate::planning::cluster;
use crate::planning::desired::Desired;
use crate::planning::plan::{Activity, Plan};
use crate::records::link_record::LinkRecord;

/// A condition without its transition time and observed generation.
pub(crate) struct Verdict {
    pub(super) kind: &'static str,
    pub(super) is_true: bool,
    pub(super) reason: Reason,
    pub(super) message: String,
}

pub(crate) fn verdict(
    kind: &'static str,
    is_true: bool,
    reason: Reason,
    message: impl Into<String>,
) -> Verdict {
    Verdict {
        kind,
        is_true,
        reason,
        message: message.into(),
    }
}

/// Describes an unhealthy cluster state that the engine reports. A degraded state is expected, and
/// ignored, while members are being changed.
pub(super) fn engine(
    snapshot: &Snapshot,
    members: &[&MemberRecord],
    is_changing: bool,
) -> Option<String> {
    members.iter().find_map(|member| {
        let health = cluster::member_status(snapshot, member)?.health.as_ref()?;
        let is_bad = match health.cluster {
            ClusterHealth::Ok | ClusterHealth::Unknown => false,
            ClusterHealth::Degraded => !is_changing,
            ClusterHealth::PartlyLost | ClusterHealth::NoQuorum => true,
        };
        is_bad.then(|| {
            format!(
                "{} reports: {}",
                member.name,
                cluster::describe_health(health)
            )
        })
    })
}

/// Reasons of `Available=False` that indicate an unplanned outage.
const OUTAGES: [Reason; 5] = [
    Reason::LeaderNotRouted,
    Reason::NoServingMember,
    Reason::NoQuorum,
    Reason::NoWritableLeader,
    Reason::WritesBlocked,
];
/// How long an outage may last before the Database is reported as degraded. A planned switchover is
/// shorter than this period.
const OUTAGE_GRACE: SignedDuration = SignedDuration::from_secs(10);
const NO_WRITABLE_MEMBER: &str = "no member reports that it accepts writes";

/// Returns a message if too few voting members are reachable to elect a leader.
fn lost_majority(snapshot: &Snapshot, plan: &Plan) -> Option<String> {
    let members = plan.groups.iter().flat_map(|group| &group.members);
    let known = members.filter_map(|member| agent(snapshot, &member.name)?.election.as_ref());
    let voters = &known.max_by_key(|election| election.term)?.voters;
    let is_reached = |voter: &&String| agent(snapshot, voter).is_some();
    let (reached, needed) = (
        voters.iter().filter(is_reached).count(),
        voters.len() / 2 + 1,
    );
    (reached < needed).then(|| {
        let all = voters.len();
        format!(
            "{reached} of {all} voting members are reachable; {needed} are needed to accept \
             writes"
        )
    })
}

/// The `Available` condition of a Database whose replication link forbids writes: true if clients
/// can read.
fn readable(snapshot: &Snapshot, link: &LinkRecord) -> Verdict {
    let (name, peer) = (&link.spec.link_name, &link.spec.peer);
    let mut members = snapshot.agents.values().filter_map(Observed::known);
    if link.role() != LinkRole::Mirror {
        let message = format!(
            "replication link {name} does not allow client writes; see kubectl get \
             localdatabaselink -n {}",
            snapshot.database.namespace().unwrap_or_default()
        );
        let reason = if link.role() == LinkRole::Seeding {
            Reason::Seeding
        } else {
            Reason::Fenced
        };
        verdict("Available", false, reason, message)
    } else if members.any(|it| cluster::is_ready(it) && !cluster::is_proxy(snapshot, &it.member)) {
        verdict(
            "Available",
            true,
            Reason::Mirror,
            format!("the Database is a read-only mirror of {peer}"),
        )
    } else {
        verdict(
            "Available",
            false,
            Reason::NoServingMember,
            "no member of this read-only mirror Database is ready to serve clients",
        )
    }
}

/// The `Available` condition: whether clients can write, according to current member reports.
pub(super) fn available(
    snapshot: &Snapshot,
    desired: &Desired,
    plan: &Plan,
    leader: Option<&str>,
) -> Verdict {
    if let Some(link) = LinkRecord::from_snapshot(snapshot).filter(|it| !it.role().accepts_writes())
    {
        return readable(snapshot, &link);
    }
    let unavailable = |reason, message: String| verdict("Available", false, reason, message);
    let status = |member: &str| agent(snapshot, member);
    let applied = leader.and_then(|leader| status(leader)?.config.durability);
    let level = applied.or(desired.durability);
    let mut level = level.map_or_else(String::new, |level| format!("; durability {level:?}"));
    let mut activities = plan.activities.iter();
    if let Some(missing_votes) = activities.find(|it| it.reason == Reason::VotesMissing) {
        level = format!(
            "{level}; there are fewer voters than desired: {}",
            missing_votes.message
        );
    }
    let health = |member: &str| agent(snapshot, member).and_then(|status| status.health.as_ref());
    if has_leader(desired) {
        let Some(leader) = leader else {
            return match lost_majority(snapshot, plan) {
                Some(message) => unavailable(Reason::NoQuorum, message),
                None => unavailable(Reason::NoWritableLeader, NO_WRITABLE_MEMBER.to_owned()),
            };
        };
        // A writable leader may still block writes while it waits for missing followers.
        return match health(leader) {
            Some(health) if health.cluster == ClusterHealth::NoQuorum => {
                let why = cluster::describe_health(health);
                unavailable(Reason::NoQuorum, format!("leader {leader} reports: {why}"))
            }
            Some(health) if health.ready => {
                let message = format!("{leader} accepts writes{level}");
                verdict("Available", true, Reason::LeaderWritable, message)
            }
            health => {
                let why = health.map(cluster::reasons).filter(|why| !why.is_empty());
                let why = why.map_or_else(String::new, |why| format!(": {why}"));
                let message = format!("leader {leader} is not ready{why}");
                unavailable(Reason::NoWritableLeader, message)
            }
        };
    }
    let serves = |member: &MemberRecord| {
        let is_served = health(&member.name).is_some_and(|health| {
            let lost = matches!(
                health.cluster,
                ClusterHealth::NoQuorum | ClusterHealth::PartlyLost
            );
            health.ready && !lost
        });
        let role = agent(snapshot, &member.name).and_then(|status| status.role.as_ref());
        is_served && role.is_none_or(|role| role.writable)
    };
    let bound = desired.manifest.bound_component();
    let bound = plan.groups.iter().filter(|group| group.component == bound);
    let mut members = bound.flat_map(|group| &group.members);
    if members.any(|member| member.state == MemberState::Joined && serves(member)) {
        let message = format!("members are serving clients{level}");
        verdict("Available", true, Reason::MembersServing, message)
    } else {
        unavailable(Reason::NoServingMember, NO_WRITABLE_MEMBER.to_owned())
    }
}

/// Returns `Available=False` if the engine rejects writes because it reached a resource limit. Does
/// not apply to a read-only mirror.
pub(super) fn writes_blocked(snapshot: &Snapshot, members: &[&MemberRecord]) -> Option<Verdict> {
    if LinkRecord::from_snapshot(snapshot).is_some_and(|it| !it.role().accepts_writes()) {
        return None;
    }
    members.iter().find_map(|member| {
        let health = cluster::member_status(snapshot, member)?.health.as_ref()?;
        let mut reasons = health.reasons.iter();
        reasons.find(|it| **it == Reason::WritesBlocked)?;
        let message = format!(
            "{} rejects writes: {}",
            member.name,
            cluster::reasons(health)
        );
        Some(verdict("Available", false, Reason::WritesBlocked, message))
    })
}

/// The current problem, pause and work in progress from which a Database's conditions are computed.
#[derive(Clone, Copy)]
pub(super) struct Activities<'a> {
    /// A problem that may require manual intervention.
    pub(super) obstacle: Option<&'a Activity>,
    /// An intentional wait, such as for `spec.paused` or for a user's approval.
    pub(super) pause: Option<&'a Activity>,
    /// Work that progresses without intervention.
    pub(super) work: Option<&'a Activity>,
}

impl Activities<'_> {
    /// Returns the most important reason and message for the current state. Unhealthy members take
    /// precedence over work in progress, and a pause is reported only if nothing else is.
    fn primary_cause<'a>(
        &'a self,
        unhealthy: &'a [String],
        available: &'a Verdict,
    ) -> Option<(Reason, &'a str)> {
        let explain = |activity: &'a Activity| (activity.reason, activity.message.as_str());
        let unhealthy = || Some((Reason::MembersNotReady, unhealthy.first()?.as_str()));
        let outage = (!available.is_true).then_some((available.reason, &*available.message));
        // Some engines reject all clients while a link fences them, and so appear unhealthy.
        let fence = outage.filter(|(reason, _)| *reason == Reason::Fenced);
        let problem = self.obstacle.map(explain).or(fence).or_else(unhealthy);
        problem
            .or(self.work.map(explain))
            .or(outage)
            .or(self.pause.map(explain))
    }
}

/// Computes a Database's `Ready` condition. If the Database is running normally (`is_running`), the
/// condition is false only when the engine rejects writes, with the reason `WritesBlocked`.
pub(super) fn ready(
    is_running: bool,
    counts: &str,
    unhealthy: &[String],
    current_activities: Activities<'_>,
    available: &Verdict,
) -> Verdict {
    if is_running && available.is_true {
        return verdict("Ready", true, Reason::Ready, counts);
    }
    if is_running {
        let message = format!("{counts}; {}", available.message);
        return verdict("Ready", false, Reason::WritesBlocked, message);
    }
    match current_activities.primary_cause(unhealthy, available) {
        Some((reason, why)) => verdict("Ready", false, reason, format!("{counts}; {why}")),
        None => verdict("Ready", false, Reason::MembersNotReady, counts),
    }
}

pub(super) fn progressing(current_activities: Activities<'_>) -> Verdict {
    let Activities {
        obstacle,
        pause,
        work,
    } = current_activities;
    match (work, obstacle.or(pause)) {
        (Some(work), _) => verdict("Progressing", true, work.reason, &work.message),
        (None, Some(other)) => verdict("Progressing", false, other.reason, &other.message),
        (None, None) => verdict(
            "Progressing",
            false,
            Reason::Settled,
            "no changes are pending",
        ),
    }
}

/// Returns the `Degraded` condition for a Database that is unexpectedly unavailable. Returns `None`
/// while the Database is being created, or if a restore or a replication link intentionally blocks
/// client access.
pub(super) fn outage(snapshot: &Snapshot, plan: &Plan, available: &Verdict) -> Option<Verdict> {
    let Verdict {
        reason, message, ..
    } = available;
    let should_serve = |group: &GroupStatus| {
        group.proxy
            || is_established(group) && !group.conversion().is_some_and(Conversion::is_offline)
    };
    if !OUTAGES.contains(reason) || !plan.groups.iter().all(should_serve) {
        return None;
    }
    let previous = snapshot.database.find_condition("Available");
    let has_lasted = previous.is_some_and(|it| {
        it.status == "False"
            && snapshot.now.duration_since(it.last_transition_time.0) >= OUTAGE_GRACE
    });
    Some(verdict("Degraded", has_lasted, *reason, message))
}

/// Whether any member of the group has finished joining.
fn is_established(group: &GroupStatus) -> bool {
    let has_joined = |member: &MemberRecord| {
        let mut changes = group.changes.iter();
        member.state == MemberState::Joined
            && !changes.any(|it| it.kind == ChangeKind::Join && it.member == member.name)
    };
    group.bootstrapped && group.members.iter().any(has_joined)
}

pub(super) fn degraded(
    is_complete: bool,
    unhealthy: &[String],
    obstacle: Option<&Activity>,
    engine: Option<String>,
    outage: Option<Verdict>,
) -> Verdict {
    match (obstacle, unhealthy.is_empty(), engine) {
        (Some(obstacle), _, _) => verdict("Degraded", true, obstacle.reason, &obstacle.message),
        (None, false, _) => verdict(
            "Degraded",
            true,
            Reason::MembersNotReady,
            unhealthy.join("; "),
        ),
        (None, true, Some(engine)) => verdict("Degraded", true, Reason::EngineDegraded, engine),
        (None, true, None) if is_complete => verdict(
            "Degraded",
            false,
            Reason::Healthy,
            "all members are healthy",
        ),
        (None, true, None) => outage
            .unwrap_or_else(|| verdict("Degraded", false, Reason::Healthy, "no problems detected")),
    }
}

pub(super) fn summary(
    ready: &Verdict,
    unhealthy: &[String],
    current_activities: Activities<'_>,
    available: &Verdict,
) -> String {
    match current_activities.primary_cause(unhealthy, available) {
        Some((Reason::MembersNotReady, why)) => format!("Degraded: {why}"),
        Some((reason, why)) => format!("{reason}: {why}"),
        None if ready.is_true && available.reason == Reason::Mirror => {
            format!("Ready: {}", available.message)
        }
        None if ready.is_true => "Ready".to_owned(),
        None => format!("{}: {}", ready.reason, ready.message),
    }
}

/// Whether the spec has an error. Waiting for the inspection of an image does not count as an
/// error.
pub(super) fn is_spec_refused(refusals: &[Refusal]) -> bool {
    refusals
        .iter()
        .any(|refusal| refusal.reason != Reason::ImageNotInspected)
}

/// Updates the conditions of a Database whose spec is refused, and returns the text for
/// `status.summary`. Availability and work in progress under the last accepted spec are still
/// reported.
pub(super) fn refused(refusals: &[Refusal], verdicts: &mut Vec<Verdict>) -> String {
    let reason = refusals
        .first()
        .map_or(Reason::SpecRefused, |refusal| refusal.reason);
    let message = refusals
        .iter()
        .map(|refusal| refusal.message.as_str())
        .collect::<Vec<_>>()
        .join("; ");
    let is_waiting = !is_spec_refused(refusals);
    let is_in_progress = verdicts
        .iter()
        .any(|known| known.kind == "Progressing" && known.is_true);
    let fault = verdicts
        .extract_if(.., |it| is_waiting && it.kind == "Degraded" && it.is_true)
        .next();
    verdicts.retain(|known| {
        known.kind == "Available" || (known.kind == "Progressing" && is_in_progress)
    });
    verdicts.insert(0, verdict("Ready", false, reason, message.clone()));
    if is_waiting && !is_in_progress {
        verdicts.insert(1, verdict("Progressing", true, reason, message.clone()));
    } else if !is_in_progress {
        verdicts.insert(
            1,
            verdict(
                "Progressing",
                false,
                reason,
                "no changes are applied until the spec is accepted",
            ),
        );
    }
    let degraded = fault.unwrap_or_else(|| verdict("Degraded", !is_waiting, reason, &message));
    verdicts.insert(2, degraded);
    format!(
        "{}: {message}",
        if is_waiting { "Waiting" } else { "Refused" }
    )
}

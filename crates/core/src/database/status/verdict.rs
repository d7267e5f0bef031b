//! What conditions say of a Database: each verdict with the reason that decides it.

use backlot_api::Reason;
use backlot_api::database::{ChangeKind, GroupStatus, MemberRecord};
use backlot_standard::link::LinkRole;
use backlot_standard::request::MemberState;
use backlot_standard::result::ClusterHealth;
use jiff::SignedDuration;

use super::members::agent;
use crate::lifecycle::validate::Refusal;
use crate::model::conditions::Conditions;
use crate::model::snapshot::{Observed, Snapshot};
use crate::planning::build::has_leader;
use crate::planning::cluster;
use crate::planning::desired::Wanted;
use crate::planning::plan::{Activity, Plan};
use crate::records::link_record::LinkRecord;

/// A condition before it has a time.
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

/// What the engine itself says of its cluster, where that is not well. While members come or go it is
/// expected to be degraded.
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
        is_bad.then(|| format!("{} says: {}", member.name, cluster::verdict(health)))
    })
}

/// Reasons of `Available=False` that are never intended.
const OUTAGES: [Reason; 4] = [
    Reason::NoServingMember,
    Reason::NoQuorum,
    Reason::NoWritableLeader,
    Reason::WritesBlocked,
];
/// How long an outage may last before it is a fault. A switchover takes less.
const OUTAGE_GRACE: SignedDuration = SignedDuration::from_secs(10);
const NOBODY: &str = "no member reports that it takes writes";

/// Why members cannot elect a leader, if too few of those who vote are reached.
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
        format!("{reached} of {all} members that vote can be reached; {needed} are needed to take writes")
    })
}

/// Whether a client can read from a Database whose link lets none write.
fn readable(snapshot: &Snapshot, link: &LinkRecord) -> Verdict {
    let (name, peer) = (&link.half.link_name, &link.half.peer);
    let mut members = snapshot.agents.values().filter_map(Observed::known);
    if link.role() != LinkRole::Mirror {
        let message =
            format!("the link {name} lets no client write; kubectl get localdatabaselink");
        let reason = if link.role() == LinkRole::Seeding {
            Reason::Seeding
        } else {
            Reason::Fenced
        };
        verdict("Available", false, reason, message)
    } else if members.any(cluster::is_ready) {
        verdict(
            "Available",
            true,
            Reason::Mirror,
            format!("it mirrors {peer}, and takes no writes"),
        )
    } else {
        verdict(
            "Available",
            false,
            Reason::NoServingMember,
            "no member of the mirror is ready",
        )
    }
}

/// Whether a client can write now, by what members say now.
pub(super) fn available(
    snapshot: &Snapshot,
    wanted: &Wanted,
    plan: &Plan,
    leader: Option<&str>,
) -> Verdict {
    if let Some(link) = LinkRecord::within(snapshot).filter(|it| !it.role().takes_writes()) {
        return readable(snapshot, &link);
    }
    let no = |reason, message: String| verdict("Available", false, reason, message);
    let status = |member: &str| agent(snapshot, member);
    let in_force = leader.and_then(|leader| status(leader)?.config.durability);
    let level = in_force.or(wanted.durability);
    let mut level = level.map_or_else(String::new, |level| format!("; durability {level:?}"));
    let mut activities = plan.activities.iter();
    if let Some(few) = activities.find(|it| it.reason == Reason::VotesMissing) {
        level = format!("{level}, of fewer than all: {}", few.message);
    }
    let health = |member: &str| agent(snapshot, member).and_then(|status| status.health.as_ref());
    if has_leader(wanted) {
        let Some(leader) = leader else {
            return match lost_majority(snapshot, plan) {
                Some(message) => no(Reason::NoQuorum, message),
                None => no(Reason::NoWritableLeader, NOBODY.to_owned()),
            };
        };
        // One that accepts writes may still wait for followers that are not there.
        return match health(leader) {
            Some(health) if health.cluster == ClusterHealth::NoQuorum => {
                let why = cluster::verdict(health);
                no(Reason::NoQuorum, format!("{leader} leads and says: {why}"))
            }
            Some(health) if health.ready => {
                let message = format!("{leader} takes writes{level}");
                verdict("Available", true, Reason::LeaderWritable, message)
            }
            health => {
                let why = health.map(cluster::reasons).filter(|why| !why.is_empty());
                let why = why.map_or_else(String::new, |why| format!(": {why}"));
                let message = format!("{leader} leads, and cannot serve now{why}");
                no(Reason::NoWritableLeader, message)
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
    let bound = wanted.manifest.bound_component();
    let bound = plan.groups.iter().filter(|group| group.component == bound);
    let mut members = bound.flat_map(|group| &group.members);
    if members.any(|member| member.state == MemberState::Joined && serves(member)) {
        let message = format!("members serve{level}");
        verdict("Available", true, Reason::MembersServing, message)
    } else {
        no(Reason::NoServingMember, NOBODY.to_owned())
    }
}

/// `Available=False` if the engine rejects writes at a resource limit. A mirror has no writes to reject.
pub(super) fn writes_blocked(snapshot: &Snapshot, members: &[&MemberRecord]) -> Option<Verdict> {
    if LinkRecord::within(snapshot).is_some_and(|it| !it.role().takes_writes()) {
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

/// What goes on or stands in the way, as far as it decides what conditions say.
#[derive(Clone, Copy)]
pub(super) struct Course<'a> {
    /// Something that may need a person.
    pub(super) obstacle: Option<&'a Activity>,
    /// Nothing is done, on purpose.
    pub(super) pause: Option<&'a Activity>,
    /// Something that goes on by itself.
    pub(super) work: Option<&'a Activity>,
}

impl Course<'_> {
    /// Why the database is as it is, the most important first: reason and message. Work explains
    /// nothing while a member is not well, and what is left alone on purpose only what else is well.
    fn why<'a>(
        &'a self,
        unhealthy: &'a [String],
        available: &'a Verdict,
    ) -> Option<(Reason, &'a str)> {
        let told = |activity: &'a Activity| (activity.reason, activity.message.as_str());
        let unhealthy = || Some((Reason::MembersNotReady, unhealthy.first()?.as_str()));
        let outage = (!available.is_true).then_some((available.reason, &*available.message));
        // Behind a link's fence some engines serve nobody, and look ill.
        let fence = outage.filter(|(reason, _)| *reason == Reason::Fenced);
        let stands = self.obstacle.map(told).or(fence).or_else(unhealthy);
        stands
            .or(self.work.map(told))
            .or(outage)
            .or(self.pause.map(told))
    }
}

/// If the Database `is_running` as specified, only blocked writes make it unready. Backups and restores rely on that reason.
pub(super) fn ready(
    is_running: bool,
    counts: &str,
    unhealthy: &[String],
    course: Course<'_>,
    available: &Verdict,
) -> Verdict {
    if is_running && available.is_true {
        return verdict("Ready", true, Reason::Ready, counts);
    }
    if is_running {
        let message = format!("{counts}; {}", available.message);
        return verdict("Ready", false, Reason::WritesBlocked, message);
    }
    match course.why(unhealthy, available) {
        Some((reason, why)) => verdict("Ready", false, reason, format!("{counts}; {why}")),
        None => verdict("Ready", false, Reason::MembersNotReady, counts),
    }
}

pub(super) fn progressing(course: Course<'_>) -> Verdict {
    let Course {
        obstacle,
        pause,
        work,
    } = course;
    match (work, obstacle.or(pause)) {
        (Some(work), _) => verdict("Progressing", true, work.reason, &work.message),
        (None, Some(other)) => verdict("Progressing", false, other.reason, &other.message),
        (None, None) => verdict(
            "Progressing",
            false,
            Reason::Settled,
            "nothing is to be changed",
        ),
    }
}

/// `Degraded` for a Database that should serve clients and does not. `None` while it is being created, or if a restore
/// or a link keeps clients out on purpose.
pub(super) fn outage(snapshot: &Snapshot, plan: &Plan, available: &Verdict) -> Option<Verdict> {
    let Verdict {
        reason, message, ..
    } = available;
    if !OUTAGES.contains(reason) || !plan.groups.iter().all(is_established) {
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
        (None, true, None) if is_complete => {
            verdict("Degraded", false, Reason::Healthy, "all members are well")
        }
        (None, true, None) => outage
            .unwrap_or_else(|| verdict("Degraded", false, Reason::Healthy, "nothing is wrong")),
    }
}

pub(super) fn summary(
    ready: &Verdict,
    unhealthy: &[String],
    course: Course<'_>,
    available: &Verdict,
) -> String {
    match course.why(unhealthy, available) {
        Some((Reason::MembersNotReady, why)) => format!("Degraded: {why}"),
        Some((reason, why)) => format!("{reason}: {why}"),
        None if ready.is_true && available.reason == Reason::Mirror => {
            format!("Ready: {}", available.message)
        }
        None if ready.is_true => "Ready".to_owned(),
        None => format!("{}: {}", ready.reason, ready.message),
    }
}

/// Whether the spec has an error. Waiting for the inspection of an image is not one.
pub(super) fn is_spec_refused(refusals: &[Refusal]) -> bool {
    refusals
        .iter()
        .any(|refusal| refusal.reason != Reason::ImageNotInspected)
}

/// Puts a refused spec into the verdicts; answers the summary. What members do all the same is
/// still told.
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
    let is_at_work = verdicts
        .iter()
        .any(|known| known.kind == "Progressing" && known.is_true);
    let fault = verdicts
        .extract_if(.., |it| is_waiting && it.kind == "Degraded" && it.is_true)
        .next();
    verdicts
        .retain(|known| known.kind == "Available" || (known.kind == "Progressing" && is_at_work));
    verdicts.insert(0, verdict("Ready", false, reason, message.clone()));
    if is_waiting && !is_at_work {
        verdicts.insert(1, verdict("Progressing", true, reason, message.clone()));
    } else if !is_at_work {
        verdicts.insert(
            1,
            verdict(
                "Progressing",
                false,
                reason,
                "nothing is changed until the spec is accepted",
            ),
        );
    }
    let degraded = fault.unwrap_or_else(|| verdict("Degraded", !is_waiting, reason, &message));
    verdicts.insert(2, degraded);
    format!(
        "{}: {message}",
        if is_waiting { "Waits" } else { "Refused" }
    )
}

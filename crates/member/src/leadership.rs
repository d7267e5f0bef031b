//! Decides the engine's role when the operator's configuration names the leader
//! (`elections: agent`, SPEC.md §5.4).
//!
//! Invariant: `promote` is called only on the member that the view names. Any other writable member
//! is demoted immediately.

use backlot_standard::manifest::Elections;
use backlot_standard::result::RoleOutput;
use backlot_standard::view::{ClusterView, GroupView};

/// The observed state from which [`decide`] chooses whether to promote or demote the engine, or
/// make it follow the leader.
#[derive(Clone, Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, not states"
)]
pub struct Facts<'a> {
    /// This member's ID.
    pub member: &'a str,
    /// The leader in the operator's configuration, or this member while it bootstraps the group.
    pub leader: Option<Leader<'a>>,
    /// Whether the group is bootstrapped, or this member is bootstrapping it.
    pub bootstrapped: bool,
    /// Whether the engine runs and `post-start` is done.
    pub running: bool,
    /// The last output of the `role` verb. `None` if unknown.
    pub role: Option<&'a RoleOutput>,
    /// Whether this agent has promoted the engine since its start or last demotion.
    pub promoted: bool,
    /// Identifies the leader that the engine was last configured to follow (see [`Leader::key`]).
    /// `None` if `follow` has not been called since the engine started.
    pub followed: Option<&'a str>,
    /// Whether the image has the `follow` verb.
    pub can_follow: bool,
    /// Whether the image has the `demote` verb.
    pub can_demote: bool,
}

/// The leader of the group.
#[derive(Clone, Debug)]
pub struct Leader<'a> {
    /// Member id.
    pub id: &'a str,
    /// DNS name.
    pub name: &'a str,
    /// Current address.
    pub address: &'a str,
}

impl<'a> Leader<'a> {
    /// Returns the leader of `member`'s group. If the operator's configuration names none, the
    /// bootstrap member regards itself as the leader during the bootstrap.
    pub fn of(view: &'a ClusterView, member: &str) -> Option<Self> {
        let own = view.member(member)?;
        let group = view.group_of(own)?;
        let bootstrap_member = group.bootstrap_member.as_ref();
        let bootstrapping = bootstrap_member.filter(|id| !group.founded && **id == own.id);
        let leader = view.member(group.leader.as_ref().or(bootstrapping)?)?;
        Some(Self {
            id: &leader.id,
            name: &leader.name,
            address: &leader.address,
        })
    }

    /// Returns a fingerprint of the leader's identity and address. When it changes, followers must
    /// be reconfigured with the `follow` verb.
    pub fn key(&self) -> String {
        format!("{} {} {}", self.id, self.name, self.address)
    }
}

/// Whether the bootstrap member `member` still has to become writable. Always false unless the
/// agents elect the leader and no other member is the leader.
pub fn awaits_promotion(
    elections: Elections,
    group: Option<&GroupView>,
    member: &str,
    writable: bool,
) -> bool {
    let leader = group.and_then(|group| group.leader.as_deref());
    elections == Elections::Agent && leader.is_none_or(|leader| leader == member) && !writable
}

/// The action that makes the engine a leader or a follower, as the operator requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// No action is needed or possible.
    Nothing,
    /// Call the image's `promote` verb to make the engine the writable leader.
    Promote,
    /// Call the image's `follow` verb to make the engine replicate from the leader.
    Follow,
    /// Call the image's `demote` verb to stop the engine from accepting writes.
    Demote,
    /// Restart the engine to stop writes, because the image has no `demote` verb. A restarted
    /// engine rejects writes until it is promoted.
    RestartFenced,
}

/// Returns the action that gives the engine the role that the operator's configuration assigns.
pub fn decide(facts: &Facts<'_>) -> Action {
    let Some(leader) = &facts.leader else {
        return Action::Nothing;
    };
    if !facts.running || !facts.bootstrapped {
        return Action::Nothing;
    }
    let writable = facts.role.map(|role| role.writable);
    if leader.id == facts.member {
        // An unknown role does not mean read-only. Wait for the output of `role`.
        return if writable == Some(false) {
            Action::Promote
        } else {
            Action::Nothing
        };
    }
    // A promoted engine counts as writable until it is demoted, even if its role is unknown.
    if writable == Some(true) || facts.promoted {
        return if facts.can_demote {
            Action::Demote
        } else {
            Action::RestartFenced
        };
    }
    if facts.can_follow && facts.followed != Some(leader.key().as_str()) {
        Action::Follow
    } else {
        Action::Nothing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use backlot_standard::result::Role;

    fn role(writable: bool) -> RoleOutput {
        RoleOutput {
            role: Role::Follower,
            writable,
            term: None,
            position: None,
        }
    }

    fn leader(id: &str) -> Leader<'_> {
        Leader {
            id,
            name: id,
            address: "10.0.0.1",
        }
    }

    #[test]
    #[expect(clippy::too_many_lines, reason = "a table of cases")]
    fn the_named_leader_is_promoted_and_the_others_follow() {
        let (fenced, writable) = (role(false), role(true));
        let base = Facts {
            member: "m-0",
            leader: Some(leader("m-0")),
            bootstrapped: true,
            running: true,
            role: Some(&fenced),
            promoted: false,
            followed: None,
            can_follow: true,
            can_demote: true,
        };
        let other = Facts {
            leader: Some(leader("m-1")),
            ..base.clone()
        };
        let cases = [
            ("named and fenced", base.clone(), Action::Promote),
            (
                "named and writable",
                Facts {
                    role: Some(&writable),
                    ..base.clone()
                },
                Action::Nothing,
            ),
            (
                "named, role unknown",
                Facts {
                    role: None,
                    ..base.clone()
                },
                Action::Nothing,
            ),
            (
                "named, engine down",
                Facts {
                    running: false,
                    ..base.clone()
                },
                Action::Nothing,
            ),
            (
                "named, not bootstrapped",
                Facts {
                    bootstrapped: false,
                    ..base.clone()
                },
                Action::Nothing,
            ),
            (
                "no leader named",
                Facts {
                    leader: None,
                    role: Some(&writable),
                    ..base.clone()
                },
                Action::Nothing,
            ),
            ("another named", other.clone(), Action::Follow),
            (
                "another named, role unknown",
                Facts {
                    role: None,
                    ..other.clone()
                },
                Action::Follow,
            ),
            (
                "followed already",
                Facts {
                    followed: Some("m-1 m-1 10.0.0.1"),
                    ..other.clone()
                },
                Action::Nothing,
            ),
            (
                "leader address changed",
                Facts {
                    followed: Some("m-1 m-1 10.0.0.9"),
                    ..other.clone()
                },
                Action::Follow,
            ),
            (
                "cannot follow",
                Facts {
                    can_follow: false,
                    ..other.clone()
                },
                Action::Nothing,
            ),
            (
                "another named, promoted, role unknown",
                Facts {
                    promoted: true,
                    role: None,
                    ..other.clone()
                },
                Action::Demote,
            ),
            (
                "another named, writable",
                Facts {
                    role: Some(&writable),
                    ..other.clone()
                },
                Action::Demote,
            ),
            (
                "another named, writable, no demote",
                Facts {
                    role: Some(&writable),
                    can_demote: false,
                    ..other
                },
                Action::RestartFenced,
            ),
        ];
        for (name, facts, action) in cases {
            assert_eq!(decide(&facts), action, "{name}");
        }
    }
}

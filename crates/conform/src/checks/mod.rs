//! The checks. Each is a promise of the standard; which run is decided by what the manifest claims.
//!
//! Checks of a stage share one Database, in order; after one that failed the stage is set up anew.
//! Invariant: a check leaves the Database as it found it, Ready and of the same size, or fails; or
//! it leaves none.

mod backup;
mod binding;
mod cluster;
mod extra;
mod image;
mod majority;
mod member;
mod parts;
mod settings;
mod tls;

use anyhow::Result;
use backlot_standard::manifest::{Component, DurabilityLevel, Elections, Leadership};
use backlot_standard::verb::Verb;

use crate::claims::Claims;
use crate::kit::Kit;
use crate::stage::Stage;

pub use image::Static;

/// One check.
pub struct Check {
    /// Level of the standard's conformance, 1 to 5.
    pub level: u8,
    /// The promise, as a name.
    pub name: &'static str,
    /// What must stand.
    pub stage: Stage,
    /// Why the image does not claim it, when it does not.
    pub not_claimed: fn(&Claims) -> Option<&'static str>,
    /// Fails with the reason.
    pub run: fn(&mut Kit) -> Result<()>,
}

/// A level's work that no image can claim yet.
pub struct NotYet {
    /// The level.
    pub level: u8,
    /// The promise.
    pub name: &'static str,
    /// Why not.
    pub reason: &'static str,
    /// Whether the image would have it.
    pub concerns: fn(&Claims) -> bool,
}

/// Every check, in the order in which they run.
pub const ALL: &[Check] = &[
    Check {
        level: 1,
        name: "serves-and-keeps-writes",
        stage: Stage::One,
        not_claimed: no_workload,
        run: member::serves,
    },
    Check {
        level: 1,
        name: "declared-ports-are-open",
        stage: Stage::One,
        not_claimed: always,
        run: member::ports,
    },
    Check {
        level: 1,
        name: "declared-role-appears",
        stage: Stage::One,
        not_claimed: no_leader,
        run: member::role,
    },
    Check {
        level: 1,
        name: "wrong-password-is-refused",
        stage: Stage::One,
        not_claimed: no_password,
        run: member::wrong_password,
    },
    Check {
        level: 1,
        name: "clear-text-is-refused",
        stage: Stage::One,
        not_claimed: tls::none,
        run: tls::clear_text,
    },
    Check {
        level: 1,
        name: "binding-names-the-members",
        stage: Stage::One,
        not_claimed: always,
        run: binding::names_the_members,
    },
    Check {
        level: 1,
        name: "render-is-pure",
        stage: Stage::One,
        not_claimed: always,
        run: member::render_is_pure,
    },
    Check {
        level: 1,
        name: "verbs-can-be-repeated",
        stage: Stage::One,
        not_claimed: always,
        run: member::repeat,
    },
    Check {
        level: 1,
        name: "verbs-can-be-called-at-once",
        stage: Stage::One,
        not_claimed: always,
        run: member::at_once,
    },
    Check {
        level: 1,
        name: "verbs-can-be-killed",
        stage: Stage::One,
        not_claimed: always,
        run: member::killed,
    },
    Check {
        level: 1,
        name: "unknown-fields-are-ignored",
        stage: Stage::One,
        not_claimed: always,
        run: member::unknown_fields,
    },
    Check {
        level: 1,
        name: "live-setting-restarts-nothing",
        stage: Stage::One,
        not_claimed: member::no_live,
        run: member::live_setting,
    },
    Check {
        level: 1,
        name: "other-settings-by-restart",
        stage: Stage::One,
        not_claimed: member::no_restart,
        run: member::restart_setting,
    },
    Check {
        level: 1,
        name: "no-setting-is-ignored",
        stage: Stage::One,
        not_claimed: settings::no_other_values,
        run: settings::effects,
    },
    Check {
        level: 1,
        name: "serves-with-every-setting",
        stage: Stage::One,
        not_claimed: settings::none,
        run: settings::limits,
    },
    Check {
        level: 1,
        name: "crash-loses-nothing",
        stage: Stage::One,
        not_claimed: no_workload,
        run: member::crash,
    },
    Check {
        level: 1,
        name: "starts-fenced",
        stage: Stage::One,
        not_claimed: not_led,
        run: member::fenced,
    },
    Check {
        level: 1,
        name: "stops-in-its-time",
        stage: Stage::One,
        not_claimed: always,
        run: member::stops,
    },
    Check {
        level: 1,
        name: "polls-stay-in-their-budget",
        stage: Stage::One,
        not_claimed: always,
        run: member::budget,
    },
    Check {
        level: 2,
        name: "founds-although-killed-midway",
        stage: Stage::One,
        not_claimed: no_founding,
        run: cluster::found_with_kills,
    },
    Check {
        level: 2,
        name: "joins-although-killed-midway",
        stage: Stage::One,
        not_claimed: single,
        run: cluster::grow_with_kills,
    },
    Check {
        level: 2,
        name: "lost-member-comes-back",
        stage: Stage::Three,
        not_claimed: single,
        run: cluster::lost_container,
    },
    Check {
        level: 2,
        name: "serves-while-one-is-away",
        stage: Stage::Three,
        not_claimed: single,
        run: cluster::one_away,
    },
    Check {
        level: 2,
        name: "another-member-leads",
        stage: Stage::Three,
        not_claimed: no_elections,
        run: cluster::failover,
    },
    Check {
        level: 2,
        name: "lost-majority-is-said",
        stage: Stage::Three,
        not_claimed: no_vote,
        run: majority::no_majority,
    },
    Check {
        level: 2,
        name: "stopped-members-still-count",
        stage: Stage::Three,
        not_claimed: no_vote,
        run: majority::no_majority_after_stops,
    },
    Check {
        level: 2,
        name: "forget-keeps-the-majority",
        stage: Stage::Three,
        not_claimed: votes_are_counted,
        run: majority::forget_without_majority,
    },
    Check {
        level: 2,
        name: "stops-without-majority",
        stage: Stage::Three,
        not_claimed: single,
        run: majority::stop_without_majority,
    },
    Check {
        level: 2,
        name: "all-down-back-with-other-addresses",
        stage: Stage::Three,
        not_claimed: single,
        run: cluster::swapped_addresses,
    },
    Check {
        level: 2,
        name: "wiped-volume-founds-nothing",
        stage: Stage::Three,
        not_claimed: single,
        run: cluster::wiped_volume,
    },
    Check {
        level: 2,
        name: "settings-roll-one-by-one",
        stage: Stage::Three,
        not_claimed: member::no_restart,
        run: cluster::roll,
    },
    Check {
        level: 2,
        name: "tls-changes-while-it-serves",
        stage: Stage::Three,
        not_claimed: tls::none_of_three,
        run: tls::changes,
    },
    Check {
        level: 2,
        name: "forgotten-member-harms-nothing",
        stage: Stage::Three,
        not_claimed: single,
        run: cluster::forgotten_member,
    },
    Check {
        level: 2,
        name: "leaves-although-killed-midway",
        stage: Stage::Three,
        not_claimed: single,
        run: cluster::shrink_with_kills,
    },
    Check {
        level: 2,
        name: "retained-volumes-are-taken-back",
        stage: Stage::Three,
        not_claimed: no_workload,
        run: cluster::take_back,
    },
    Check {
        level: 2,
        name: "no-secret-is-seen",
        stage: Stage::Three,
        not_claimed: no_secrets,
        run: cluster::secrets,
    },
    Check {
        level: 2,
        name: "components-join-serve-and-leave",
        stage: Stage::Three,
        not_claimed: parts::none,
        run: parts::join_serve_and_leave,
    },
    Check {
        level: 2,
        name: "extra-test-passes",
        stage: Stage::Three,
        not_claimed: extra::none,
        run: extra::run,
    },
    Check {
        level: 3,
        name: "backups-can-be-killed",
        stage: Stage::Three,
        not_claimed: backup::none_of_three,
        run: backup::killed,
    },
    Check {
        level: 3,
        name: "backup-under-load-is-restored",
        stage: Stage::Three,
        not_claimed: backup::none_of_three,
        run: backup::under_load,
    },
    Check {
        level: 3,
        name: "broken-streams-restore-nothing",
        stage: Stage::One,
        not_claimed: backup::none,
        run: backup::broken_streams,
    },
];

/// What comes with later parts of the standard.
pub const NOT_YET: &[NotYet] = &[
    NotYet {
        level: 4,
        name: "upgrades",
        reason: "no caller of this standard calls upgrade-plan",
        concerns: every,
    },
    NotYet {
        level: 5,
        name: "links",
        reason: "links are not part of this standard yet",
        concerns: every,
    },
];

fn every(_: &Claims) -> bool {
    true
}

fn elected_by_agents(claims: &Claims) -> bool {
    claims.manifest.elections == Elections::Agent
}

fn always(_: &Claims) -> Option<&'static str> {
    None
}

fn no_workload(claims: &Claims) -> Option<&'static str> {
    (!claims.has_workload).then_some("the image has no /db/test/workload")
}

fn no_leader(claims: &Claims) -> Option<&'static str> {
    let leads = claims
        .manifest
        .components
        .iter()
        .any(|component| component.leader != Leadership::None);
    (!leads).then_some("no component has a leader")
}

fn not_led(claims: &Claims) -> Option<&'static str> {
    no_workload(claims).or_else(|| {
        (!elected_by_agents(claims)).then_some("agents do not decide who leads (elections)")
    })
}

fn no_elections(claims: &Claims) -> Option<&'static str> {
    single(claims).or_else(|| {
        let elects = elected_by_agents(claims) && claims.has(Verb::Fence);
        (!elects).then_some("agents do not elect among members (elections: agent, verb fence)")
    })
}

fn no_founding(claims: &Claims) -> Option<&'static str> {
    no_workload(claims)
        .or_else(|| (!claims.has(Verb::Found)).then_some("the image has no verb found"))
}

fn no_password(claims: &Claims) -> Option<&'static str> {
    no_workload(claims).or_else(|| {
        claims
            .manifest
            .binding
            .password_secret
            .is_none()
            .then_some("the binding has no password")
    })
}

fn no_secrets(claims: &Claims) -> Option<&'static str> {
    claims
        .manifest
        .secrets
        .is_empty()
        .then_some("the manifest declares no secret")
}

fn single(claims: &Claims) -> Option<&'static str> {
    no_workload(claims)
        .or_else(|| (largest(claims) < 3).then_some("the type has fewer than three members"))
}

fn votes_are_counted(claims: &Claims) -> Option<&'static str> {
    let is_up_to_image = claims.manifest.membership.quorum
        && three(claims) == 3
        && claims.has(Verb::Forget)
        && !claims.has(Verb::Membership);
    single(claims).or_else(|| {
        (!is_up_to_image).then_some(
            "only for `membership.quorum` with `forget` and without the verb `membership`",
        )
    })
}

fn no_vote(claims: &Claims) -> Option<&'static str> {
    let manifest = &claims.manifest;
    let counts = match manifest.elections {
        Elections::Engine | Elections::None => manifest.membership.quorum,
        Elections::Agent => {
            let promised = manifest.durability.first();
            claims.has(Verb::Fence)
                || promised.is_some_and(|promised| promised.level == DurabilityLevel::Quorum)
        }
    };
    single(claims).or_else(|| {
        (!counts).then_some("a member alone may take writes (membership.quorum, durability)")
    })
}

/// The component that applications connect to: the one whose size checks change.
fn bound(claims: &Claims) -> Option<&Component> {
    claims.manifest.component(claims.manifest.bound_component())
}

/// Most members.
fn largest(claims: &Claims) -> u32 {
    bound(claims).map_or(99, |component| component.members.max)
}

/// Members of the smallest Database.
pub fn smallest(claims: &Claims) -> u32 {
    bound(claims).map_or(1, |component| component.members.min)
}

/// Members of a Database that can lose one.
pub fn three(claims: &Claims) -> u32 {
    smallest(claims).max(3)
}

/// Verbs that run beside a running engine on the member itself and may be called again at any time.
fn repeatable(claims: &Claims) -> Vec<Verb> {
    let verbs = [
        Verb::Join,
        Verb::PostStart,
        Verb::Reconfigure,
        Verb::Rebalance,
    ];
    verbs.into_iter().filter(|verb| claims.has(*verb)).collect()
}

//! The conformance checks. Each tests a requirement of the standard, and the manifest determines
//! which ones apply.
//!
//! Checks of a stage run in order and share one Database, which is recreated after a failure.
//! Invariant: a passing check either leaves the Database Ready and at its original size, or deletes
//! it.

mod accounts;
mod backup;
mod binding;
mod cluster;
mod extra;
mod image;
mod import;
mod links;
mod majority;
mod member;
mod parts;
mod rotation;
mod settings;
mod tls;
mod upgrade;

use anyhow::Result;
use backlot_standard::manifest::{Component, DurabilityLevel, Elections, Leadership};
use backlot_standard::verb::Verb;

use crate::claims::Claims;
use crate::kit::Kit;
use crate::pair::with;
use crate::stage::Stage::{self, Linked, One, Three, Unlinked};

pub use image::InspectedImage;

/// A conformance check.
pub struct Check {
    /// Conformance level, 1 to 5.
    pub level: u8,
    /// Name used in reports and by `--only`.
    pub name: &'static str,
    /// The fixture that the check requires.
    pub stage: Stage,
    /// Returns the reason to skip the check if the image does not claim the feature.
    pub not_claimed: fn(&Claims) -> Option<&'static str>,
    /// Runs the check.
    pub run: fn(&mut Kit) -> Result<()>,
}

impl Check {
    /// Whether `name` is the name of this check or of its level (`L1` to `L5`).
    pub fn matches_name(&self, name: &str) -> bool {
        name == self.name || name == format!("L{}", self.level)
    }
}

const fn check(
    level: u8,
    stage: Stage,
    name: &'static str,
    not_claimed: fn(&Claims) -> Option<&'static str>,
    run: fn(&mut Kit) -> Result<()>,
) -> Check {
    Check {
        level,
        name,
        stage,
        not_claimed,
        run,
    }
}

/// Every check, in the order in which they run.
#[rustfmt::skip] // A table.
pub const ALL: &[Check] = &[
    check(1, One, "serves-and-keeps-writes", no_workload, member::serves),
    check(1, One, "declared-ports-are-open", always, member::ports),
    check(1, One, "declared-role-appears", no_leader, member::role),
    check(1, One, "wrong-password-is-refused", no_password, member::wrong_password),
    check(1, One, "clear-text-is-refused", tls::skip_reason, tls::clear_text),
    check(1, One, "binding-names-the-members", always, binding::names_the_members),
    check(1, One, "client-example-works", binding::no_example, binding::example_works),
    check(1, One, "render-is-pure", always, member::render_is_pure),
    check(1, One, "verbs-can-be-repeated", always, member::repeat),
    check(1, One, "verbs-can-be-called-at-once", always, member::concurrent_calls),
    check(1, One, "verbs-can-be-killed", always, member::killed),
    check(1, One, "unknown-fields-are-ignored", always, member::unknown_fields),
    check(1, One, "live-setting-restarts-nothing", member::no_live, member::live_setting),
    check(1, One, "other-settings-by-restart", member::no_restart, member::restart_setting),
    check(1, One, "no-setting-is-ignored", settings::no_other_values, settings::effects),
    check(1, One, "serves-with-every-setting", settings::skip_reason, settings::limits),
    check(1, One, "crash-loses-nothing", no_workload, member::crash),
    check(1, One, "starts-fenced", no_agent_elections, member::fenced),
    check(1, One, "stops-within-its-timeout", always, member::stops),
    check(1, One, "polls-stay-in-their-budget", always, member::budget),
    check(2, One, "bootstraps-although-killed-midway", no_bootstrap, cluster::bootstrap_with_kills),
    check(2, One, "joins-although-killed-midway", single, cluster::grow_with_kills),
    check(2, Three, "lost-member-comes-back", single, cluster::lost_container),
    check(2, Three, "serves-while-one-is-away", single, cluster::one_member_down),
    check(2, Three, "another-member-leads", no_elections, cluster::failover),
    check(2, Three, "lost-majority-is-reported", no_quorum, majority::no_majority),
    check(2, Three, "stopped-members-still-count", no_quorum, majority::no_majority_after_stops),
    check(2, Three, "forget-keeps-the-majority", votes_are_counted, majority::forget_without_majority),
    check(2, Three, "stops-without-majority", single, majority::stop_without_majority),
    check(2, Three, "all-down-back-with-other-addresses", single, cluster::swapped_addresses),
    check(2, Three, "wiped-volume-does-not-bootstrap", single, cluster::wiped_volume),
    check(2, Three, "settings-roll-one-by-one", member::no_restart, cluster::roll),
    check(2, Three, "accounts-keep-to-their-grants", accounts::skip_reason, accounts::grants_are_enforced),
    check(2, Three, "passwords-overlap", accounts::skip_reason, accounts::passwords_overlap),
    check(2, Three, "tls-changes-while-it-serves", tls::skip_reason_for_three, tls::changes),
    check(2, Three, "secrets-are-rotated", rotation::skip_reason, rotation::rotate),
    check(2, Three, "forgotten-member-harms-nothing", single, cluster::forgotten_member),
    check(2, Three, "leaves-although-killed-midway", single, cluster::shrink_with_kills),
    check(2, Three, "retained-volumes-are-adopted", no_workload, cluster::adopt_retained_volumes),
    check(2, Three, "no-secret-is-seen", no_secrets, cluster::secrets),
    check(2, Three, "components-join-serve-and-leave", parts::skip_reason, parts::join_serve_and_leave),
    check(2, Three, "extra-test-passes", extra::skip_reason, extra::run),
    check(3, Three, "backups-can-be-killed", backup::skip_reason_for_three, backup::killed),
    check(3, Three, "backup-under-load-is-restored", backup::skip_reason_for_three, backup::under_load),
    check(3, One, "second-backup-set-is-restored", backup::sets::skip_reason, backup::sets::second_set_is_restored),
    check(3, One, "broken-streams-restore-nothing", backup::skip_reason, backup::broken_streams),
    check(4, One, "upgrade-keeps-the-data", upgrade::skip_reason, upgrade::keeps_the_data),
    check(4, One, "import-copies-the-data", import::skip_reason, import::copies_the_data),
    check(5, Unlinked, "target-with-data-is-refused", links::no_mirror, |kit| with(kit, links::mirror::target_with_data)),
    check(5, Unlinked, "mirror-is-seeded-and-takes-no-writes", links::no_mirror, |kit| with(kit, links::mirror::seeded)),
    check(5, Unlinked, "writes-pass-both-ways", links::no_peer, |kit| with(kit, links::peer::joined)),
    check(5, Linked, "switchover-loses-nothing", links::no_mirror, |kit| with(kit, links::mirror::switchover)),
    check(5, Linked, "link-survives-lost-members", links::no_mirror, |kit| with(kit, links::mirror::lost_members)),
    check(5, Linked, "withdrawn-grant-stops-the-data", links::no_mirror, |kit| with(kit, links::mirror::withdrawn_grant)),
    check(5, Linked, "switchover-waits-for-all-data", links::no_mirror, |kit| with(kit, links::mirror::switchover_without_data)),
    check(5, Linked, "forced-out-writer-is-fenced-and-reseeded", links::no_mirror, |kit| with(kit, links::mirror::forced)),
    check(5, Linked, "both-ends-lose-members", links::no_peer, |kit| with(kit, links::peer::lost_members)),
    check(5, Linked, "both-ends-grow-and-shrink", links::no_peer, |kit| with(kit, links::peer::resized)),
    check(5, Linked, "source-outlasts-a-cut", links::no_peer, |kit| with(kit, links::peer::cut)),
    check(5, Linked, "link-password-is-not-seen", links::skip_reason, |kit| with(kit, links::password)),
    check(5, Linked, "unlinked-mirror-is-fenced-until-released", links::no_mirror, |kit| with(kit, links::mirror::unlinked)),
    check(5, Linked, "unlinked-ends-stand-alone", links::no_peer, |kit| with(kit, links::peer::unlinked)),
];

fn elected_by_agents(claims: &Claims) -> bool {
    claims.manifest.elections == Elections::Agent
}

fn always(_: &Claims) -> Option<&'static str> {
    None
}

fn no_workload(claims: &Claims) -> Option<&'static str> {
    (!claims.has_workload).then_some("the image has no test client at /db/test/workload")
}

fn no_leader(claims: &Claims) -> Option<&'static str> {
    let leads = claims
        .manifest
        .components
        .iter()
        .any(|component| component.leader != Leadership::None);
    (!leads).then_some("the image's manifest declares no component with a leader")
}

fn no_agent_elections(claims: &Claims) -> Option<&'static str> {
    no_workload(claims).or_else(|| {
        (!elected_by_agents(claims))
            .then_some("the image does not use leader election by the agents (`elections: agent`)")
    })
}

fn no_elections(claims: &Claims) -> Option<&'static str> {
    single(claims).or_else(|| {
        let elects = elected_by_agents(claims) && claims.has(Verb::Fence);
        (!elects).then_some(
            "the image does not support failover by the agents, which needs `elections: agent` \
             and the `fence` command",
        )
    })
}

fn no_bootstrap(claims: &Claims) -> Option<&'static str> {
    no_workload(claims).or_else(|| {
        (!claims.has(Verb::Found)).then_some("the image has no bootstrap command (/db/verbs/found)")
    })
}

fn no_password(claims: &Claims) -> Option<&'static str> {
    no_workload(claims).or_else(|| {
        claims
            .manifest
            .binding
            .password_secret
            .is_none()
            .then_some("the manifest's `binding` declares no password for applications")
    })
}

fn no_secrets(claims: &Claims) -> Option<&'static str> {
    claims
        .manifest
        .secrets
        .is_empty()
        .then_some("the image's manifest declares no secrets")
}

fn single(claims: &Claims) -> Option<&'static str> {
    no_workload(claims).or_else(|| {
        (max_members(claims) < 3).then_some("the database type supports fewer than three members")
    })
}

fn votes_are_counted(claims: &Claims) -> Option<&'static str> {
    let is_up_to_image = claims.manifest.membership.quorum
        && three(claims) == 3
        && claims.has(Verb::Forget)
        && !claims.has(Verb::Membership);
    single(claims).or_else(|| {
        (!is_up_to_image).then_some(
            "the check applies only to images that set `membership.quorum` and have a `forget` \
             command but no `membership` command",
        )
    })
}

fn no_quorum(claims: &Claims) -> Option<&'static str> {
    let manifest = &claims.manifest;
    let counts = match manifest.elections {
        Elections::Engine | Elections::None => manifest.membership.quorum,
        Elections::Agent => {
            let durability = manifest.durability.first();
            claims.has(Verb::Fence)
                || durability.is_some_and(|durability| durability.level == DurabilityLevel::Quorum)
        }
    };
    single(claims).or_else(|| {
        (!counts).then_some(
            "the image does not require a majority of members to accept writes (see \
             membership.quorum and durability in its manifest)",
        )
    })
}

/// Returns the component that applications connect to, which is the one that checks scale.
fn bound(claims: &Claims) -> Option<&Component> {
    claims.manifest.component(claims.manifest.bound_component())
}

/// Returns the maximum member count of the component that applications connect to.
pub fn max_members(claims: &Claims) -> u32 {
    bound(claims).map_or(u32::MAX, |component| component.members.max)
}

/// Returns the minimum member count of the component that applications connect to.
pub fn min_members(claims: &Claims) -> u32 {
    bound(claims).map_or(1, |component| component.members.min)
}

/// Returns the member count for fault tolerance checks: three, or the image's minimum if that is
/// higher.
pub fn three(claims: &Claims) -> u32 {
    min_members(claims).max(3)
}

/// Returns the verbs that can be repeated at any time on a member whose engine is running.
fn repeatable(claims: &Claims) -> Vec<Verb> {
    let verbs = [
        Verb::Join,
        Verb::PostStart,
        Verb::Reconfigure,
        Verb::Rebalance,
    ];
    verbs.into_iter().filter(|verb| claims.has(*verb)).collect()
}

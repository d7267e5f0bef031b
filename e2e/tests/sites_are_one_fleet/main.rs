//! Manages two clusters with real engines through one hub, with kubectl, the CLI and a browser.
//!
//! The cluster under test is `east` and runs the hub. The test creates `west` and keeps it after a
//! failure.

mod console;
mod fixture;
mod rollouts;
mod sites;
mod view;

use std::time::Instant;

use anyhow::{Context as _, Result};
use backlot_e2e::cluster::{CLUSTER, profiles};

use fixture::Fleet;

type Step = fn(&Fleet) -> Result<()>;

const STEPS: [(&str, Step); 14] = [
    (
        "kubectl lists, explains and watches",
        view::kubectl_lists_explains_and_watches,
    ),
    (
        "rights go by site and namespace",
        view::access_is_scoped_by_site_and_namespace,
    ),
    (
        "only the API server is trusted",
        view::only_the_api_server_is_trusted,
    ),
    ("fleet queries", view::queries_filter_the_fleet),
    ("quotas hold", view::quotas_hold),
    ("sites come and go without a restart", sites::add_and_remove),
    ("a hub can do no more than edit", sites::hub_can_only_edit),
    (
        "a dead operator is noticed",
        sites::dead_operator_is_noticed,
    ),
    ("the standby takes over", sites::standby_takes_over),
    (
        "a failed canary halts the rollout",
        rollouts::canary_halts_all,
    ),
    (
        "an image goes out in waves",
        rollouts::image_goes_out_in_waves,
    ),
    (
        "a site is unreachable, and the hub restarts",
        rollouts::rollout_waits_for_unreachable_site,
    ),
    ("console", console::journeys_work),
    ("OIDC sign-in", console::oidc_sign_in_works),
];

#[test]
fn all_sites_are_seen_and_changed_through_one_hub() -> Result<()> {
    let Ok(cluster) = std::env::var(CLUSTER) else {
        println!("skipped: {CLUSTER} is not set; run `make qualify ONLY=sites_are_one_fleet`");
        return Ok(());
    };
    // The hub is engine-independent, so one type is enough.
    let fits = |it: &backlot_e2e::profile::Profile| {
        it.is_quick() && it.live.is_some() && it.restart.is_some()
    };
    let Some(profile) = profiles()?.into_iter().find(fits) else {
        println!("skipped: it needs a type whose tests are quick, with settings of both kinds");
        return Ok(());
    };
    let fleet = Fleet::new(&cluster, profile)?;
    for (what, step) in STEPS {
        let started = Instant::now();
        step(&fleet).context(what)?;
        println!("{what}: {} s", started.elapsed().as_secs());
    }
    fleet.clean_up()
}

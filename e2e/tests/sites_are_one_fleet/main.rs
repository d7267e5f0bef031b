//! Two clusters with real engines are seen and changed through one hub: by kubectl, the command line and a browser.
//!
//! The cluster under test is `east` and has the hub. `west` is made for this test, and left for a look if it fails.

mod page;
mod rollouts;
mod scene;
mod sites;
mod view;

use std::time::Instant;

use anyhow::{Context as _, Result};
use backlot_e2e::cluster::{CLUSTER, profiles};

use scene::Fleet;

type Step = fn(&Fleet) -> Result<()>;

const STEPS: [(&str, Step); 12] = [
    (
        "kubectl lists, explains and watches",
        view::kubectl_knows_it,
    ),
    (
        "rights go by site and namespace",
        view::rights_go_by_site_and_namespace,
    ),
    (
        "only the API server is believed",
        view::only_the_api_server_is_believed,
    ),
    ("questions are answered", view::questions_are_answered),
    ("quotas hold", view::quotas_hold),
    ("sites come and go without a restart", sites::come_and_go),
    ("a hub can do no more than edit", sites::hub_can_only_edit),
    (
        "a canary that suffers halts all",
        rollouts::canary_halts_all,
    ),
    (
        "an image goes out in waves",
        rollouts::image_goes_out_in_waves,
    ),
    (
        "a site is away, and the hub restarts",
        rollouts::site_is_away,
    ),
    ("people use the page", page::people_use_it),
    ("people sign in by OIDC", page::people_sign_in_by_oidc),
];

#[test]
fn all_sites_are_seen_and_changed_through_one_hub() -> Result<()> {
    let Ok(cluster) = std::env::var(CLUSTER) else {
        println!("skipped: {CLUSTER} is not set; run `make qualify ONLY=sites_are_one_fleet`");
        return Ok(());
    };
    // The hub knows no type, so one is enough.
    let fits = |it: &backlot_e2e::profile::Profile| {
        it.is_quick() && it.live.is_some() && it.restart.is_some()
    };
    let Some(profile) = profiles()?.into_iter().find(fits) else {
        println!("skipped: it needs a type whose tests are quick, with settings of both kinds");
        return Ok(());
    };
    let fleet = Fleet::new(&cluster, profile)?;
    for (what, step) in STEPS {
        let began = Instant::now();
        step(&fleet).context(what)?;
        println!("{what}: {} s", began.elapsed().as_secs());
    }
    fleet.clean_up()
}

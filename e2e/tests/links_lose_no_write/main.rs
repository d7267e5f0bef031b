//! Links Databases in two clusters with a 30 ms round trip. Unless a user confirms data loss, no
//! acknowledged record is lost and a mirror accepts no writes.
//!
//! The cluster under test is `east` and runs the hub. `west` has the source and `north` the target.
//! Clusters that existed before the test are kept.

mod absences;
mod ends;
mod fixture;
mod peer;
mod switchovers;

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::{ROUND_TRIP, down, peer, round_trip};
use backlot_e2e::cluster::{CLUSTER, profiles};
use backlot_e2e::fleet::Site;
use backlot_e2e::link::Link;

type Step = fn(&Link<'_>) -> Result<()>;

/// Steps for the Mirror topology. From the third step on, the link is Ready and the source is the
/// writer between steps.
const MIRROR: &[(&str, Step)] = &[
    ("two Databases", fixture::set_up),
    ("invalid specs are refused", ends::invalid_specs_are_refused),
    ("the first copy", |link| link.begin()),
    (
        "two switchovers in a row",
        switchovers::two_switchovers_lose_no_write,
    ),
    ("consumers have a backlog", switchovers::backlog_is_kept),
    (
        "the hub is unavailable",
        absences::data_flows_without_the_hub,
    ),
    ("unreplicated data", switchovers::unreplicated_data_blocks),
    ("a grant is withdrawn", absences::data_stops_with_the_grant),
    ("keys have expired", absences::expired_keys_are_renewed),
    ("the link is dead", absences::dead_link_spares_the_volume),
    ("the mirror lags", switchovers::lagging_is_not_promoted),
    ("forced while cut", switchovers::forced_ends_with_one_writer),
    ("an old token", switchovers::stale_token_is_ignored),
    (
        "a site goes back in time",
        absences::stale_link_state_keeps_the_fence,
    ),
    (
        "the target is recreated",
        ends::recreated_target_is_not_promoted,
    ),
    ("unlinked while cut", ends::link_ends_without_the_peer),
];

/// Steps for the Peer topology.
const PEER: &[(&str, Step)] = &[
    ("two Databases", fixture::set_up),
    ("both ways", |link| link.begin()),
    (
        "the hub is unavailable",
        absences::data_flows_without_the_hub,
    ),
    ("keys have expired", absences::expired_keys_are_renewed),
    ("the sites are partitioned", peer::both_sides_outlast_a_cut),
    ("the source is lost", peer::target_leaves_without_source),
];

#[test]
fn acknowledged_writes_are_replicated() -> Result<()> {
    let mut profiles = profiles()?;
    profiles.retain(|it| it.family().is_some());
    let (Ok(cluster), false) = (std::env::var(CLUSTER), profiles.is_empty()) else {
        println!(
            "skipped: it needs a cluster and a type with a link; run `make qualify ONLY=links_lose_no_write`"
        );
        return Ok(());
    };
    let [east, west] = Site::two(&cluster)?;
    let ran_before = west.cluster.kubeconfig().exists();
    let north = east.beside("north")?;
    for site in [&west, &north] {
        site.start(&profiles)?;
        east.connect_site(site)?;
    }
    peer(&north.cluster, &west.cluster)?;
    let distance = round_trip(&north.cluster, &west.cluster)?;
    ensure!(distance > ROUND_TRIP * 9 / 10, "only {distance:?} apart");
    println!("a round trip takes {distance:.1?}");
    for profile in &profiles {
        let link = Link::new(&east, [&west, &north], profile);
        link.remove()?;
        for (what, step) in if profile.mirrors() { MIRROR } else { PEER } {
            let started = Instant::now();
            step(&link).with_context(|| {
                format!("{}: {what}\n{}", link.name, fixture::diagnostics(&link))
            })?;
            println!(
                "{:<14} {:>4} s  {what}",
                link.name,
                started.elapsed().as_secs()
            );
        }
        link.remove()?;
    }
    if !ran_before {
        down(&west.cluster)?;
        down(&north.cluster)?;
        east.remove_hub()?;
    }
    Ok(())
}

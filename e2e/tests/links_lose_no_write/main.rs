//! A Database is linked to one in another cluster, 30 ms away. Whatever happens, no confirmed record is lost and a mirror takes no
//! writes, unless a person has consented.
//!
//! The cluster under test is `east`, with the hub. `west` has the source and `north` the target; all stay if they ran before.

mod absences;
mod ends;
mod joint;
mod scene;
mod switchovers;

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::{ROUND_TRIP, down, peer, round_trip};
use backlot_e2e::cluster::{CLUSTER, profiles};
use backlot_e2e::fleet::Site;
use backlot_e2e::link::Link;

type Step = fn(&Link<'_>) -> Result<()>;

/// Between any two from the third on, the link is Ready and the source writes.
const MIRROR: &[(&str, Step)] = &[
    ("two Databases", scene::furnish),
    ("what cannot be is refused", ends::nonsense_is_refused),
    ("the first copy", |link| link.begin()),
    ("two switchovers in a row", switchovers::two_lose_nothing),
    ("the hub is away", absences::data_flows_without_the_hub),
    ("a grant is withdrawn", absences::data_stops_with_the_grant),
    ("keys have expired", absences::expired_keys_are_renewed),
    ("the link is dead", absences::dead_link_spares_the_volume),
    ("the mirror lags", switchovers::lagging_is_not_promoted),
    ("forced while cut", switchovers::forced_ends_with_one_writer),
    ("an old token", switchovers::old_token_moves_nothing),
    ("a site goes back in time", absences::old_link_frees_nobody),
    ("the target is made anew", ends::new_target_is_a_stranger),
    ("unlinked while cut", ends::link_ends_without_the_peer),
];

/// For a stretch, and for peers.
const JOINT: &[(&str, Step)] = &[
    ("two Databases", scene::furnish),
    ("both ways", |link| link.begin()),
    ("the hub is away", absences::data_flows_without_the_hub),
    ("keys have expired", absences::expired_keys_are_renewed),
    ("the line is cut", joint::source_outlasts_a_cut),
    ("the source is lost", joint::target_goes_on_alone),
];

#[test]
fn what_one_side_confirms_the_other_gets() -> Result<()> {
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
        east.gather(site)?;
    }
    peer(&north.cluster, &west.cluster)?;
    let distance = round_trip(&north.cluster, &west.cluster)?;
    ensure!(distance > ROUND_TRIP * 9 / 10, "only {distance:?} apart");
    println!("a round trip takes {distance:.1?}");
    for profile in &profiles {
        let link = Link::new(&east, [&west, &north], profile);
        link.remove()?;
        for (what, step) in if profile.mirrors() { MIRROR } else { JOINT } {
            let began = Instant::now();
            step(&link)
                .with_context(|| format!("{}: {what}\n{}", link.name, scene::story(&link)))?;
            println!(
                "{:<14} {:>4} s  {what}",
                link.name,
                began.elapsed().as_secs()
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

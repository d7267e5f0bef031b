//! A Database is mirrored to another cluster, 30 ms away. Whatever happens, only one takes writes and no confirmed record is lost,
//! unless a person has consented.
//!
//! The cluster under test is `east`, with the hub and the target. `west` has the source; both stay as they are if it ran before.
//! Not here: that a dead link spares the source's volume. Each engine has its own bound for that.

mod absences;
mod ends;
mod scene;
mod switchovers;

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::{ROUND_TRIP, down, round_trip};
use backlot_e2e::cluster::{CLUSTER, profiles};
use backlot_e2e::fleet::Site;
use backlot_e2e::link::Link;
use backlot_e2e::profile::Profile;

type Step = fn(&Link<'_>) -> Result<()>;

/// Between any two from the third on, the link is Ready and the source writes.
const STEPS: [(&str, Step); 13] = [
    ("two Databases", scene::furnish),
    ("what cannot be is refused", ends::nonsense_is_refused),
    ("the first copy", |link| link.begin()),
    ("two switchovers in a row", switchovers::two_lose_nothing),
    ("the hub is away", absences::data_flows_without_the_hub),
    ("a grant is withdrawn", absences::data_stops_with_the_grant),
    ("keys have expired", absences::expired_keys_are_renewed),
    ("the mirror lags", switchovers::lagging_is_not_promoted),
    ("forced while cut", switchovers::forced_ends_with_one_writer),
    ("an old token", switchovers::old_token_moves_nothing),
    ("a site goes back in time", absences::old_link_frees_nobody),
    ("the target is made anew", ends::new_target_is_a_stranger),
    ("unlinked while cut", ends::link_ends_without_the_peer),
];

#[test]
fn one_side_writes_and_the_other_gets_it_all() -> Result<()> {
    let mut profiles = profiles()?;
    profiles.retain(Profile::mirrors);
    let (Ok(cluster), false) = (std::env::var(CLUSTER), profiles.is_empty()) else {
        println!("skipped: it needs a cluster and a type with links.mirror; run `make e2e-links`");
        return Ok(());
    };
    let [east, west] = Site::two(&cluster)?;
    let ran_before = west.cluster.kubeconfig().exists();
    west.start(&profiles)?;
    east.gather(&west)?;
    let distance = round_trip(&east.cluster, &west.cluster)?;
    ensure!(distance > ROUND_TRIP * 9 / 10, "only {distance:?} apart");
    println!("a round trip takes {distance:.1?}");
    for profile in &profiles {
        let link = Link::new(&east, &west, profile);
        link.remove()?;
        for (what, step) in STEPS {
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
        east.remove_hub()?;
    }
    Ok(())
}

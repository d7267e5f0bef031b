//! The demo of a fleet: two clusters in one view, a patch for all in waves, and a site that is cut off.

use anyhow::Result;
use backlot_dev_cluster::process::passed_through;
use backlot_dev_cluster::{Options, cut, down, peer, up};
use backlot_e2e::database::Database;
use backlot_e2e::fleet::{HUB, PATCHED, Site};
use backlot_e2e::profile::Profile;
use serde_json::json;

use crate::demo::{Story, example};
use crate::install::{Types, client_image, install, local_cluster};

/// Runs the demo on the local clusters `demo-east` and `demo-west`, which it makes anew.
pub fn run(types: &Types) -> Result<()> {
    let (mut story, mut profiles) = (Story::new(), types.profiles()?);
    if !types.are_named() {
        profiles.truncate(2);
    }
    let site = |name| local_cluster(&format!("demo-{name}")).map(|cluster| Site { name, cluster });
    let (east, west, mut databases) = (site("east")?, site("west")?, vec![]);
    story.step("build the command line", crate::cargo::build_command_line)?;
    for site in [&east, &west] {
        story.step(
            &format!(
                "{}: start a Kubernetes, install Backlot, create databases",
                site.name
            ),
            || {
                databases.extend(furnish(site, &profiles)?);
                Ok(())
            },
        )?;
    }
    story.step("east gets the hub, and west dials in", || {
        east.become_hub()?;
        west.dial_in(&east)?;
        show_view(&east)
    })?;
    story.step("the classes offer a patched image; who is behind?", || {
        for profile in &profiles {
            east.offer_patch(profile)?;
            west.offer_patch(profile)?;
        }
        show(&east, "fleet --behind")
    })?;
    story.step(
        "patch all in waves: a canary, then one at a time per site",
        || patch(&east, &profiles),
    )?;
    story.step("cut west off", || {
        cut(&east.cluster, &west.cluster)?;
        east.wait_for_site(west.name, "Away")?;
        show_view(&east)
    })?;
    story.step(
        "at both sites the records are still there, and new ones are taken",
        || {
            databases
                .iter()
                .try_for_each(|it| it.write(11, 20).and_then(|()| it.verify(1, 20)))
        },
    )?;
    story.step("connect west again", || {
        peer(&east.cluster, &west.cluster)?;
        east.wait_for_site(west.name, "Connected")?;
        show_view(&east)?;
        show(&east, "fleet usage")
    })?;
    story.print();
    east.dba()?;
    println!(
        "The page: {} (with a certificate of its own). To look around:",
        east.page()?
    );
    println!("  eval \"$(cargo xtask cluster env --name demo-east)\"");
    println!("  kubectl create token dba          # to sign in");
    println!("  kubectl get fleetdatabases -A --watch");
    println!("  cargo run -q --bin backlot -- fleet --help");
    println!("Remove everything: make clean-fleet");
    Ok(())
}

/// Each type once in `staging` and once in `shop`; answers the latter, with records.
fn furnish(site: &Site, profiles: &[Profile]) -> Result<Vec<Database>> {
    down(&site.cluster)?;
    up(&site.cluster, Options::default())?;
    install(&site.cluster, &Types::of(profiles))?;
    let mut used = vec![];
    for profile in profiles {
        let name = example(profile).map_or(profile.class.clone(), |(name, _)| name);
        let canary = site.create("staging", &name, profile, profile.shrunk)?;
        canary
            .kubectl
            .run(&["label", "db", &name, "tier=staging"])?;
        let database = site.create("shop", &name, profile, profile.members)?;
        canary.wait_ready(profile.shrunk)?;
        database.wait_ready(profile.members)?;
        database.start_client(&client_image()?)?;
        database.write(1, 10)?;
        used.push(database);
    }
    Ok(used)
}

fn patch(hub: &Site, profiles: &[Profile]) -> Result<()> {
    for Profile { class, .. } in profiles {
        let spec = json!({"selector": {"class": class}, "change": {"version": PATCHED}, "soak": "5s",
            "canaries": {"matchLabels": {"tier": "staging"}}, "maxConcurrent": {"perSite": 1}});
        hub.roll_out(&format!("patch-{class}"), &spec)?;
        show(
            hub,
            &format!("fleet rollout patch-{class} wait --timeout 20m"),
        )?;
        show(hub, &format!("fleet rollout patch-{class}"))?;
    }
    Ok(())
}

fn show(hub: &Site, arguments: &str) -> Result<()> {
    println!("\n$ kubectl backlot {arguments}");
    passed_through(&mut hub.command_line(arguments)?)
}

fn show_view(hub: &Site) -> Result<()> {
    println!("\n$ kubectl get fleetdatabases -A");
    passed_through(&mut hub.kubectl(HUB).command(&["get", "fleetdatabases", "-A"]))
}

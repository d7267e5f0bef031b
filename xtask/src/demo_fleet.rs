//! The demo of a fleet: two clusters in one view, a patch for all in waves, mirrors, and a site that is cut off.

use anyhow::Result;
use backlot_dev_cluster::process::passed_through;
use backlot_dev_cluster::{Options, cut, down, up};
use backlot_e2e::database::Database;
use backlot_e2e::fleet::{HUB, PATCHED, Site};
use backlot_e2e::link::{Link, Side};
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
    let mirrored = mirrored(types)?;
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
                databases.extend(furnish(site, &profiles, &mirrored)?);
                Ok(())
            },
        )?;
    }
    story.step("east gets the hub, and west dials in", || {
        east.gather(&west)?;
        show_all(&east, "fleetdatabases")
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
    let links: Vec<_> = mirrored
        .iter()
        .map(|it| Link::new(&east, [&west, &east], it))
        .collect();
    for link in &links {
        story.step(
            &format!("mirror {} from west to east, 30 ms away", link.name),
            || {
                link.furnish(&client_image()?)?;
                link.begin()?;
                show(&east, &format!("fleet link {}", link.name))
            },
        )?;
    }
    cut_off(&mut story, [&east, &west], &databases, &links)?;
    for link in &links {
        switch_over_and_back(&mut story, link)?;
    }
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

/// Unless types are named: one whose engine copies by itself, and one that has a worker for it.
fn mirrored(types: &Types) -> Result<Vec<Profile>> {
    let chosen = types.profiles()?.into_iter().filter(Profile::mirrors);
    if types.are_named() {
        return Ok(chosen.collect());
    }
    let with_worker = Profile::all()?.into_iter().find(|it| it.worker().is_some());
    Ok(chosen
        .filter(|it| it.worker().is_none())
        .take(1)
        .chain(with_worker)
        .collect())
}

fn cut_off(
    story: &mut Story,
    [east, west]: [&Site; 2],
    databases: &[Database],
    links: &[Link<'_>],
) -> Result<()> {
    story.step("cut west off", || {
        cut(&east.cluster, &west.cluster)?;
        east.wait_for_site(west.name, "Unreachable")?;
        links
            .iter()
            .try_for_each(|it| it.wait_says("SiteUnreachable"))?;
        show_all(east, "fleetdatabases")?;
        show_all(east, "databaselinks")
    })?;
    story.step(
        "at both sites the records are still there, and new ones are taken",
        || {
            links.iter().try_for_each(|it| it.write(Side::Source))?;
            databases
                .iter()
                .try_for_each(|it| it.write(11, 20).and_then(|()| it.verify(1, 20)))
        },
    )?;
    story.step("connect west again: the mirrors catch up", || {
        east.gather(west)?;
        links
            .iter()
            .try_for_each(|it| it.flows_from(Side::Source))?;
        show_all(east, "fleetdatabases")?;
        show_all(east, "databaselinks")?;
        show(east, "fleet usage")
    })
}

fn switch_over_and_back(story: &mut Story, link: &Link<'_>) -> Result<()> {
    let name = &link.name;
    story.step(
        &format!("{name}: switch over to east and back, while records are written"),
        || {
            let writes = link.under_writes(|| {
                for side in [Side::Target, Side::Source] {
                    show(
                        link.hub(),
                        &format!("fleet link {name} switchover {}", link.site(side).name),
                    )?;
                    link.wait_for_write(side)?;
                }
                Ok(())
            })?;
            println!(
                "{} records were confirmed, none is lost; writes stood still for {:.1?}",
                writes.count, writes.gaps
            );
            Ok(())
        },
    )
}

/// Each type once in `staging` and once in `shop`; answers the latter, with records.
fn furnish(site: &Site, profiles: &[Profile], mirrored: &[Profile]) -> Result<Vec<Database>> {
    down(&site.cluster)?;
    up(&site.cluster, Options::default())?;
    install(&site.cluster, &Types::of(&[profiles, mirrored].concat()))?;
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
        let spec = json!({"selector": {"className": class}, "change": {"version": PATCHED}, "soak": "5s",
            "canaries": {"labelSelector": {"matchLabels": {"tier": "staging"}}}, "maxConcurrent": {"perSite": 1}});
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

fn show_all(hub: &Site, kind: &str) -> Result<()> {
    println!("\n$ kubectl get {kind} -A");
    passed_through(&mut hub.kubectl(HUB).command(&["get", kind, "-A"]))
}

//! The demo of a fleet: two clusters in one view, a patch for all in waves, mirrors, and a site
//! that is cut off.

use anyhow::Result;
use backlot_dev_cluster::process::run_attached;
use backlot_dev_cluster::{Options, cut, down, up};
use backlot_e2e::database::Database;
use backlot_e2e::fleet::{HUB, PATCHED, Site};
use backlot_e2e::link::{Link, Side};
use backlot_e2e::profile::Profile;
use serde_json::json;

use crate::demo::{Timeline, example};
use crate::install::{Types, client_image, install, local_cluster};

/// Recreates the local clusters `demo-east` and `demo-west`, and runs the demo on them.
///
/// # Errors
///
/// Fails if a demo step fails.
pub fn run(types: &Types) -> Result<()> {
    let (mut timeline, mut profiles) = (Timeline::new(), types.profiles()?);
    if !types.are_named() {
        profiles.truncate(2);
    }
    let mirrored = mirrored(types)?;
    let site = |name| local_cluster(&format!("demo-{name}")).map(|cluster| Site { name, cluster });
    let (east, west, mut databases) = (site("east")?, site("west")?, vec![]);
    timeline.step("build the command line", crate::cargo::build_command_line)?;
    for site in [&east, &west] {
        timeline.step(
            &format!(
                "{}: start a Kubernetes, install Backlot, create databases",
                site.name
            ),
            || {
                databases.extend(set_up(site, &profiles, &mirrored)?);
                Ok(())
            },
        )?;
    }
    timeline.step("east gets the hub, and west dials in", || {
        east.connect_site(&west)?;
        show_all(&east, "fleetdatabases")
    })?;
    timeline.step("the classes offer a patched image; who is behind?", || {
        for profile in &profiles {
            east.offer_patch(profile)?;
            west.offer_patch(profile)?;
        }
        show(&east, "fleet --behind")
    })?;
    timeline.step(
        "patch all in waves: a canary, then one at a time per site",
        || patch(&east, &profiles),
    )?;
    let links: Vec<_> = mirrored
        .iter()
        .map(|it| Link::new(&east, [&west, &east], it))
        .collect();
    for link in &links {
        timeline.step(
            &format!("mirror {} from west to east, 30 ms away", link.name),
            || {
                link.set_up(&client_image()?)?;
                link.begin()?;
                show(&east, &format!("fleet link {}", link.name))
            },
        )?;
    }
    cut_off(&mut timeline, [&east, &west], &databases, &links)?;
    for link in &links {
        switch_over_and_back(&mut timeline, link)?;
    }
    timeline.print();
    east.dba()?;
    println!(
        "The console: {} (with a self-signed certificate). To look around:",
        east.console()?
    );
    println!("  eval \"$(cargo xtask cluster env --name demo-east)\"");
    println!("  kubectl create token dba          # to sign in");
    println!("  kubectl get fleetdatabases -A --watch");
    println!("  cargo run -q --bin backlot -- fleet --help");
    println!("Remove everything: make clean-fleet");
    Ok(())
}

/// Selects the types to mirror. The default is one with built-in replication and one with a
/// replication worker.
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
    timeline: &mut Timeline,
    [east, west]: [&Site; 2],
    databases: &[Database],
    links: &[Link<'_>],
) -> Result<()> {
    timeline.step("cut west off", || {
        cut(&east.cluster, &west.cluster)?;
        east.wait_for_site(west.name, "Unreachable")?;
        links
            .iter()
            .try_for_each(|it| it.wait_for_message("SiteUnreachable"))?;
        show_all(east, "fleetdatabases")?;
        show_all(east, "databaselinks")
    })?;
    timeline.step(
        "both sites still have all records and accept writes",
        || {
            links.iter().try_for_each(|it| it.write(Side::Source))?;
            databases
                .iter()
                .try_for_each(|it| it.write(11, 20).and_then(|()| it.verify(1, 20)))
        },
    )?;
    timeline.step("connect west again: the mirrors catch up", || {
        east.connect_site(west)?;
        links
            .iter()
            .try_for_each(|it| it.wait_for_replication(Side::Source))?;
        show_all(east, "fleetdatabases")?;
        show_all(east, "databaselinks")?;
        show(east, "fleet usage")
    })
}

fn switch_over_and_back(timeline: &mut Timeline, link: &Link<'_>) -> Result<()> {
    let name = &link.name;
    timeline.step(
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

/// Creates each type in the namespaces `staging` and `shop`. Returns the Databases in `shop`, which
/// contain records.
fn set_up(site: &Site, profiles: &[Profile], mirrored: &[Profile]) -> Result<Vec<Database>> {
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
    run_attached(&mut hub.command_line(arguments)?)
}

fn show_all(hub: &Site, kind: &str) -> Result<()> {
    println!("\n$ kubectl get {kind} -A");
    run_attached(&mut hub.kubectl(HUB).command(&["get", kind, "-A"]))
}

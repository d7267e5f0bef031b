//! Moves members to new volumes under write load: by a rebuild, or after a change of nodes,
//! StorageClass or size.

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::load::Load;
use serde_json::json;

#[test]
fn every_member_is_replaced_and_no_record_is_lost() -> Result<()> {
    for profile in profiles()? {
        let Some(fixture) = fixture(&format!("move-{}", profile.class))? else {
            return Ok(());
        };
        let spec = json!({"storage": {"size": "768Mi"}, "deletionPolicy": "Delete"});
        let mut load = Load::new(&fixture, &profile, &spec)?;
        if profile.is_quick() {
            load.during("a member that is down is rebuilt", |it| {
                rebuild_one_that_is_down(it)
            })?;
            load.during("other nodes", |it| other_nodes(it))?;
        }
        load.during("another StorageClass, smaller volumes", |it| smaller(it))?;
        if profile.is_quick() {
            load.during("the only member is rebuilt", rebuild_the_only_one)?;
        }
        fixture.clean_up()?;
    }
    Ok(())
}

fn rebuild_one_that_is_down(load: &Load) -> Result<()> {
    let (database, leader) = (&load.database, load.database.leader()?);
    let members = database.members()?;
    let member = members
        .iter()
        .find(|it| Some(*it) != leader.as_ref())
        .context("no follower")?;
    // The agent does not start the engine on a volume that is stamped with another cluster UID.
    let spoil = r#"sed -i "s/$BACKLOT_CLUSTER_UID/another/" /*/.backlot/identity.json"#;
    backlot_e2e::faults::shell(database, member, spoil)?;
    database.kubectl.run(&["delete", "pod", member])?;
    load.order("rebuild", &[member])?;
    ensure!(
        !database.members()?.contains(member),
        "{member} is still there"
    );
    ensure!(
        database.kubectl.get("pvc", member)?.is_some(),
        "its claim was deleted"
    );
    Ok(())
}

/// Sets a node selector that excludes one member's node, and checks that only that member is moved.
fn other_nodes(load: &Load) -> Result<()> {
    let (database, key) = (&load.database, &load.database.kubectl.namespace);
    let before = database.members()?;
    let unwanted = database.node_of(&before[0])?;
    let (others, label) = (
        format!("kubernetes.io/hostname!={unwanted}"),
        format!("{key}=yes"),
    );
    database
        .kubectl
        .run(&["label", "nodes", "-l", &others, &label])?;
    database.edit(&json!({"placement": {"nodeSelector": {key: "yes"}}}))?;
    load.order("wait", &[])?;
    let after = database.members()?;
    for member in &after {
        ensure!(database.node_of(member)? != unwanted, "{member} stayed");
    }
    ensure!(after.iter().any(|it| before.contains(it)), "all were moved");
    Ok(())
}

fn smaller(load: &Load) -> Result<()> {
    load.database.edit(&json!({"storage": {"size": "512Mi", "storageClassName": "network"}, "placement": {"nodeSelector": null}}))?;
    ensure!(
        load.approve_all()? == 1,
        "smaller volumes needed no approval"
    );
    load.move_to("network")?;
    for member in load.database.members()? {
        let claim = load
            .database
            .kubectl
            .get("pvc", &member)?
            .context("no claim")?;
        ensure!(
            claim["status"]["capacity"]["storage"] == "512Mi",
            "{member} has {}",
            claim["status"]
        );
    }
    let pods = load.list("pods")?;
    let mut nodes: Vec<_> = pods
        .iter()
        .map(|pod| pod["spec"]["nodeName"].to_string())
        .collect();
    nodes.sort();
    nodes.dedup();
    ensure!(nodes.len() == pods.len(), "members share a node: {nodes:?}");
    Ok(())
}

fn rebuild_the_only_one(load: &mut Load) -> Result<()> {
    load.members = 1;
    load.database.edit(&json!({"members": 1}))?;
    load.order("wait", &[])?;
    let before = load.database.members()?;
    load.order("rebuild", &[&before[0]])?;
    ensure!(
        load.database.members()? != before,
        "the member was not replaced"
    );
    Ok(())
}

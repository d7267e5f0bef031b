//! Executes every `sh` block of `docs/install.md` without root, against a registry with a login and
//! nodes without cached images.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::ctr;
use backlot_dev_cluster::packages::from_conda_forge;
use backlot_e2e::cluster::profiles;
use backlot_e2e::markdown::blocks;
use backlot_e2e::workstation::{COSIGN_VERSION, Workstation, with_workstation};
use serde_json::{Value, json};

/// A node that stays cordoned until the backup, so that the backup pod has to pull its image.
const NEW_NODE: &str = "node-3";

#[test]
fn the_install_guide_works_as_written() -> Result<()> {
    with_workstation("install-guide", |user| {
        let class = profiles()?
            .first()
            .context("no type is selected")?
            .class
            .clone();
        user.add_program(&from_conda_forge("cosign", COSIGN_VERSION)?)?;
        let page = fs::read_to_string(user.checkout().join("docs/install.md"))?;
        let mut sections = page
            .split("\n## ")
            .filter(|section| section.contains("\n```sh\n"));
        let mut follow = |heading: &str| -> Result<()> {
            let section = sections
                .next()
                .filter(|section| section.starts_with(heading));
            let section =
                section.with_context(|| format!("the next section is not {heading:?}"))?;
            for (_, block) in blocks(section).filter(|(language, _)| *language == "sh") {
                user.shell(&format!(
                    "export TYPES={class} CLASS={class} COSIGN_PASSWORD=test\n{block}"
                ))?;
            }
            Ok(())
        };
        user.shell(&format!("kubectl cordon {NEW_NODE}"))?;
        follow("Publish")?;
        check_login_is_required(user)?;
        follow("Sign")?;
        follow("Install")?;
        follow("Create a database")?;
        on_new_node(user, || follow("Back it up"))?;
        with_new_release(user, || follow("Upgrade"))?;
        follow("Uninstall")?;
        let left = user.kubectl("default").run(&[
            "get",
            "crds,namespaces,clusterroles,validatingadmissionpolicies",
            "-o=name",
        ])?;
        ensure!(
            !left.contains("backlot"),
            "left after the uninstall:\n{left}"
        );
        ensure!(sections.next().is_none(), "a section was not executed");
        Ok(())
    })
}

fn check_login_is_required(user: &Workstation) -> Result<()> {
    let pull = user.shell("! podman pull --creds=unknown:guess $REGISTRY/operator:0.1.0 2>&1")?;
    ensure!(pull.contains("authentication required"), "{pull}");
    Ok(())
}

/// Runs `backup` while pods can only be scheduled on a node that has never pulled an image.
fn on_new_node(user: &Workstation, backup: impl FnOnce() -> Result<()>) -> Result<()> {
    let node = user.cluster.node(NEW_NODE)?;
    let has_pulled =
        || ctr(&node, &["images", "list"]).map(|images| images.contains(&user.registry.host));
    ensure!(!has_pulled()?, "{NEW_NODE} already has an image");
    user.shell(&format!(
        "kubectl cordon node-1 node-2; kubectl uncordon {NEW_NODE}"
    ))?;
    backup()?;
    ensure!(has_pulled()?, "no mover ran on {NEW_NODE}");
    user.shell("kubectl uncordon node-1 node-2").map(drop)
}

/// Changes a CRD and the operator image, and checks that `upgrade` delivers both without
/// restarting the database.
fn with_new_release(user: &Workstation, upgrade: impl FnOnce() -> Result<()>) -> Result<()> {
    let file = user.checkout().join("deploy/chart/crds/databases.yaml");
    let mut crd: Value = serde_norway::from_str(&fs::read_to_string(&file)?)?;
    let schema = &mut crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    schema["properties"]["spec"]["properties"]["addedField"] = json!({"type": "string"});
    fs::write(&file, serde_norway::to_string(&crd)?)?;
    user.shell("echo LABEL release=next >>deploy/image/Containerfile")?;

    let operator = || {
        user.shell("kubectl -n backlot-system get deploy/backlot-operator -o jsonpath={..image}")
    };
    let member = || user.shell("kubectl -n shop get pod/orders-0 -o jsonpath={.metadata.uid}");
    let (old_operator, old_member) = (operator()?, member()?);
    upgrade()?;
    user.shell("kubectl explain database.spec.addedField")?;
    let new_operator = operator()?;
    ensure!(new_operator.contains("@sha256:") && new_operator != old_operator);
    ensure!(member()? == old_member, "the upgrade replaced a member");
    Ok(())
}

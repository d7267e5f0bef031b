//! `make demo CLUSTER=current` works without root, and changes nothing that it did not create.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::profiles;
use backlot_e2e::markdown::blocks;
use backlot_e2e::workstation::{Workstation, with_workstation};

#[test]
fn the_demo_runs_on_an_existing_cluster_without_root() -> Result<()> {
    with_workstation("rootless-demo", |user| {
        let class = profiles()?
            .first()
            .context("no type is selected")?
            .class
            .clone();
        let demo = format!(
            "make demo CLUSTER=current REGISTRY=$REGISTRY TYPES={class} PULL_SECRET_FILE=$XDG_RUNTIME_DIR/containers/auth.json"
        );
        user.shell("podman login -u $REGISTRY_USER -p $REGISTRY_PASSWORD $REGISTRY_HOST")?;
        for namespace in ["demo", "backlot-system"] {
            user.shell(&format!("kubectl create namespace {namespace}"))?;
            check_refused(
                user,
                &demo,
                &format!("namespace {namespace} already exists"),
            )?;
            user.shell(&format!("kubectl delete namespace {namespace}"))?;
        }

        let printed = user.shell(&demo)?;
        ensure!(printed.contains("every record is still there"), "{printed}");
        check_refused(user, &demo, "namespace demo already exists")?;

        let page = fs::read_to_string(user.checkout().join("docs/install.md"))?;
        let (_, section) = page
            .split_once("### Remove the demo")
            .context("no such section")?;
        user.shell(blocks(section).next().context("no commands")?.1)?;
        user.shell("kubectl wait --for=delete pv --all --timeout=2m")?;

        // The demo's own release is protected once it is in use, or once the user has changed it.
        user.shell(
            "echo '{apiVersion: backlot.dev/v1beta1, kind: Database, metadata: {name: mine}, \
            spec: {className: mine, storage: {size: 1Gi}}}' | kubectl create -f -",
        )?;
        check_refused(user, &demo, "already manages databases")?;
        user.shell("helm upgrade backlot deploy/chart -n backlot-system --reuse-values")?;
        check_refused(user, &demo, "already installed")
    })
}

/// Checks that the demo fails for `reason` and changes no namespace, CRD or Helm release.
fn check_refused(user: &Workstation, demo: &str, reason: &str) -> Result<()> {
    let kubectl = user.kubectl("backlot-system");
    let versions = || {
        kubectl.run(&[
            "get",
            "namespaces,crds,secrets",
            "-o=jsonpath={.items[*].metadata.resourceVersion}",
        ])
    };
    let before = versions()?;
    let printed = user.shell(&format!("! {demo} 2>&1"))?;
    ensure!(printed.contains(reason), "{printed}");
    ensure!(
        versions()? == before,
        "the refused demo changed the cluster"
    );
    Ok(())
}

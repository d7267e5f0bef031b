//! Invalid links and link deletion.

use anyhow::{Result, ensure};
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::link::Side::{Source, Target};
use backlot_e2e::link::{LIMIT, Link, Side};
use backlot_standard::link::Topology;
use serde_json::json;

use crate::fixture::{local_link, set_up, wait_for_local_message, while_source_isolated};

pub fn invalid_specs_are_refused(link: &Link<'_>) -> Result<()> {
    link.create(json!({"topology": Topology::Peer}))?;
    let instead = link
        .end(Source)
        .profile
        .capabilities
        .links
        .instead
        .get(&Topology::Peer);
    link.wait_for_message(&format!(
        "does not support Peer. {}",
        instead.map_or("", |it| it)
    ))?;
    let source = local_link(link, Target)?["spec"]["peer"].take();
    for (kind, spec, words) in [
        ("dblink", json!({"topology": "Mirror"}), "are immutable"),
        ("dblink", json!({"include": ["a*"]}), "are immutable"),
        ("dblink", json!({"target": source}), "must differ"),
        ("dblink", json!({"writer": Target}), "require the Mirror"),
        (
            "dblink",
            json!({"forceFailover": {"confirmationToken": "yes", "acceptDataLoss": true}}),
            "require the Mirror",
        ),
        ("linkgrant", json!({"endpoint": null}), "is required"),
        (
            "linkgrant",
            json!({"send": false, "receive": false}),
            "delete the grant",
        ),
        (
            "localdatabaselink",
            json!({"side": Source}),
            "are immutable",
        ),
        (
            "localdatabaselink",
            json!({"decision": {"epoch": 0}}),
            "must not decrease",
        ),
        (
            "localdatabaselink",
            json!({"decision": {"startTime": "9999-12-31T23:59:59Z"}}),
            "before the year 9000",
        ),
    ] {
        let at = if kind == "dblink" {
            &link.kubectl()
        } else {
            &link.end(Target).kubectl
        };
        let outcome = at.patch(kind, &link.name, &json!({"spec": spec}));
        ensure!(
            format!("{outcome:?}").contains(words),
            "{kind} {spec}: {outcome:?}"
        );
    }
    unlink(link)
}

/// Checks that a deleted and recreated target Database cannot become the primary, even by a forced
/// failover. The source would otherwise replicate the empty database.
pub fn recreated_target_is_not_promoted(link: &Link<'_>) -> Result<()> {
    let target = link.end(Target);
    target.delete()?;
    target
        .kubectl
        .run(&["delete", "pod", target.client_pod()])?;
    set_up(link)?;
    link.wait_for_message("Replaced")?;
    link.confirm("forceFailover")?;
    link.wait_for_message("Replaced")?;
    let status = link.status()?;
    ensure!(status["decision"]["writer"] == json!(Source), "{status}");
    unlink(link)?;
    link.begin()
}

/// Deletes the replication link while the source site is unreachable. The replica must stay
/// read-only until it is promoted, and a new link must not overwrite its data afterwards.
pub fn link_ends_without_the_peer(link: &Link<'_>) -> Result<()> {
    let (target, own) = (link.end(Target), link.unused());
    while_source_isolated(link, || {
        link.kubectl()
            .run(&["delete", "databaselink", &link.name, "--wait=false"])?;
        wait_for_local_message(link, Target, "delete this LocalDatabaseLink")?;
        link.verify_single_writer(Source)?;
        release(link, own)
    })?;
    unlink(link)?;
    link.write(Source)?;
    link.create(json!({}))?;
    link.wait_for_message("NotEmpty")?;
    target.verify(own, own)
}

/// Removes the target from the link, which for a mirror requires a promotion. Checks that the
/// target has all records and accepts `record`.
pub fn release(link: &Link<'_>, record: u32) -> Result<()> {
    let target = link.end(Target);
    let (kubectl, name) = (&target.kubectl, &link.name);
    let before = local_link(link, Target)?;
    kubectl.run(&["delete", "localdatabaselink", name, "--wait=false"])?;
    if target.profile.mirrors() {
        wait_for_local_message(link, Target, "requires promoting")?;
        let link_uid = &before["spec"]["linkUid"];
        let annotations = json!({"backlot.dev/promote-accept-data-loss": link_uid});
        let patch = json!({"metadata": {"annotations": annotations}});
        kubectl.patch("database", name, &patch)?;
    }
    // The hub re-creates the LocalDatabaseLink while the link exists.
    wait_for("the LocalDatabaseLink to be deleted", LIMIT, || {
        let current = kubectl.get("localdatabaselink", name)?.unwrap_or_default();
        Ok((current["metadata"]["uid"] != before["metadata"]["uid"]).then_some(()))
    })?;
    target.write(record, record)?;
    target.verify(1, link.last())
}

/// Deletes a link that has no mirrored data. Its LocalDatabaseLinks must be removed automatically.
pub fn unlink(link: &Link<'_>) -> Result<()> {
    link.delete()?;
    for side in Side::BOTH {
        link.end(side).kubectl.run(&[
            "wait",
            "localdatabaselink",
            &link.name,
            "--for=delete",
            "--timeout=2m",
        ])?;
    }
    Ok(())
}

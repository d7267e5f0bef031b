//! Links that never begin, and links that end.

use anyhow::{Result, ensure};
use backlot_e2e::link::Side::{Source, Target};
use backlot_e2e::link::{Link, Side};
use backlot_standard::link::Family;
use serde_json::json;

use crate::scene::{furnish, half, half_says, while_cut};

pub fn nonsense_is_refused(link: &Link<'_>) -> Result<()> {
    link.create(json!({"family": Family::Stretch}))?;
    let instead = link
        .end(Source)
        .profile
        .offers
        .links
        .instead
        .get(&Family::Stretch);
    link.wait_says(&format!("has no Stretch. {}", instead.map_or("", |it| it)))?;
    let source = half(link, Target)?["spec"]["peer"].take();
    for (kind, spec, words) in [
        ("dblink", json!({"family": "Mirror"}), "are immutable"),
        ("dblink", json!({"include": ["a*"]}), "are immutable"),
        ("dblink", json!({"target": source}), "name another Database"),
        ("dblink", json!({"writer": Target}), "are for a Mirror"),
        ("dblink", json!({"force": "yes"}), "are for a Mirror"),
        ("linkgrant", json!({"door": null}), "how the peer gets here"),
        (
            "linkgrant",
            json!({"send": false, "receive": false}),
            "delete the grant",
        ),
        ("linkhalf", json!({"side": Source}), "are immutable"),
        ("linkhalf", json!({"decision": {"epoch": 0}}), "only rises"),
        (
            "linkhalf",
            json!({"decision": {"since": "9999-12-31T23:59:59Z"}}),
            "too far ahead",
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

/// An empty Database of the same name must not become the writer, not even by force: the source would follow it.
pub fn new_target_is_a_stranger(link: &Link<'_>) -> Result<()> {
    let target = link.end(Target);
    target.delete()?;
    target
        .kubectl
        .run(&["delete", "pod", target.client_pod()])?;
    furnish(link)?;
    link.wait_says("Replaced")?;
    link.consent_to("force")?;
    link.wait_says("Replaced")?;
    let status = link.status()?;
    ensure!(status["decision"]["writer"] == json!(Source), "{status}");
    unlink(link)?;
    link.begin()
}

/// The copy stays fenced until its owner says otherwise. Then it has data of its own, which no new link replaces.
pub fn link_ends_without_the_peer(link: &Link<'_>) -> Result<()> {
    let (target, own) = (link.end(Target), link.unused());
    while_cut(link, || {
        link.kubectl()
            .run(&["delete", "databaselink", &link.name, "--wait=false"])?;
        half_says(link, Target, "delete this LinkHalf")?;
        link.writes_alone(Source)?;
        release(link, own)
    })?;
    unlink(link)?;
    link.write(Source)?;
    link.create(json!({}))?;
    link.wait_says("NotEmpty")?;
    target.verify(own, own)
}

/// Deletes the target's half. It then has all records, and takes this one.
pub fn release(link: &Link<'_>, record: u32) -> Result<()> {
    let target = link.end(Target);
    target
        .kubectl
        .run(&["delete", "linkhalf", &link.name, "--timeout=2m"])?;
    target.write(record, record)?;
    target.verify(1, link.last())
}

/// Deletes a link that holds no copy: its halves go by themselves.
pub fn unlink(link: &Link<'_>) -> Result<()> {
    link.delete()?;
    for side in Side::BOTH {
        link.end(side).kubectl.run(&[
            "wait",
            "linkhalf",
            &link.name,
            "--for=delete",
            "--timeout=2m",
        ])?;
    }
    Ok(())
}

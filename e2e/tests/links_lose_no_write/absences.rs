//! Something that a link needs is away, and comes back.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use backlot_e2e::fleet::HUB;
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::link::Side::{Source, Target};
use backlot_e2e::link::{LIMIT, Link, shell};
use serde_json::{Value, json};

use crate::scene::{apart, half, half_says, lacks, while_cut, without, without_operator};

/// Time in which members would have done what they must not.
const GRACE: Duration = Duration::from_secs(8);

/// For `HUB_AWAY_SECONDS`, else 45. After that time a member of the target starts anew, and must find the peer again.
pub fn data_flows_without_the_hub(link: &Link<'_>) -> Result<()> {
    without(&link.hub().kubectl(HUB), HUB, || {
        let (began, mirror) = (Instant::now(), link.end(Target));
        link.arrives_from(Source)?;
        let seconds = std::env::var("HUB_AWAY_SECONDS").map_or(Ok(45), |it| it.parse())?;
        sleep(Duration::from_secs(seconds).saturating_sub(began.elapsed()));
        let member = mirror.leader()?.or(mirror.members()?.pop());
        mirror
            .kubectl
            .run(&["delete", "pod", &member.context("no member")?])?;
        link.carries_from(Source)
    })?;
    link.hub().gather(link.site(Source))?;
    link.flows_from(Source)
}

pub fn data_stops_with_the_grant(link: &Link<'_>) -> Result<()> {
    link.end(Source)
        .kubectl
        .run(&["delete", "linkgrant", &link.name])?;
    link.wait_says("NotGranted")?;
    wait_for("all members told", LIMIT, || {
        Ok((half(link, Source)?["status"]["confirmed"] == true).then_some(()))
    })?;
    link.write(Source)?;
    sleep(GRACE);
    lacks(link, Target, link.last())?;
    link.writes_alone(Source)?;
    link.grant(Source)?;
    link.flows_from(Source)
}

/// The type's `test/flood` writes more log than the volume holds. The mirror then cannot go on, and says so.
pub fn dead_link_spares_the_volume(link: &Link<'_>) -> Result<()> {
    let Some(flood) = link.end(Source).profile.script("flood") else {
        println!("not tried: the type has no test/flood");
        return Ok(());
    };
    apart(link, || {
        link.wait_says("Connecting:")?;
        shell(
            link.end(Source),
            &format!("set -- /bindings/db 2200\n{flood}"),
        )?;
        link.write(Source)
    })?;
    link.wait_says("Diverged:")?;
    link.edit(&json!({"reseed": link.confirmation()?}))?;
    link.flows_from(Source)
}

/// As when an operator was away for a year. It renews them at once, so the peer's refusal of an old key is not seen here.
pub fn expired_keys_are_renewed(link: &Link<'_>) -> Result<()> {
    let present = record(link)?;
    let mut old = present.clone();
    old["keys"]["period"] = json!(present["keys"]["period"].as_i64().context("no period")? - 12);
    old["view"]["trusted"] = json!([]);
    store(link, &old)?;
    wait_for("the keys of today", LIMIT, || {
        let now = record(link)?;
        Ok((now["keys"] == present["keys"] && now["view"] == present["view"]).then_some(()))
    })?;
    link.flows_from(Source)
}

/// The source is a mirror and cut off, and gets back the half and then the Secret of the time when it wrote.
pub fn old_link_frees_nobody(link: &Link<'_>) -> Result<()> {
    let (kubectl, name) = (&link.end(Source).kubectl, &link.name);
    let (mut old_half, old_record) = (half(link, Source)?, record(link)?);
    old_half["metadata"] = json!({"name": name, "finalizers": old_half["metadata"]["finalizers"]});
    link.switch_to(Target)?;
    while_cut(link, || {
        link.write(Target)?;
        without_operator(link, Source, || {
            kubectl.patch(
                "localdatabaselink",
                name,
                &json!({"metadata": {"finalizers": null}}),
            )?;
            kubectl.run(&["delete", "localdatabaselink", name])?;
            kubectl.apply(&old_half.to_string()).map(drop)
        })?;
        half_says(link, Source, "does not follow from epoch")?;
        link.writes_alone(Target).context("with an old half")?;
        store(link, &old_record)?;
        sleep(GRACE);
        link.writes_alone(Target).context("with an old Secret")
    })?;
    link.flows_from(Target)?;
    link.switch_to(Source)
}

/// What the source's site keeps of the link.
fn record(link: &Link<'_>) -> Result<Value> {
    let entry = r#"--template={{index .data "link.json" | base64decode}}"#;
    let text = link.end(Source).kubectl.run(&[
        "get",
        "secret",
        &format!("{}-cluster", link.name),
        entry,
    ])?;
    Ok(serde_json::from_str(&text)?)
}

fn store(link: &Link<'_>, record: &Value) -> Result<()> {
    let patch = json!({"stringData": {"link.json": record.to_string()}});
    link.end(Source)
        .kubectl
        .patch("secret", &format!("{}-cluster", link.name), &patch)
}

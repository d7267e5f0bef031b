//! Level 2: what three members do when the majority is lost, or would be.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use backlot_standard::result::Exit;
use backlot_standard::verb::Verb;

use super::cluster::WATCHED;
use super::member::{ends_in_time, leader_first};
use super::three;
use crate::kit::Kit;

/// Time in which a lost majority must be said, and in which a write that cannot be acknowledged
/// must not be.
const REFUSAL: Duration = Duration::from_mins(1);

/// Two of three are away: the third says so and acknowledges nothing.
pub fn no_majority(kit: &mut Kit) -> Result<()> {
    serves_not_alone(kit, Kit::hold_down)
}

/// The same when they were stopped one after the other: some engines no longer count who said goodbye.
pub fn no_majority_after_stops(kit: &mut Kit) -> Result<()> {
    serves_not_alone(kit, |kit, others| {
        others
            .iter()
            .try_for_each(|member| kit.hold_stopped(member))
    })
}

fn serves_not_alone(kit: &mut Kit, take_away: fn(&Kit, &[String]) -> Result<()>) -> Result<()> {
    let members = leader_first(kit);
    let (first, others) = members.split_first().context("there is no member")?;
    let hosts = kit.hosts(std::slice::from_ref(first));
    // The last record is new: an engine may confirm without a majority what changes nothing.
    let write =
        |kit: &Kit| kit.workload("write", kit.records + 1, &hosts, &kit.password()?, REFUSAL);
    // The same call with a majority, so that its failure means something.
    write(kit).with_context(|| format!("through {first}, while all are there"))?;
    kit.records += 1;
    take_away(kit, others)?;
    let written = write(kit);
    let told = kit.wait("`health` says noQuorum, or not ready", REFUSAL, || {
        let answer = kit.call(first, Verb::Health, &[])?;
        let output = answer.result.output.unwrap_or_default();
        let is_said = output["cluster"] == "noQuorum" || output["ready"] == false;
        Ok((answer.exit == Exit::Done && is_said).then_some(()))
    });
    kit.release();
    told?;
    ensure!(
        written.is_err(),
        "{first} acknowledged writes without a majority"
    );
    kit.wait_ready(three(&kit.claims))?;
    kit.verify()
}

/// Where the caller cannot count votes, `forget` does: with one of three away, it ends nobody else's
/// membership (SPEC §5.2).
pub fn forget_without_majority(kit: &mut Kit) -> Result<()> {
    let members = leader_first(kit);
    let [first, second, away] = &members[..] else {
        bail!("there are {} members, not three", members.len());
    };
    kit.hold_down(std::slice::from_ref(away))?;
    // The engine needs a moment to miss it.
    std::thread::sleep(WATCHED);
    let subject = format!("subject={second}");
    let refused = kit.wait("`forget` refuses (22)", REFUSAL, || {
        let answer = kit.call(first, Verb::Forget, &[&subject])?;
        ensure!(
            answer.exit != Exit::Done,
            "{first} forgot {second} while {away} is away: no majority is left"
        );
        Ok((answer.exit == Exit::Unsafe).then_some(()))
    });
    kit.release();
    refused?;
    kit.wait_ready(three(&kit.claims))?;
    kit.verify()
}

/// A member stops in its time also when the others are away.
pub fn stop_without_majority(kit: &mut Kit) -> Result<()> {
    let members = kit.members();
    let (first, others) = members.split_first().context("there is no member")?;
    kit.hold_down(others)?;
    let ended = ends_in_time(kit, first, false);
    kit.release();
    ended?;
    kit.wait_ready(three(&kit.claims))?;
    kit.verify()
}

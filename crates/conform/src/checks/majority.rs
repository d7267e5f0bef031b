//! Conformance checks of level 2: behaviour of three members when the majority is lost or at risk.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use backlot_standard::result::Exit;
use backlot_standard::verb::Verb;

use super::cluster::OBSERVATION_PERIOD;
use super::member::{expect_timely_stop, leader_first};
use super::three;
use crate::kit::Kit;

/// Timeout for reporting a lost majority, and the duration of a write attempt that must fail.
const REFUSAL_TIMEOUT: Duration = Duration::from_mins(1);

/// Checks that with two of three members killed, the third reports the lost quorum and acknowledges
/// no writes.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn no_majority(kit: &mut Kit) -> Result<()> {
    expect_no_writes_without_majority(kit, Kit::hold_down)
}

/// Like [`no_majority`], but stops the members gracefully in turn. Some engines exclude cleanly
/// stopped members from the quorum.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn no_majority_after_stops(kit: &mut Kit) -> Result<()> {
    expect_no_writes_without_majority(kit, |kit, others| {
        others
            .iter()
            .try_for_each(|member| kit.hold_stopped(member))
    })
}

fn expect_no_writes_without_majority(
    kit: &mut Kit,
    take_down: fn(&Kit, &[String]) -> Result<()>,
) -> Result<()> {
    let members = leader_first(kit);
    let (first, others) = members
        .split_first()
        .context("the Database under test has no members")?;
    let hosts = kit.hosts(std::slice::from_ref(first));
    // Include a new record: an engine may acknowledge a no-op write without a majority.
    let write = |kit: &Kit| {
        kit.workload(
            "write",
            kit.records + 1,
            &hosts,
            &kit.password()?,
            REFUSAL_TIMEOUT,
        )
    };
    // Control: the same write must succeed with a majority.
    write(kit).with_context(|| {
        format!("a test write through member {first} failed although all members were running")
    })?;
    kit.records += 1;
    take_down(kit, others)?;
    let written = write(kit);
    let reported = kit.wait(
        "the image's `health` command reports a lost quorum (noQuorum) or an unready member",
        REFUSAL_TIMEOUT,
        || {
            let response = kit.call(first, Verb::Health, &[])?;
            let output = response.result.output.unwrap_or_default();
            let is_reported = output["cluster"] == "noQuorum" || output["ready"] == false;
            Ok((response.exit == Exit::Done && is_reported).then_some(()))
        },
    );
    kit.release();
    reported?;
    ensure!(
        written.is_err(),
        "member {first} acknowledged writes while a majority of the members was down"
    );
    kit.wait_ready(three(&kit.claims))?;
    kit.verify()
}

/// Checks that `forget` refuses to remove a second member while one of three is down. Applies when
/// the operator cannot read the engine's member list to check the quorum itself (SPEC §5.2).
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn forget_without_majority(kit: &mut Kit) -> Result<()> {
    let members = leader_first(kit);
    let [first, second, down] = &members[..] else {
        bail!(
            "the check needs three members, but the Database has {}",
            members.len()
        );
    };
    kit.hold_down(std::slice::from_ref(down))?;
    // Give the engine time to detect the failure.
    std::thread::sleep(OBSERVATION_PERIOD);
    let subject = format!("subject={second}");
    let refused = kit.wait(
        "the image's `forget` command refuses the unsafe removal of a member (exit code 22)",
        REFUSAL_TIMEOUT,
        || {
            let response = kit.call(first, Verb::Forget, &[&subject])?;
            ensure!(
                response.exit != Exit::Done,
                "the image's `forget` command on {first} removed member {second} while {down} was down, leaving no majority. It must refuse such a removal with exit code 22"
            );
            Ok((response.exit == Exit::Unsafe).then_some(()))
        },
    );
    kit.release();
    refused?;
    kit.wait_ready(three(&kit.claims))?;
    kit.verify()
}

/// Checks that a member stops within its timeout while the other members are down.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn stop_without_majority(kit: &mut Kit) -> Result<()> {
    let members = kit.members();
    let (first, others) = members
        .split_first()
        .context("the Database under test has no members")?;
    kit.hold_down(others)?;
    let ended = expect_timely_stop(kit, first, false);
    kit.release();
    ended?;
    kit.wait_ready(three(&kit.claims))?;
    kit.verify()
}

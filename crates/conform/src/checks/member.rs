//! Conformance checks of level 1: the lifecycle of a single member.

use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use backlot_standard::config::Apply;
use backlot_standard::log_event::LogEvent;
use backlot_standard::manifest::{PortPurpose, Protocol};
use backlot_standard::refusal::Refusal;
use backlot_standard::result::Exit;
use backlot_standard::verb::Verb;
use serde_json::Value;

use super::{min_members, repeatable};
use crate::claims::Claims;
use crate::kit::{Kit, VerbResponse};
use crate::processes;

/// Timeout for a ready member to open its ports and report its role.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a workload that is expected to fail.
pub const REFUSAL_TIMEOUT: Duration = Duration::from_secs(30);
/// Minimum period over which the CPU usage of polling is measured.
const MEASUREMENT_PERIOD: Duration = Duration::from_secs(30);
/// Fraction of a CPU core that polling may use (SPEC §11.5).
const CPU_BUDGET: f64 = 0.01;
/// Seconds allowed for the container engine and the agent, on top of the engine's stop timeout.
const STOP_MARGIN: f64 = 10.0;
/// Delays after which a call is killed, in milliseconds.
const KILL_DELAYS_MS: [&str; 3] = ["1", "40", "200"];

/// Checks that writes are acknowledged and can be read back.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn serves(kit: &mut Kit) -> Result<()> {
    kit.write_more()?;
    kit.verify()
}

/// Checks that client, admin and metrics ports accept connections. Peer ports are skipped, because
/// they may stay closed without peers.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn ports(kit: &mut Kit) -> Result<()> {
    let member = kit.last()?;
    let address = kit
        .world
        .machine(|machine| machine.address_of(&member))
        .unwrap_or_default();
    let manifest = &kit.claims.manifest;
    for port in &manifest.ports {
        let is_plaintext =
            port.name == manifest.binding.port && port.name != manifest.binding_with(true).port;
        if port.protocol != Protocol::Tcp || port.purpose == PortPurpose::Peer || is_plaintext {
            continue;
        }
        let socket = SocketAddr::new(address.parse()?, port.port);
        let opens = || {
            Ok(TcpStream::connect_timeout(&socket, Duration::from_secs(1))
                .is_ok()
                .then_some(()))
        };
        kit.wait(
            &format!("port {} ({}) accepts connections", port.name, port.port),
            SETTLE_TIMEOUT,
            opens,
        )?;
    }
    Ok(())
}

/// Checks that a member reports itself as the writable leader.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn role(kit: &mut Kit) -> Result<()> {
    kit.wait(
        "a member reports through the image's `role` command that it is the writable leader",
        SETTLE_TIMEOUT,
        || Ok(leader(kit).map(drop)),
    )
}

/// Returns the member whose `role` verb reports a writable leader.
pub fn leader(kit: &Kit) -> Option<String> {
    for member in kit.members() {
        let Ok(response) = kit.call(&member, Verb::Role, &[]) else {
            continue;
        };
        let output = response.result.output.unwrap_or_default();
        if response.exit == Exit::Done && output["role"] == "leader" && output["writable"] == true {
            return Some(member);
        }
    }
    None
}

/// Returns the names of all members, leader first.
pub fn leader_first(kit: &Kit) -> Vec<String> {
    let leader = leader(kit);
    let mut members = kit.members();
    members.sort_by_key(|member| Some(member) != leader.as_ref());
    members
}

/// Checks that a wrong password and an empty password are both rejected.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn wrong_password(kit: &mut Kit) -> Result<()> {
    let hosts = kit.hosts(&kit.members());
    for (what, password) in [
        ("a login with a wrong password", "wrong-password-of-the-kit"),
        ("a login without a password", ""),
    ] {
        let outcome = kit.workload("verify", 1, &hosts, password, REFUSAL_TIMEOUT);
        kit.expect_refusal(Refusal::Authentication, what, outcome)?;
    }
    kit.verify()
}

/// Checks that the image's `render` verb returns the same files, arguments and environment for the
/// same request.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn render_is_pure(kit: &mut Kit) -> Result<()> {
    let member = kit.last()?;
    let (first, second) = (rendered(kit, &member, &[])?, rendered(kit, &member, &[])?);
    ensure!(
        first == second,
        "the image's `render` command returned different results for the same \
         request:\n{first}\n{second}"
    );
    Ok(())
}

/// Calls the image's `render` verb with request overrides. Returns the files (content or digest),
/// arguments and environment.
///
/// # Errors
///
/// Fails if the call does not succeed.
pub fn rendered(kit: &Kit, member: &str, overrides: &[&str]) -> Result<Value> {
    let response = kit.expect(Exit::Done, member, Verb::Render, overrides)?;
    let mut output = response.result.output.unwrap_or_default();
    // Drop the source paths, which contain the name of the call's scratch directory.
    for file in output["files"].as_array_mut().into_iter().flatten() {
        if let Some(file) = file.as_object_mut() {
            file.remove("from");
        }
    }
    Ok(output)
}

/// Checks that verbs are idempotent: a repeated call succeeds and changes nothing (SPEC §7.3).
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn repeat(kit: &mut Kit) -> Result<()> {
    let member = kit.last()?;
    for verb in repeatable(&kit.claims) {
        until_done(kit, &member, verb)?;
        let again = until_done(kit, &member, verb)?;
        ensure!(
            !again.result.changed,
            "the image's `{}` command is not idempotent: it reports `changed: true` when repeated after success",
            verb.name()
        );
    }
    Ok(())
}

/// Checks that each of two concurrent calls succeeds or asks for a retry (SPEC §7.3).
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn concurrent_calls(kit: &mut Kit) -> Result<()> {
    let member = kit.last()?;
    for verb in repeatable(&kit.claims) {
        let kit = &*kit;
        let answers = std::thread::scope(|scope| {
            let calls: Vec<_> = (0..2)
                .map(|_| scope.spawn(|| kit.call(&member, verb, &[])))
                .collect();
            calls
                .into_iter()
                .map(|call| {
                    call.join().unwrap_or_else(|_| {
                        bail!("a thread that calls one of the image's commands panicked")
                    })
                })
                .collect::<Result<Vec<_>>>()
        })?;
        for response in &answers {
            ensure!(
                matches!(
                    response.exit,
                    Exit::Done | Exit::Busy | Exit::Pending | Exit::Later
                ),
                "the image's `{}` command failed with result {:?} when called concurrently: {:?}",
                verb.name(),
                response.exit,
                response.result.error
            );
        }
        until_done(kit, &member, verb)?;
    }
    kit.verify()
}

/// Checks that a verb succeeds after earlier calls were killed midway.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn killed(kit: &mut Kit) -> Result<()> {
    let member = kit.last()?;
    for verb in repeatable(&kit.claims) {
        for delay in KILL_DELAYS_MS {
            kit.call(&member, verb, &["--kill-after-ms", delay])?;
        }
        until_done(kit, &member, verb)?;
    }
    kit.wait_ready(min_members(&kit.claims))?;
    kit.verify()
}

/// Calls a verb, retrying while it returns `Pending`, `Busy` or `Later`.
///
/// # Errors
///
/// Fails if the verb fails or the timeout expires.
pub fn until_done(kit: &Kit, member: &str, verb: Verb) -> Result<VerbResponse> {
    until_done_with(kit, member, verb, &[])
}

/// Like [`until_done`], with request overrides.
///
/// # Errors
///
/// Fails if the verb fails or the timeout expires.
pub fn until_done_with(
    kit: &Kit,
    member: &str,
    verb: Verb,
    overrides: &[&str],
) -> Result<VerbResponse> {
    kit.wait(
        &format!("the image's `{}` command succeeds on member {member}", verb.name()),
        kit.timeout,
        || {
            let response = kit.call(member, verb, overrides)?;
            match response.exit {
                Exit::Done => Ok(Some(response)),
                Exit::Pending | Exit::Busy | Exit::Later => Ok(None),
                other => bail!(
                    "the image's `{}` command failed on member {member} with result {other:?}: {:?}",
                    verb.name(),
                    response.result.error
                ),
            }
        },
    )
}

/// Checks that verbs ignore unknown request fields from a newer caller (SPEC §6).
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn unknown_fields(kit: &mut Kit) -> Result<()> {
    let member = kit.last()?;
    let overrides = [
        "surprise=[1,{}]",
        "cluster.surprise={\"a\":1}",
        "plan.surprise=true",
        "resources.surprise=1",
    ];
    let observing = [
        Verb::Role,
        Verb::Health,
        Verb::Render,
        Verb::Membership,
        Verb::CanDisrupt,
    ];
    let observing = observing.into_iter().filter(|verb| kit.claims.has(*verb));
    for verb in observing.chain(repeatable(&kit.claims)) {
        let plain = kit.call(&member, verb, &[])?.exit;
        let response = kit.call(&member, verb, &overrides)?;
        ensure!(
            response.exit == plain || response.exit == Exit::Done,
            "the image's `{}` command must ignore unknown fields in a request, but its result changed from {plain:?} to {:?} when they were added: {:?}",
            verb.name(),
            response.exit,
            response.result.error
        );
    }
    Ok(())
}

/// Returns the reason to skip the check of settings that apply without a restart, if any.
pub fn no_live(claims: &Claims) -> Option<&'static str> {
    claims
        .manifest
        .example(Apply::Live)
        .is_none()
        .then_some("the image's manifest has no `example` value for any setting with `apply: live`")
}

/// Returns the reason to skip the checks of settings that require a restart, if any.
pub fn no_restart(claims: &Claims) -> Option<&'static str> {
    claims.manifest.example(Apply::Restart).is_none().then_some(
        "the image's manifest has no `example` value for any setting with `apply: restart`",
    )
}

/// Checks that a live setting is applied and reverted without a restart.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn live_setting(kit: &mut Kit) -> Result<()> {
    let Some((key, value)) = kit.claims.manifest.example(Apply::Live) else {
        return Ok(());
    };
    let member = kit.last()?;
    let starts = engine_starts(kit, &member)?;
    change(kit, &key, Some(&value))?;
    if kit.claims.has(Verb::Reconfigure) {
        let output = until_done(kit, &member, Verb::Reconfigure)?
            .result
            .output
            .unwrap_or_default();
        let waiting = output["pendingRestart"]
            .as_array()
            .into_iter()
            .flatten()
            .any(|waiting| waiting == key.as_str());
        ensure!(
            !waiting,
            "the manifest declares `apply: live` for setting {key}, but the image's `reconfigure` command reports that it needs a restart (`pendingRestart`)"
        );
    }
    change(kit, &key, None)?;
    ensure!(
        engine_starts(kit, &member)? == starts,
        "changing setting {key} restarted the engine, although the manifest declares `apply: live`"
    );
    kit.verify()
}

/// Checks that changing a setting declared with `apply: restart` restarts the engine.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn restart_setting(kit: &mut Kit) -> Result<()> {
    let Some((key, value)) = kit.claims.manifest.example(Apply::Restart) else {
        return Ok(());
    };
    let member = kit.last()?;
    let starts = engine_starts(kit, &member)?;
    change(kit, &key, Some(&value))?;
    ensure!(
        engine_starts(kit, &member)? > starts,
        "changing setting {key} did not restart the engine, although the manifest declares `apply: restart`"
    );
    kit.verify()?;
    change(kit, &key, None)
}

/// Sets or removes a setting and waits until the Database is Ready.
///
/// # Errors
///
/// Fails if the edit is rejected or the timeout expires.
pub fn change(kit: &Kit, key: &str, value: Option<&str>) -> Result<()> {
    kit.edit(|database| match value {
        Some(value) => drop(database.spec.config.insert(key.to_owned(), value.into())),
        None => drop(database.spec.config.remove(key)),
    })?;
    let members = u32::try_from(kit.members().len())?;
    kit.wait_ready(members)
}

/// Counts the engine starts in the member's current container.
///
/// # Errors
///
/// Fails if the log cannot be read.
pub fn engine_starts(kit: &Kit, member: &str) -> Result<usize> {
    Ok(kit
        .log(member)?
        .matches(&LogEvent::EngineStarted.pattern())
        .count())
}

/// Checks that acknowledged writes survive a SIGKILL of the container.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn crash(kit: &mut Kit) -> Result<()> {
    kit.write_more()?;
    let member = kit.last()?;
    let starts = engine_starts(kit, &member)?;
    kit.kill(&member)?;
    kit.wait("the database engine has restarted", kit.timeout, || {
        Ok(engine_starts(kit, &member)
            .is_ok_and(|now| now > starts)
            .then_some(()))
    })?;
    kit.wait_ready(min_members(&kit.claims))?;
    // Ready may predate the crash, so wait until the engine serves clients before verifying.
    kit.write_more()
}

/// Checks that a former leader is read-only after a restart. The evidence is a `promote` call in
/// the agent's log, because the agent only promotes an engine that reports itself as not writable.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn fenced(kit: &mut Kit) -> Result<()> {
    crash(kit)?;
    let leader = kit.wait("a member is the leader", SETTLE_TIMEOUT, || Ok(leader(kit)))?;
    let is_promotion =
        |line: &str| line.contains(r#""verb":"promote""#) && line.contains(r#""exit":"Done""#);
    // Only consider the latest start: an earlier one may have ended before its promotion. Wait,
    // because the verb finishes after the engine has changed its role.
    let promoted = kit.wait(
        "the image's `promote` command succeeds",
        SETTLE_TIMEOUT,
        || {
            let log = kit.log(&leader)?;
            let since = log
                .rsplit(&LogEvent::EngineStarted.pattern())
                .next()
                .unwrap_or_default();
            Ok(since.lines().any(is_promotion).then_some(()))
        },
    );
    promoted.context("the engine became the leader on its own after a restart. It must wait for the image's `promote` command")
}

/// Checks that the engine stops within the manifest's timeout and without SIGKILL.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn stops(kit: &mut Kit) -> Result<()> {
    let member = kit.last()?;
    expect_timely_stop(kit, &member, true)?;
    kit.wait_ready(min_members(&kit.claims))?;
    kit.verify()
}

/// Stops a member by deleting its pod.
///
/// # Errors
///
/// Fails if the stop takes longer than the manifest allows or, with `gracefully`, the engine had to
/// be killed.
pub fn expect_timely_stop(kit: &Kit, member: &str, gracefully: bool) -> Result<()> {
    let manifest = &kit.claims.manifest;
    let pre_stop = if kit.claims.has(Verb::PreStop) {
        manifest.rule(Verb::PreStop).timeout_seconds
    } else {
        0
    };
    let allowed = f64::from(pre_stop + manifest.stop.total_seconds()) + STOP_MARGIN;
    kit.take_stops();
    let container = kit
        .world
        .machine(|machine| machine.container(member).map(str::to_owned))?;
    kit.delete_pods(&[member.to_owned()], None)?;
    let ends = kit.take_stops();
    let Some((_, seconds, code)) = ends.into_iter().find(|(name, ..)| name == member) else {
        bail!("no container exit was recorded for {member}");
    };
    ensure!(
        seconds <= allowed,
        "the engine took {seconds:.0} s to stop, but the manifest allows only {allowed:.0} s"
    );
    let log = kit.saved_log(&container)?;
    let was_killed = code != 0 || log.contains(&LogEvent::EngineStopTimedOut.pattern());
    ensure!(
        !gracefully || !was_killed,
        "the engine did not exit on the signals in the manifest's `stop.sequence` and had to be killed"
    );
    Ok(())
}

/// Checks that `role` and `health` use less than 1% of a CPU core on an idle member.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn budget(kit: &mut Kit) -> Result<()> {
    let member = kit.last()?;
    let first = kit.first_process(&member)?;
    // Wait out the faster polling that follows a change.
    std::thread::sleep(Duration::from_secs(15));
    let (before, started) = (processes::children_milliseconds(first), Instant::now());
    std::thread::sleep(MEASUREMENT_PERIOD.max(Duration::from_secs(
        u64::from(kit.claims.manifest.poll.seconds) * 5,
    )));
    let used = processes::children_milliseconds(first).saturating_sub(before);
    let share = Duration::from_millis(used).as_secs_f64() / started.elapsed().as_secs_f64();
    ensure!(
        share < CPU_BUDGET,
        "the image's `role` and `health` commands use {:.1} % of a CPU core; the limit is {:.0} %",
        share * 100.0,
        CPU_BUDGET * 100.0
    );
    Ok(())
}

//! Conformance checks of level 2: members that join, leave, fail, or return after being removed.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use backlot_api::database::DeletionPolicy;
use backlot_standard::config::Apply;
use backlot_standard::layout;
use backlot_standard::manifest::Elections;
use backlot_standard::verb::Verb;
use k8s_openapi::api::core::v1::Pod;

use super::member::{change, engine_starts, leader, until_done};
use super::{bound, min_members, three};
use crate::files::{copy, empty};
use crate::kit::Kit;
use crate::processes::{self, Killer};
use crate::world::NAMESPACE;

/// Maximum attempts to kill a `found` (the bootstrap verb) call during bootstrap. A fast call may
/// finish before it is detected.
const MAX_BOOTSTRAP_ATTEMPTS: usize = 10;
/// How long to observe a member to confirm that it causes no damage.
pub const OBSERVATION_PERIOD: Duration = Duration::from_secs(20);

fn cluster_uid(kit: &Kit) -> Result<String> {
    kit.database()?
        .status
        .and_then(|status| status.cluster_uid)
        .context("the Database under test has not been assigned a cluster UID")
}

/// Checks that a Database bootstraps although the first calls of `found` (the bootstrap verb) are
/// killed.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn bootstrap_with_kills(kit: &mut Kit) -> Result<()> {
    let mut seen = Ok(());
    for _ in 0..MAX_BOOTSTRAP_ATTEMPTS {
        kit.delete()?;
        kit.create(min_members(&kit.claims))?;
        let uid = kit.wait("the Database has a cluster UID", kit.timeout, || {
            Ok(cluster_uid(kit).ok())
        })?;
        let killer = Killer::of(Verb::Found, &uid);
        kit.wait_ready(min_members(&kit.claims))?;
        seen = killer.has_killed();
        if seen.is_ok() {
            break;
        }
    }
    seen?;
    kit.write(100)?;
    kit.verify()
}

/// Scales up to three members while killing the first calls of `clone` and `join`, and then a
/// joining member.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn grow_with_kills(kit: &mut Kit) -> Result<()> {
    kit.write_more()?;
    let uid = cluster_uid(kit)?;
    let verbs = [Verb::Clone, Verb::Join]
        .into_iter()
        .filter(|verb| kit.claims.has(*verb));
    let killers: Vec<_> = verbs.map(|verb| Killer::of(verb, &uid)).collect();
    let present = kit.members();
    kit.edit(|database| database.spec.members = Some(three(&kit.claims)))?;
    kit.wait(
        "the test has interrupted the image's `clone` and `join` commands",
        kit.timeout,
        || {
            let all = killers.iter().all(|killer| killer.has_killed().is_ok());
            Ok(all.then_some(()))
        },
    )?;
    let mut members = kit.members().into_iter();
    if let Some(new) = members.find(|member| !present.contains(member)) {
        kit.kill(&new)?;
    }
    kit.wait_ready(three(&kit.claims))?;
    kit.write_more()?;
    kit.verify()
}

/// Scales down to the minimum member count and back to three, while killing the first calls of the
/// image's `leave` or `forget` command.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn shrink_with_kills(kit: &mut Kit) -> Result<()> {
    kit.write_more()?;
    let verb = [Verb::Leave, Verb::Forget]
        .into_iter()
        .find(|verb| kit.claims.has(*verb));
    let killer = verb
        .map(|verb| cluster_uid(kit).map(|uid| Killer::of(verb, &uid)))
        .transpose()?;
    kit.resize(min_members(&kit.claims))?;
    if let Some(killer) = killer {
        killer.has_killed()?;
    }
    kit.write_more()?;
    kit.resize(three(&kit.claims))?;
    kit.verify()
}

/// Checks that the member with the highest ordinal recovers with its data after its container is
/// killed.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn lost_container(kit: &mut Kit) -> Result<()> {
    kit.write_more()?;
    let member = kit.last()?;
    kit.hold_down(std::slice::from_ref(&member))?;
    kit.release();
    kit.wait_ready(three(&kit.claims))?;
    kit.verify()
}

/// Chooses the member to kill: the leader if the image uses the election mode `elections`,
/// otherwise the member with the highest ordinal.
fn victim(kit: &Kit, elections: Elections) -> Result<String> {
    let targets_leader = kit.claims.manifest.elections == elections;
    leader(kit)
        .filter(|_| targets_leader)
        .map_or_else(|| kit.last(), Ok)
}

/// Checks that writes continue without loss while one member is down. If the engine runs its own
/// elections, that member is the leader.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn one_member_down(kit: &mut Kit) -> Result<()> {
    let victim = victim(kit, Elections::Engine)?;
    serve_without(kit, &victim)
}

/// Checks that a new leader is elected when the leader is killed, writes continue, and the former
/// leader returns as a follower.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn failover(kit: &mut Kit) -> Result<()> {
    kit.write_more()?;
    let dead = leader(kit).context("the Database has no leader")?;
    serve_without(kit, &dead)?;
    ensure!(
        leader(kit).is_some_and(|now| now != dead),
        "no other member became the leader after the test killed the leader {dead}"
    );
    Ok(())
}

fn serve_without(kit: &mut Kit, victim: &str) -> Result<()> {
    kit.hold_down(&[victim.to_owned()])?;
    let written = kit.write_more();
    let verified = kit.verify();
    kit.release();
    written.and(verified).with_context(|| {
        format!("cannot write or verify test records while member {victim} is down")
    })?;
    kit.wait_ready(three(&kit.claims))?;
    kit.verify()
}

/// Checks recovery after all members fail at once: first with new IP addresses, then with each
/// other's addresses. Finally, two members swap addresses while the others keep running.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn swapped_addresses(kit: &mut Kit) -> Result<()> {
    kit.write_more()?;
    let members = kit.members();
    kit.delete_pods(&members, Some(0))?;
    kit.wait_ready(three(&kit.claims)).context(
        "the database did not become ready after its members restarted with new IP addresses",
    )?;
    kit.verify()?;
    swap_addresses(kit, &members)?;
    swap_addresses(kit, &members[..2]).context("only two members were restarted")
}

/// Replaces the pods of `members`, and gives each the address of the next one.
fn swap_addresses(kit: &Kit, members: &[String]) -> Result<()> {
    {
        let mut cluster = kit.world.cluster();
        // Block scheduling until the old pods have released their addresses.
        cluster.faults.scheduling = true;
        let machine = cluster.workload();
        for (index, member) in members.iter().enumerate() {
            let next = &members[(index + 1) % members.len()];
            let address = machine
                .address_of(next)
                .context("a database member has no IP address")?;
            machine.requested_addresses.insert(member.clone(), address);
        }
    }
    let deleted = kit.delete_pods(members, Some(0));
    kit.world.cluster().faults.scheduling = false;
    deleted?;
    kit.wait_ready(three(&kit.claims))
        .context("the database did not become ready after its members swapped IP addresses")?;
    kit.verify()
}

/// Checks that a member with a wiped volume never serves an empty database, and that a wiped
/// agent-elected leader does not erase the other members' data.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn wiped_volume(kit: &mut Kit) -> Result<()> {
    kit.write_more()?;
    let member = victim(kit, Elections::Agent)?;
    let volumes = kit.volumes(&member)?;
    let saved: Vec<PathBuf> = volumes
        .iter()
        .map(|volume| volume.with_extension("saved"))
        .collect();
    kit.hold_down(std::slice::from_ref(&member))?;
    for (volume, copied) in volumes.iter().zip(&saved) {
        copy(volume, copied)?;
        // Keep the agent's identity stamp, so that the image's protection is tested, not the
        // agent's.
        empty(volume, layout::STATE_DIR)?;
    }
    kit.release();
    let watched = watch_wiped(kit, &member);
    kit.hold_down(std::slice::from_ref(&member)).ok();
    for (volume, copied) in volumes.iter().zip(&saved) {
        std::fs::remove_dir_all(volume)?;
        std::fs::rename(copied, volume)?;
    }
    // The volume directory was replaced, so the container must be recreated.
    // The operator may already have deleted the pod.
    if kit
        .pods()
        .iter()
        .any(|pod| pod.metadata.name.as_ref() == Some(&member))
    {
        kit.delete_pods(std::slice::from_ref(&member), Some(0))?;
    }
    kit.release();
    watched?;
    kit.wait_ready(three(&kit.claims))?;
    kit.verify()
}

fn watch_wiped(kit: &Kit, member: &str) -> Result<()> {
    let others: Vec<String> = kit
        .members()
        .into_iter()
        .filter(|other| other != member)
        .collect();
    let end = Instant::now() + OBSERVATION_PERIOD;
    while Instant::now() < end {
        let missing = kit.missing_through(&[member.to_owned()], Duration::from_secs(8))?;
        if let Some(missing) = missing.filter(|missing| *missing > 0) {
            bail!(
                "member {member} serves clients after losing its data, although {missing} acknowledged records are missing"
            );
        }
    }
    kit.verify_through(&others)
        .context("cannot verify the test records through the members that kept their data")
}

/// Checks that changing a setting declared with `apply: restart` restarts every member without data
/// loss.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn roll(kit: &mut Kit) -> Result<()> {
    let Some((key, value)) = kit.claims.manifest.example(Apply::Restart) else {
        return Ok(());
    };
    let starts = |kit: &Kit| {
        kit.members()
            .iter()
            .map(|member| engine_starts(kit, member))
            .collect::<Result<Vec<_>>>()
    };
    let before = starts(kit)?;
    change(kit, &key, Some(&value))?;
    let is_restarted = before
        .iter()
        .zip(starts(kit)?)
        .all(|(before, now)| now > *before);
    ensure!(
        is_restarted,
        "changing setting {key} did not restart every member, although the manifest declares `apply: restart`"
    );
    kit.verify()?;
    change(kit, &key, None)?;
    kit.write_more()?;
    kit.verify()
}

/// Checks that a removed member causes no damage when it returns with its old volume and
/// configuration, as after a node outage.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn forgotten_member(kit: &mut Kit) -> Result<()> {
    kit.write_more()?;
    let member = kit.last()?;
    let pod: Pod = kit.world.server.get(NAMESPACE, &member).context("no pod")?;
    kit.hold_down(std::slice::from_ref(&member))?;
    let folders = copy_mounts(kit, &member, &pod);
    kit.release();
    let folders = folders?;
    kit.wait_ready(three(&kit.claims))?;
    let shrunk = shrunk(kit);
    kit.resize(shrunk)?;
    kit.write_more()?;
    let before = membership(kit)?;
    let stale_member = kit
        .world
        .machine(|machine| machine.start_stale_member(&pod, &folders))?;
    let watched = watch_stale_member(kit, before.as_deref());
    let removed = kit.engine.remove(&[&stale_member]);
    for folder in folders.values() {
        std::fs::remove_dir_all(folder)?;
    }
    watched?;
    removed?;
    kit.wait_ready(shrunk)?;
    kit.resize(three(&kit.claims))?;
    kit.verify()
}

/// Returns the member count to scale down to: one fewer, or two fewer if the count must be odd.
fn shrunk(kit: &Kit) -> u32 {
    let is_odd = bound(&kit.claims).is_some_and(|component| component.members.odd);
    let fewer = three(&kit.claims) - if is_odd { 2 } else { 1 };
    fewer.max(min_members(&kit.claims))
}

/// Copies of everything that the pod has mounted, by the name of the pod's volume.
fn copy_mounts(kit: &Kit, member: &str, pod: &Pod) -> Result<BTreeMap<String, PathBuf>> {
    let memory = kit.world.machine(|machine| machine.memory(member))?;
    let mut persistent = kit.volumes(member)?.into_iter();
    let mut folders = BTreeMap::new();
    for volume in pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten())
    {
        let from = match &volume.persistent_volume_claim {
            Some(_) => persistent
                .next()
                .context("a PersistentVolumeClaim of the member has no volume")?,
            None => memory.join(&volume.name),
        };
        let to = match &volume.persistent_volume_claim {
            Some(_) => from.with_extension("ghost"),
            None => memory.with_extension("ghost").join(&volume.name),
        };
        std::fs::create_dir_all(
            to.parent()
                .context("the destination of the volume copy has no parent directory")?,
        )?;
        copy(&from, &to)?;
        folders.insert(volume.name.clone(), to);
    }
    Ok(folders)
}

fn membership(kit: &Kit) -> Result<Option<String>> {
    if !kit.claims.has(Verb::Membership) {
        return Ok(None);
    }
    let first = kit
        .members()
        .into_iter()
        .next()
        .context("the Database under test has no members")?;
    let response = until_done(kit, &first, Verb::Membership)?;
    let output = response.result.output.unwrap_or_default();
    let mut ids: Vec<String> = output["members"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|member| format!("{} {}", member["id"], member["vote"]))
        .collect();
    ids.sort();
    Ok(Some(ids.join(", ")))
}

fn watch_stale_member(kit: &mut Kit, before: Option<&str>) -> Result<()> {
    std::thread::sleep(OBSERVATION_PERIOD);
    kit.write_more().context(
        "cannot write test records after a removed member was started again with its old data",
    )?;
    kit.verify()?;
    let after = membership(kit)?;
    ensure!(
        before == after.as_deref(),
        "a removed member was started again with its old data and changed the engine's membership from [{}] to [{}]",
        before.unwrap_or_default(),
        after.unwrap_or_default()
    );
    Ok(())
}

/// Checks that data survives deleting the Database with `Retain` and recreating it.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn adopt_retained_volumes(kit: &mut Kit) -> Result<()> {
    kit.write_more()?;
    kit.edit(|database| database.spec.deletion_policy = DeletionPolicy::Retain)?;
    kit.wait_ready(three(&kit.claims))?;
    let spec = serde_json::to_value(&kit.database()?.spec)?;
    kit.delete()?;
    kit.create_with(&spec)?;
    kit.wait_ready(three(&kit.claims))?;
    kit.edit(|database| database.spec.deletion_policy = DeletionPolicy::Delete)?;
    kit.verify()
}

/// Checks that no generated secret appears in member logs, process arguments or environments while
/// verbs are called.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn secrets(kit: &mut Kit) -> Result<()> {
    let values = kit.secret_values();
    let mut found = std::collections::BTreeSet::new();
    let member = kit.last()?;
    let first = kit.first_process(&member)?;
    let verbs = [
        Verb::Render,
        Verb::Role,
        Verb::Health,
        Verb::Membership,
        Verb::PostStart,
        Verb::Reconfigure,
        Verb::Join,
    ];
    let verbs: Vec<Verb> = verbs
        .into_iter()
        .filter(|verb| kit.claims.has(*verb))
        .collect();
    {
        let kit = &*kit;
        std::thread::scope(|scope| -> Result<()> {
            let calls = scope.spawn(|| {
                verbs
                    .iter()
                    .try_for_each(|verb| kit.call(&member, *verb, &[]).map(drop))
            });
            while !calls.is_finished() {
                found.extend(processes::leaks(first, &values));
            }
            calls.join().unwrap_or_else(|_| {
                bail!("a thread that calls one of the image's commands panicked")
            })
        })?;
    }
    for member in kit.members() {
        let log = kit.log(&member)?;
        let leaked = values
            .iter()
            .filter(|(_, value)| log.contains(value.as_str()));
        found.extend(
            leaked.map(|(name, _)| format!("secret {name} appears in the log of member {member}")),
        );
    }
    ensure!(
        found.is_empty(),
        "{}",
        found.into_iter().collect::<Vec<_>>().join("; ")
    );
    Ok(())
}

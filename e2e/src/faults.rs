//! Fault injection for tests and benchmarks. Each function verifies that its fault took effect.

use std::fs;
use std::io::Read as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use backlot_standard::log_event::LogEvent;

use crate::database::{Database, LIMIT};
use crate::kubectl::{Kubectl, wait_for};

/// Sets `$engine` to the process IDs of the children of the agent's `launch` process.
const FIND_ENGINE: &str = "engine=$(for of in /proc/[0-9]*; do
    case $(tr '\\0' ' ' <$of/cmdline) in *' launch '*) cat $of/task/*/children ;; esac
done 2>/dev/null)";

/// An action for [`restart_by`] that suspends the engine. It includes the process group, because some
/// engines run their server as the child of a launcher.
pub const SUSPEND_ENGINE: &str = "for one in $engine; do kill -s STOP -- $one -$one; done";

/// Runs the shell command `action` with the engine's process ID in `$engine`, and waits until the
/// engine has restarted.
///
/// # Errors
///
/// Fails if the fault cannot be injected or its effect is not observed.
pub fn restart_by(database: &Database, member: &str, action: &str) -> Result<()> {
    let starts = || -> Result<(String, usize)> {
        let log = database.kubectl.run(&["logs", member, "-c", "engine"])?;
        let restarts = "jsonpath={.status.containerStatuses[*].restartCount}";
        let restarts = database
            .kubectl
            .run(&["get", "pod", member, "-o", restarts])?;
        Ok((
            restarts,
            log.matches(&LogEvent::EngineStarted.pattern()).count(),
        ))
    };
    let before = starts()?;
    let script = format!("{FIND_ENGINE}; {action}");
    // The script may be killed too, so only the restart shows whether it worked.
    drop(shell(database, member, &script));
    wait_for("the engine's next start", LIMIT, || {
        Ok((starts()? != before).then_some(()))
    })
}

/// Runs a script in a member's container.
///
/// # Errors
///
/// Fails if the script cannot be started or exits with an error.
pub fn shell(database: &Database, member: &str, script: &str) -> Result<String> {
    let exec = ["exec", member, "-c", "engine", "--", "sh", "-c", script];
    database.kubectl.run(&exec)
}

/// Mount path of a member's first volume.
fn volume_path(database: &Database, member: &str) -> Result<String> {
    let pod = database.kubectl.get("pod", member)?.context("no pod")?;
    let mounts = pod["spec"]["containers"][0]["volumeMounts"].as_array();
    let claimed = pod["spec"]["volumes"].as_array().into_iter().flatten();
    let mut claimed = claimed.filter(|volume| volume["persistentVolumeClaim"].is_object());
    let volume = &claimed.next().context("no volume")?["name"];
    let mut mounts = mounts.into_iter().flatten();
    let mount = mounts.find(|mount| mount["name"] == *volume);
    let path = mount.and_then(|mount| mount["mountPath"].as_str());
    path.map(str::to_owned).context("no mount")
}

/// Resizes a file on a member's first volume so that the volume is at least `percent` full.
///
/// # Errors
///
/// Fails if the fault cannot be injected or its effect is not observed.
pub fn fill_to(database: &Database, member: &str, percent: u8) -> Result<()> {
    let path = volume_path(database, member)?;
    let script = format!(
        "set -e; cd {path}; : >occupied; set -- $(df -Pk . | tail -n 1)
        missing=$(($2 * {percent} / 100 - $3))
        [ $missing -le 0 ] || fallocate -l ${{missing}}K occupied"
    );
    shell(database, member, &script).map(drop)
}

/// Freezes the file system of a member's first volume while `action` runs. Works on the local
/// cluster only.
///
/// The volume is thawed after five minutes at the latest, and also if this process is killed.
///
/// # Errors
///
/// Fails if `action` fails, or the volume cannot be frozen or thawed.
pub fn with_frozen_volume(
    database: &Database,
    member: &str,
    action: impl FnOnce() -> Result<()>,
) -> Result<()> {
    // Only a loop device is frozen, never a file system of the host.
    const FREEZE: &str = r#"trap '' INT TERM HUP PIPE
        exec 9<"$0" && [ "$(stat -Lc %Hd /dev/fd/9)" = 7 ] && fsfreeze -f /dev/fd/9/ || exit 1
        echo; read -rt 300; fsfreeze -u /dev/fd/9/"#;
    let pod = database.kubectl.get("pod", member)?.context("no pod")?;
    let uid = pod["metadata"]["uid"].as_str().context("no UID")?;
    let supervisor = fs::read_dir("/proc")?
        .flatten()
        .map(|entry| entry.path())
        .find(|process| {
            let has = |file, text| {
                fs::read_to_string(process.join(file)).is_ok_and(|it| it.contains(text))
            };
            has("cgroup", uid) && has("cmdline", "\0supervisor")
        });
    let supervisor = supervisor.context("the member has no process on this machine")?;
    let volume = format!(
        "{}/root{}",
        supervisor.display(),
        volume_path(database, member)?
    );
    let mut freezer = Command::new("setsid")
        .args(["-w", "bash", "-c", FREEZE, &volume])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let frozen = freezer
        .stdout
        .take()
        .context("no pipe")?
        .read_exact(&mut [0]);
    let outcome = frozen
        .context("the volume was not frozen")
        .and_then(|()| action());
    // Waiting closes the script's standard input.
    ensure!(freezer.wait()?.success(), "fsfreeze failed for {volume}");
    outcome
}

/// Fills a member's first volume and kills its engine. Returns the path of the filler file.
///
/// # Errors
///
/// Fails if the fault cannot be injected or its effect is not observed.
pub fn fill(database: &Database, member: &str) -> Result<String> {
    let path = volume_path(database, member)?;
    let shell = |script: &str| shell(database, member, script);
    // Most space is only allocated: dirty pages count against the member's memory limit.
    shell(&format!(
        "cd {path}; set -- $(df -Pk . | tail -n 1); fallocate -l $(($4 - 16384))K ballast
        cat /dev/zero >>ballast 2>/dev/null; true"
    ))?;
    let free = shell(&format!("df -Pk {path} | awk 'END {{ print $4 }}'"))?;
    let free: u64 = free.trim().parse()?;
    ensure!(free < 4096, "the volume has {free} KiB left");
    // Force the engine to start on the full volume.
    drop(shell(&format!("{FIND_ENGINE}; kill -KILL $engine")));
    Ok(format!("{path}/ballast"))
}

/// Drains a node and then uncordons it.
///
/// # Errors
///
/// Fails if the fault cannot be injected or its effect is not observed.
pub fn drain(kubectl: &Kubectl, node: &str) -> Result<()> {
    let options = [
        "--ignore-daemonsets",
        "--delete-emptydir-data",
        "--force",
        "--timeout=300s",
    ];
    let drained = kubectl.run(&[&["drain", node, "--request-timeout=0"], &options[..]].concat());
    kubectl.run(&["uncordon", node])?;
    drained.map(drop)
}

//! Measures the agent's resource usage with an idle engine. Set `BACKLOT_AGENT` to measure another
//! build, such as the static release.

use std::time::Duration;

use backlot_agent::process::resident_bytes;
use nix::unistd::Pid;

use crate::support::TestMember;

/// CPU ticks used by a process and by its reaped children.
fn processor_ticks(pid: Pid) -> [u64; 2] {
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let fields: Vec<&str> = text
        .rsplit(')')
        .next()
        .unwrap()
        .split_whitespace()
        .collect();
    let number = |index: usize| fields[index].parse::<u64>().unwrap();
    [number(11) + number(12), number(13) + number(14)]
}

/// Formats the resident, proportional and private memory of a process.
fn own_and_shared(pid: Pid) -> String {
    let text = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap_or_default();
    let desired = |line: &&str| {
        ["Rss:", "Pss:", "Private_Dirty:"]
            .iter()
            .any(|name| line.starts_with(name))
    };
    text.lines()
        .filter(desired)
        .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
        .collect::<Vec<_>>()
        .join(", ")
}

#[test]
fn an_idle_agent_stays_small() {
    let mut member = TestMember::usual();
    member.edit_manifest("poll: {seconds: 1}", "poll: {seconds: 5}");
    member.bootstrap();
    std::thread::sleep(Duration::from_secs(3));
    let (supervisor, runtime) = (member.supervisor(), member.runtime());
    let seconds = std::env::var("BACKLOT_IDLE_SECONDS")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(10);
    let before = [processor_ticks(supervisor), processor_ticks(runtime)];
    std::thread::sleep(Duration::from_secs(seconds));
    for ((name, pid), before) in [("supervisor", supervisor), ("runtime", runtime)]
        .into_iter()
        .zip(before)
    {
        let after = processor_ticks(pid);
        let [own, verbs] = [after[0] - before[0], after[1] - before[1]].map(|ticks| ticks * 10);
        println!(
            "{name}: {}; processor in {seconds} s: {own} ms itself, {verbs} ms verbs",
            own_and_shared(pid)
        );
    }
    // The binary's pages are shared and vary by build. The anonymous memory limit always applies.
    let all = [supervisor, runtime, member.launcher()];
    println!("launcher: {}", own_and_shared(all[2]));
    let own: u64 = all.into_iter().map(anonymous_bytes).sum();
    assert!(own < 6 << 20, "{own} bytes of own memory");
    if std::env::var_os("BACKLOT_AGENT").is_some() {
        let resident: u64 = all.into_iter().filter_map(resident_bytes).sum();
        assert!(resident < 15 << 20, "{resident} bytes resident");
    }
}

fn anonymous_bytes(pid: Pid) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"))
        .unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1024
}

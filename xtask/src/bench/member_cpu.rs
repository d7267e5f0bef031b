//! Attributes the CPU time of members to the agent, its polls, the engine and the image's helpers.
//!
//! Reads the host's `/proc`, which includes the processes of the local cluster. The time of an
//! exited process is part of its parent's, so two samples can be subtracted.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::iter::successors;
use std::path::Path;

use anyhow::Result;

/// The unit of CPU times in `/proc/PID/stat` (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;

/// What a process does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Consumer {
    /// The agent's own processes.
    Agent,
    /// The verbs that the agent runs.
    Polls,
    /// Processes that the image runs beside the engine, such as an exporter.
    Helpers,
    /// The engine and its children.
    Engine,
}

struct Process {
    id: u32,
    parent: u32,
    group: u32,
    /// The agent's subcommand, if the process is the agent.
    subcommand: Option<String>,
    cgroup: String,
    seconds: f64,
    seconds_of_exited_children: f64,
}

impl Process {
    fn read(folder: &Path) -> Option<Self> {
        let read = |file| fs::read_to_string(folder.join(file)).ok();
        let (stat, command) = (read("stat")?, read("cmdline")?);
        // The second field is the program's name in parentheses, which may hold spaces.
        let fields: Vec<_> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let seconds =
            |index: usize| Some(fields.get(index)?.parse::<f64>().ok()? / TICKS_PER_SECOND);
        let subcommand = command.split('\0').nth(1);
        let subcommand = subcommand.filter(|it| ["supervisor", "runtime", "launch"].contains(it));
        Some(Self {
            id: folder.file_name()?.to_str()?.parse().ok()?,
            parent: fields.get(1)?.parse().ok()?,
            group: fields.get(2)?.parse().ok()?,
            subcommand: subcommand.map(str::to_owned),
            cgroup: read("cgroup")?,
            seconds: seconds(11)? + seconds(12)?,
            seconds_of_exited_children: seconds(13)? + seconds(14)?,
        })
    }

    fn is(&self, subcommand: &str) -> bool {
        self.subcommand.as_deref() == Some(subcommand)
    }
}

/// The processes of the machine at one moment.
pub struct Sample(HashMap<u32, Process>);

impl Sample {
    /// Reads all processes.
    ///
    /// # Errors
    ///
    /// Fails if `/proc` cannot be listed.
    pub fn take() -> Result<Self> {
        let all = fs::read_dir("/proc")?.filter_map(|entry| Process::read(&entry.ok()?.path()));
        Ok(Self(all.map(|it| (it.id, it)).collect()))
    }

    /// Returns the CPU seconds that the pod with this UID has used since it started.
    pub fn seconds_of(&self, pod_uid: &str) -> BTreeMap<Consumer, f64> {
        let mut seconds = BTreeMap::new();
        for process in self.0.values().filter(|it| it.cgroup.contains(pod_uid)) {
            let children = self.consumer_of_children(process);
            let own = process
                .subcommand
                .as_ref()
                .map_or(children, |_| Consumer::Agent);
            *seconds.entry(own).or_default() += process.seconds;
            *seconds.entry(children).or_default() += process.seconds_of_exited_children;
        }
        seconds
    }

    fn consumer_of_children(&self, process: &Process) -> Consumer {
        let parent = |process: &Process| self.0.get(&process.parent);
        for ancestor in successors(Some(process), |it| parent(it)) {
            if ancestor.is("runtime") {
                return Consumer::Polls;
            }
            // The launcher also adopts the helpers, but only the engine leads a process group.
            if ancestor.id == ancestor.group && parent(ancestor).is_some_and(|it| it.is("launch")) {
                return Consumer::Engine;
            }
        }
        Consumer::Helpers
    }
}

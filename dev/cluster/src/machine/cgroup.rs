//! Tracks and kills a cluster's processes through cgroups.
//!
//! The cgroup `/backlot/<cluster>` contains exactly the cluster's processes, including containers.
//! A node can therefore be killed as a whole, and `down` needs no list of processes.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::files::lock_exclusive;

/// The combined CPU weight of all clusters. By default a cgroup has the weight of a single process,
/// so a concurrent build would starve the nodes until they appear unreachable.
const WEIGHTS: [(&str, &str); 2] = [("cpu.shares", "20480"), ("cpu.weight", "2000")];
const TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The host's cgroup hierarchies. cgroup v1 has one per controller, and v2 has a unified one.
/// Hybrid hosts mount both, with all controllers in v1, and containers are then placed in both.
#[derive(Debug)]
pub struct Hierarchies {
    separate: Vec<PathBuf>,
    unified: Vec<PathBuf>,
}

impl Hierarchies {
    /// Finds the hierarchies in the mount table.
    ///
    /// # Errors
    /// The mount table is unreadable or contains no cgroup file system.
    pub fn detect() -> Result<Self> {
        let table = fs::read_to_string("/proc/self/mounts").context("read /proc/self/mounts")?;
        Self::from_mounts(&table)
    }

    fn from_mounts(table: &str) -> Result<Self> {
        let mount_points = |fs_type: &str| -> Vec<PathBuf> {
            table
                .lines()
                .map(|line| line.split(' ').collect::<Vec<_>>())
                .filter(|fields| fields.get(2) == Some(&fs_type))
                .filter_map(|fields| fields.get(1).map(PathBuf::from))
                .collect()
        };
        let found = Self {
            separate: mount_points("cgroup"),
            unified: mount_points("cgroup2"),
        };
        if found.separate.is_empty() && found.unified.is_empty() {
            bail!("no control groups are mounted: mount them at /sys/fs/cgroup");
        }
        Ok(found)
    }

    fn roots(&self) -> impl Iterator<Item = &Path> {
        self.separate
            .iter()
            .chain(&self.unified)
            .map(PathBuf::as_path)
    }

    /// Creates `group` in every hierarchy, ready for processes or child cgroups.
    ///
    /// # Errors
    /// The cgroup cannot be created or configured.
    pub fn create(&self, group: &Path) -> Result<()> {
        let _lock = lock()?;
        self.create_folders(group)
    }

    fn create_folders(&self, group: &Path) -> Result<()> {
        for root in self.roots() {
            let is_unified = self.unified.iter().any(|unified| unified == root);
            let mut folder = root.to_owned();
            for part in group {
                if is_unified {
                    enable_controllers(&folder)?;
                }
                let parent = folder.clone();
                folder.push(part);
                if !folder.is_dir() {
                    fs::create_dir(&folder)
                        .with_context(|| format!("create {}", folder.display()))?;
                }
                // cgroup v2 inherits these settings, and its root does not have the files.
                if !is_unified {
                    for setting in ["cpuset.cpus", "cpuset.mems"] {
                        inherit_cpuset(&parent.join(setting), &folder.join(setting))?;
                    }
                }
            }
            if let Some(top_level) = group.iter().next() {
                set_cpu_weight(&root.join(top_level))?;
            }
        }
        Ok(())
    }

    /// The files to which a process writes its id in order to join the group.
    pub fn membership(&self, group: &Path) -> Vec<PathBuf> {
        self.roots()
            .map(|root| root.join(group).join("cgroup.procs"))
            .collect()
    }

    /// Kills all processes in `group` and its descendants, and waits until they have exited.
    ///
    /// # Errors
    /// A signal cannot be sent, or processes remain after 20 seconds.
    pub fn kill(&self, group: &Path) -> Result<()> {
        let started = Instant::now();
        loop {
            let members = self.members(group);
            if members.is_empty() {
                return Ok(());
            }
            if started.elapsed() > TIMEOUT {
                bail!(
                    "processes {members:?} of {} survived SIGKILL",
                    group.display()
                );
            }
            for pid in members {
                match kill(pid, Signal::SIGKILL) {
                    Ok(()) | Err(Errno::ESRCH) => {}
                    Err(error) => return Err(error).with_context(|| format!("kill process {pid}")),
                }
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the processes in `group` and its descendants.
    pub fn members(&self, group: &Path) -> Vec<Pid> {
        let mut members = Vec::new();
        for root in self.roots() {
            for folder in folders(&root.join(group)) {
                // Treat a concurrently removed cgroup as empty.
                let ids = fs::read_to_string(folder.join("cgroup.procs")).unwrap_or_default();
                members.extend(
                    ids.lines()
                        .filter_map(|id| id.parse().ok())
                        .filter(|id| *id > 0)
                        .map(Pid::from_raw),
                );
            }
        }
        members.sort();
        members.dedup();
        members
    }

    /// Removes `group`, its descendants and any ancestors that become empty.
    ///
    /// # Errors
    /// A cgroup cannot be removed within 20 seconds, for example because it still has processes.
    pub fn remove(&self, group: &Path) -> Result<()> {
        let _lock = lock()?;
        let started = Instant::now();
        for root in self.roots() {
            for folder in folders(&root.join(group)).into_iter().rev() {
                while let Err(error) = fs::remove_dir(&folder) {
                    if error.kind() == std::io::ErrorKind::NotFound {
                        break;
                    }
                    // A killed process holds its group until it is reaped.
                    if started.elapsed() > TIMEOUT {
                        return Err(error).with_context(|| format!("remove {}", folder.display()));
                    }
                    std::thread::sleep(POLL_INTERVAL);
                }
            }
            for parent in group
                .ancestors()
                .skip(1)
                .filter(|parent| !parent.as_os_str().is_empty())
            {
                // This fails, as intended, while another cluster uses the parent cgroup.
                let _ = fs::remove_dir(root.join(parent));
            }
        }
        Ok(())
    }

    /// The folders of the group that exist.
    pub fn existing(&self, group: &Path) -> Vec<PathBuf> {
        self.roots()
            .map(|root| root.join(group))
            .filter(|folder| folder.exists())
            .collect()
    }
}

/// Sets the cgroup's CPU weight, if its hierarchy has the CPU controller.
fn set_cpu_weight(folder: &Path) -> Result<()> {
    let files = WEIGHTS.map(|(file, weight)| (folder.join(file), weight));
    for (file, weight) in files.iter().filter(|(file, _)| file.exists()) {
        fs::write(file, weight).with_context(|| format!("write {}", file.display()))?;
    }
    Ok(())
}

/// Serializes the creation and removal of cgroups, because clusters share a parent cgroup.
fn lock() -> Result<fs::File> {
    lock_exclusive(Path::new("/run/backlot/cgroups.lock"))
}

/// Returns `top` and all its subdirectories, parents first.
fn folders(top: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut pending = vec![top.to_owned()];
    while let Some(folder) = pending.pop() {
        let Ok(entries) = fs::read_dir(&folder) else {
            continue;
        };
        let children = entries
            .filter_map(Result::ok)
            .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        pending.extend(children.map(|entry| entry.path()));
        found.push(folder);
    }
    found
}

/// Copies the parent's cpuset setting if the child's is empty. A cpuset cgroup accepts no processes
/// until it has CPUs and memory nodes.
fn inherit_cpuset(parent: &Path, child: &Path) -> Result<()> {
    let Ok(current) = fs::read_to_string(child) else {
        return Ok(());
    };
    if !current.trim().is_empty() {
        return Ok(());
    }
    let value = fs::read_to_string(parent).with_context(|| format!("read {}", parent.display()))?;
    fs::write(child, value).with_context(|| format!("write {}", child.display()))
}

fn enable_controllers(folder: &Path) -> Result<()> {
    let available = fs::read_to_string(folder.join("cgroup.controllers")).unwrap_or_default();
    let controllers: Vec<String> = available
        .split_whitespace()
        .map(|name| format!("+{name}"))
        .collect();
    if controllers.is_empty() {
        return Ok(());
    }
    let file = folder.join("cgroup.subtree_control");
    fs::write(&file, controllers.join(" ")).with_context(|| format!("write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hierarchies_of_both_versions_are_used() {
        let table = "tmpfs /sys/fs/cgroup tmpfs rw 0 0\ncgroup2 /sys/fs/cgroup/unified cgroup2 rw \
                     0 0\ncgroup /sys/fs/cgroup/pids cgroup rw,pids 0 0\n";
        let found = Hierarchies::from_mounts(table).unwrap();
        let roots: Vec<&Path> = found.roots().collect();
        assert_eq!(
            roots,
            [
                Path::new("/sys/fs/cgroup/pids"),
                Path::new("/sys/fs/cgroup/unified")
            ]
        );
    }

    #[test]
    fn cgroup_v2_delegates_controllers_and_needs_no_cpuset_in_its_root() {
        let mount = tempfile::tempdir().unwrap();
        let root = mount.path();
        fs::write(root.join("cgroup.controllers"), "cpuset memory").unwrap();
        crate::files::write(&root.join("backlot/cpuset.cpus"), "").unwrap();
        let table = format!("cgroup2 {} cgroup2 rw 0 0", root.display());
        let hierarchies = Hierarchies::from_mounts(&table).unwrap();
        hierarchies
            .create_folders(Path::new("backlot/dev"))
            .unwrap();
        let delegated = fs::read_to_string(root.join("cgroup.subtree_control")).unwrap();
        assert_eq!(delegated, "+cpuset +memory");
    }

    #[test]
    fn a_machine_without_control_groups_is_refused() {
        assert!(Hierarchies::from_mounts("tmpfs /tmp tmpfs rw 0 0\n").is_err());
    }
}

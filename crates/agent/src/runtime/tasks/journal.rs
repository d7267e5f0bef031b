//! The operation journal on the volume: one JSON line per change, synced before the change takes
//! effect.
//!
//! Invariants: a running or completed operation is never started again under the same id. A torn
//! last line (power loss, full disk) loses only that line.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use backlot_standard::operation::{OperationReport, OperationRequest, OperationState};
use serde::{Deserialize, Serialize};

use crate::runtime::disk;

/// Name of the operation journal file in the agent's state directory.
pub const FILE: &str = "operations.jsonl";
/// Number of finished operations to retain.
const KEPT: usize = 100;
/// Maximum total size, in bytes, of the finished operations in the journal. The latest
/// [`KEPT_ANYWAY`] operations are retained regardless of size.
const KEPT_BYTES: usize = 2 << 20;
const KEPT_ANYWAY: usize = 4;
/// File size above which the journal is compacted.
const MAX_BYTES: u64 = 4 << 20;
/// Line count at which the journal is compacted.
const MAX_LINES: usize = 1000;

/// An operation's record in the agent's on-disk journal.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// Sequence number of the latest change, which orders the operations.
    #[serde(default)]
    pub number: u64,
    /// The operator's request.
    pub request: OperationRequest,
    /// The operation's current state and result.
    pub report: OperationReport,
    /// Identifier of a job that is still running in the engine. It is passed to the next call of
    /// the operation's verb.
    #[serde(default)]
    pub handle: Option<String>,
    /// The progress that the verb has reported.
    #[serde(default)]
    pub tracker: backlot_member::progress::Tracker,
    /// Number of verb calls with an unknown outcome since the last progress.
    #[serde(default)]
    pub unknowns: u32,
    /// The container run in which the operation was accepted.
    #[serde(default)]
    pub boot_id: String,
    /// The engine's start count when the operation was accepted.
    #[serde(default)]
    pub starts: u32,
}

impl Entry {
    /// Whether the operation is still running.
    pub fn is_running(&self) -> bool {
        self.report.state == OperationState::Running
    }
}

/// The in-memory copy of the journal.
#[derive(Debug, Default)]
pub struct Journal {
    entries: BTreeMap<String, Entry>,
    next_number: u64,
}

/// A pending journal write. Owns its data, so that it can run on another thread.
#[derive(Debug)]
pub struct Line {
    path: PathBuf,
    bytes: Vec<u8>,
    compacted: Vec<u8>,
}

impl Journal {
    /// Reads the journal, skipping invalid lines.
    pub fn load(state: &Path) -> Self {
        let bytes = std::fs::read(state.join(FILE)).unwrap_or_default();
        let mut journal = Self::default();
        for line in bytes
            .split(|byte| *byte == b'\n')
            .filter(|line| !line.is_empty())
        {
            if let Ok(entry) = serde_json::from_slice::<Entry>(line) {
                journal.next_number = journal.next_number.max(entry.number + 1);
                journal.entries.insert(entry.report.id.clone(), entry);
            }
        }
        journal.prune();
        journal
    }

    /// The operation with this id.
    pub fn get(&self, id: &str) -> Option<&Entry> {
        self.entries.get(id)
    }

    /// Every operation, oldest change first.
    pub fn entries(&self) -> Vec<&Entry> {
        let mut entries: Vec<&Entry> = self.entries.values().collect();
        entries.sort_by_key(|entry| entry.number);
        entries
    }

    /// Adds or updates an operation in the in-memory journal. The caller must write the returned
    /// line to disk.
    pub fn put(&mut self, mut entry: Entry, state: &Path) -> Line {
        entry.number = self.next_number;
        self.next_number += 1;
        let bytes = line(&entry);
        self.entries.insert(entry.report.id.clone(), entry);
        let compacted = self.prune();
        Line {
            path: state.join(FILE),
            bytes,
            compacted,
        }
    }

    /// Removes an operation that could not be journaled.
    pub fn remove(&mut self, id: &str) {
        self.entries.remove(id);
    }

    /// Prunes the oldest finished operations by count and size. Returns the remaining lines.
    fn prune(&mut self) -> Vec<u8> {
        let (mut kept, mut bytes) = (0, 0);
        let mut lines = vec![];
        let mut pruned = vec![];
        for entry in self.entries().into_iter().rev() {
            let text = line(entry);
            if !entry.is_running() {
                kept += 1;
                bytes += text.len();
                if kept > KEPT || (bytes > KEPT_BYTES && kept > KEPT_ANYWAY) {
                    pruned.push(entry.report.id.clone());
                    continue;
                }
            }
            lines.push(text);
        }
        for id in pruned {
            self.entries.remove(&id);
        }
        lines.into_iter().rev().flatten().collect()
    }
}

impl Line {
    /// Appends and syncs the line, or compacts the file if it is too large.
    ///
    /// # Errors
    ///
    /// Fails if the journal cannot be read, written or synced.
    pub fn write(self) -> io::Result<()> {
        let mut file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .open(&self.path)?;
        // `replace` also syncs the directory entry, which a new file needs.
        let size = file.metadata()?.len();
        if size == 0 || size > MAX_BYTES || count_lines(&mut file)? >= MAX_LINES {
            return disk::replace(&self.path, &self.compacted);
        }
        let mut bytes = self.bytes;
        if !ends_with_newline(&mut file)? {
            bytes.insert(0, b'\n');
        }
        file.write_all(&bytes)?;
        file.sync_data()
    }
}

fn line(entry: &Entry) -> Vec<u8> {
    let mut bytes = serde_json::to_vec(entry).unwrap_or_default();
    bytes.push(b'\n');
    bytes
}

fn count_lines(file: &mut File) -> io::Result<usize> {
    // A line has some hundred bytes; small files need no counting.
    if file.metadata()?.len() < 64 * 1024 {
        return Ok(0);
    }
    let mut bytes = vec![];
    file.seek(SeekFrom::Start(0))?;
    file.read_to_end(&mut bytes)?;
    Ok(bytes.split(|byte| *byte == b'\n').count() - 1)
}

fn ends_with_newline(file: &mut File) -> io::Result<bool> {
    if file.metadata()?.len() == 0 {
        return Ok(true);
    }
    let mut last = [0];
    file.seek(SeekFrom::End(-1))?;
    file.read_exact(&mut last)?;
    Ok(last == *b"\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use backlot_standard::operation::OperationAction;
    use backlot_standard::request::CallReason;

    fn entry(id: &str, state: OperationState) -> Entry {
        Entry {
            number: 0,
            request: OperationRequest {
                id: id.to_owned(),
                operator_epoch: 4,
                view_generation: 1,
                act: OperationAction::Restart,
                reason: CallReason::Restart,
                subject: None,
                via: None,
                params: serde_json::Map::new(),
            },
            report: OperationReport {
                id: id.to_owned(),
                state,
                attempts: 1,
                exit: None,
                result: backlot_standard::result::VerbResult::default(),
                throughput: None,
            },
            handle: None,
            tracker: backlot_member::progress::Tracker::default(),
            unknowns: 0,
            boot_id: String::new(),
            starts: 0,
        }
    }

    #[test]
    fn the_last_line_of_an_operation_counts() {
        let directory = tempfile::tempdir().unwrap();
        let mut journal = Journal::load(directory.path());
        for (id, state) in [
            ("a", OperationState::Running),
            ("b", OperationState::Running),
            ("a", OperationState::Done),
        ] {
            journal
                .put(entry(id, state), directory.path())
                .write()
                .unwrap();
        }
        let read = Journal::load(directory.path());
        assert_eq!(read.get("a").unwrap().report.state, OperationState::Done);
        assert!(read.get("b").unwrap().is_running());
        let order: Vec<&str> = read
            .entries()
            .iter()
            .map(|entry| entry.report.id.as_str())
            .collect();
        assert_eq!(order, ["b", "a"]);
    }

    #[test]
    fn a_torn_line_does_not_affect_other_lines() {
        let directory = tempfile::tempdir().unwrap();
        let mut journal = Journal::default();
        journal
            .put(entry("a", OperationState::Done), directory.path())
            .write()
            .unwrap();
        let path = directory.path().join(FILE);
        let whole = std::fs::read(&path).unwrap();
        std::fs::write(&path, [&whole[..], &whole[..whole.len() / 2]].concat()).unwrap();
        let mut journal = Journal::load(directory.path());
        journal
            .put(entry("b", OperationState::Running), directory.path())
            .write()
            .unwrap();
        let read = Journal::load(directory.path());
        assert!(read.get("a").is_some() && read.get("b").is_some());
    }

    #[test]
    fn large_results_do_not_fill_memory_or_disk() {
        let directory = tempfile::tempdir().unwrap();
        let mut journal = Journal::default();
        for number in 0..30 {
            let mut large = entry(&format!("operation-{number}"), OperationState::Done);
            large.report.result.output = Some("x".repeat(900_000).into());
            journal.put(large, directory.path()).write().unwrap();
        }
        assert_eq!(journal.entries.len(), KEPT_ANYWAY);
        let bytes = std::fs::metadata(directory.path().join(FILE))
            .unwrap()
            .len();
        assert!(bytes < 2 * MAX_BYTES, "{bytes}");
        assert!(
            Journal::load(directory.path())
                .get("operation-29")
                .is_some()
        );
    }

    #[test]
    fn the_file_stays_bounded() {
        let directory = tempfile::tempdir().unwrap();
        let mut journal = Journal::default();
        for number in 0..MAX_LINES + 50 {
            let id = format!("operation-{number}");
            journal
                .put(entry(&id, OperationState::Done), directory.path())
                .write()
                .unwrap();
        }
        let lines = std::fs::read_to_string(directory.path().join(FILE))
            .unwrap()
            .lines()
            .count();
        assert!(lines <= KEPT + 50, "{lines}");
        assert_eq!(Journal::load(directory.path()).entries.len(), KEPT);
    }
}

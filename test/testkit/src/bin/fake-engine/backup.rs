//! Backup and restore. A backup is the leader's write log followed by an end marker.

use std::fs;
use std::io::{self, Write as _};
use std::path::PathBuf;

use serde_json::{Value, json};

use super::breaks::breaks;
use super::records::Record;
use super::verbs::{Call, Outcome, done, refused};

const END: &str = "end of the backup\n";

fn outcome(result: io::Result<()>) -> Outcome {
    match result {
        Ok(()) => done(false, &json!({})),
        Err(error) => refused(30, "BackupBroken", &error.to_string()),
    }
}

impl Call {
    fn restore_path(&self) -> PathBuf {
        self.data.with_file_name("restored")
    }

    pub fn backup(&self) -> Outcome {
        let write = |log: String| {
            let whole = log.split_inclusive('\n').filter(|it| it.ends_with('\n'));
            let skipped = |line: &&str| breaks("skips-a-record") && line.contains("record-77\"");
            let mut text: String = whole.filter(|line| !skipped(line)).collect();
            if breaks("copies-the-password") {
                text += &Self::secret();
            }
            write!(io::stdout(), "{text}\n{END}")
        };
        outcome(fs::read_to_string(self.data.join("records.jsonl")).and_then(write))
    }

    pub fn restore(&self) -> Outcome {
        let keep = |stream: String| {
            let whole = stream.strip_suffix(END);
            let taken = whole.or(breaks("restores-anything").then_some(&stream));
            let text = taken.ok_or_else(|| io::Error::other("the backup is truncated"))?;
            fs::write(self.restore_path(), text)
        };
        outcome(
            match self.request.params.get("part").and_then(Value::as_str) {
                Some("backup") => io::read_to_string(io::stdin()).and_then(keep),
                _ => fs::File::open(self.restore_path()).and_then(|file| file.sync_all()),
            },
        )
    }

    /// Replays the restored log into the engine of the bootstrap member.
    pub fn load(&self) -> io::Result<()> {
        for line in fs::read_to_string(self.restore_path())?.lines() {
            match serde_json::from_str(line) {
                Ok(Record { key, value, .. }) => {
                    Self::send_command(&self.own_address(), &format!("SET {key} {value}"))?;
                }
                Err(_) if line.is_empty() => {}
                Err(_) => fs::write(self.data.join("second-password"), line)?,
            }
        }
        Ok(())
    }
}

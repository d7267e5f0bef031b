//! A mover's repository without a member, for `cargo xtask bench backup`:
//! `throughput backup DIRECTORY` stores its standard input, `throughput restore DIRECTORY` prints
//! the newest backup.

use std::io::{self, Read};

use anyhow::{Context as _, Result, bail};
use backlot_mover::ClusterAccess;
use backlot_mover::member::Stream;
use backlot_mover::repository::{Content, Repository, STREAM_FILE};
use backlot_mover::store::Store;
use serde_json::{Value, json};

struct Input;

impl Read for Input {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        io::stdin().read(into)
    }
}

impl Stream for Input {
    fn output(&mut self) -> Result<Value> {
        Ok(Value::Null)
    }
}

fn main() -> Result<()> {
    let [_, command, directory] = &std::env::args().collect::<Vec<_>>()[..] else {
        bail!("usage: throughput backup|restore DIRECTORY")
    };
    let runtime = tokio::runtime::Runtime::new()?;
    let repository = Repository::open_or_create(&ClusterAccess {
        uid: String::new(),
        members: vec![],
        store: Store::directory(runtime.handle(), directory.as_ref())?,
        password: "not for production".to_owned(),
    })?;
    if command == "restore" {
        let newest = repository
            .snapshots()?
            .pop()
            .context("there is no backup")?;
        let reader = repository.reader()?;
        return (reader.contents(&newest)?).read(STREAM_FILE, None, &mut io::stdout());
    }
    let stream = Content::Stream(Box::new(|| Ok(Box::new(Input))));
    let draft = repository.draft([(STREAM_FILE.into(), stream)].into(), &Value::Null, None)?;
    let now = jiff::Timestamp::now();
    let record = json!({
        "id": "", "name": "bench", "isScheduled": false, "clusterUid": "", "engine": "", "version": "", "method": "",
        "taken": {
            "member": "", "startTime": now, "completionTime": now, "consistency": "Exact",
            "bytes": draft.bytes, "storedBytes": draft.stored_bytes,
        },
    });
    repository.commit(draft, &serde_json::from_value(record)?)
}

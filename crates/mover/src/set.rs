//! Multi-member backups, or backup sets (SPEC §5.6). After a `begin` call, each member streams its
//! share of the data, and a `commit` call completes the backup.
//!
//! Invariant: a set is complete only if every share was read to its end and reported the expected
//! number, and the engine accepted the commit.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{self, Cursor, Read};
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, ensure};
use backlot_api::job::BackupRequest;
use backlot_standard::backup::{MAX_SHARES, SetOutput};
use serde_json::{Value, json};

use crate::backup::Uploaded;
use crate::drafting::StreamFailed;
use crate::member::{Member, Opener, Stream};
use crate::repository::Repository;

/// Maximum size in bytes of the data from the first (`begin`) and last (`commit`) call of a
/// multi-member backup. That data is held in memory.
const MAX_BUFFERED_BYTES: u64 = 64 << 20;

/// Chooses the members that stream the data of a multi-member backup. A member that failed is
/// skipped while others remain.
#[derive(Default)]
pub(crate) struct ShareSources {
    failed: RefCell<BTreeSet<String>>,
}

impl ShareSources {
    /// Uploads all streams of a multi-member backup.
    pub(crate) fn upload(
        &self,
        repository: &Repository,
        all: &[Arc<dyn Member>],
        request: &BackupRequest,
    ) -> Result<Uploaded> {
        let mut members = all.to_vec();
        members.retain(|member| !self.failed.borrow().contains(member.name()));
        if members.is_empty() {
            members = all.to_vec();
        }
        members.truncate(MAX_SHARES);
        upload_shares(repository, &members, request).inspect_err(|error| {
            // The first stream is that of `begin`.
            let broken = error
                .downcast_ref()
                .map(|it: &StreamFailed| it.0.saturating_sub(1));
            let name = broken.map(|index| members[index].name().to_owned());
            self.failed.borrow_mut().extend(name);
        })
    }
}

fn upload_shares(
    repository: &Repository,
    members: &[Arc<dyn Member>],
    request: &BackupRequest,
) -> Result<Uploaded> {
    let (first, method) = (&members[0], &request.method.name);

    let (head, SetOutput { shares, set }) =
        begin(&**first, method, members.len()).context(StreamFailed(0))?;
    let mut streams: Vec<Opener> =
        vec![Box::new(|| Ok(Box::new(BufferedStream(Cursor::new(head)))))];
    for (share, member) in members.iter().take(shares).cloned().enumerate() {
        let params = json!({"method": method, "part": "share", "set": set, "share": share, "shares": shares});
        streams.push(Box::new(move || member.backup(&params)));
    }
    let draft = repository.draft(streams, &request.about)?;
    for (share, part) in draft.parts[1..].iter().enumerate() {
        if part.output["share"] != share {
            let error = anyhow!(
                "member {} returned the wrong part of a backup that is split across members; \
                 expected part number {share} in the `share` field of the backup command's output",
                members[share].name()
            );
            return Err(error.context(StreamFailed(share + 1)));
        }
    }
    let commit = json!({"method": method, "part": "commit", "set": set});
    Ok(Uploaded {
        output: read_part(&**first, &commit).context(StreamFailed(0))?.1,
        member: first.name().to_owned(),
        draft,
    })
}

fn begin(first: &dyn Member, method: &str, members: usize) -> Result<(Vec<u8>, SetOutput)> {
    let (head, output) = read_part(
        first,
        &json!({"method": method, "part": "begin", "members": members}),
    )?;
    let parsed: SetOutput = serde_json::from_value(output).context(
        "cannot parse the output of the image's backup command at the start of a \
             multi-member backup",
    )?;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let is_valid_name = parsed.set.len() <= 512 && parsed.set.bytes().all(is_plain);
    let is_valid = !head.is_empty() && (1..=members).contains(&parsed.shares) && is_valid_name;
    ensure!(
        is_valid,
        "member {} returned an invalid response to the `begin` call that starts a multi-member \
         backup \
         (standard/SPEC.md §5.6)",
        first.name()
    );
    Ok((head, parsed))
}

/// Reads a short stream into memory, and returns it with the verb's output.
fn read_part(member: &dyn Member, params: &Value) -> Result<(Vec<u8>, Value)> {
    let (mut stream, mut bytes) = (member.backup(params)?, vec![]);
    let length = stream
        .by_ref()
        .take(MAX_BUFFERED_BYTES)
        .read_to_end(&mut bytes)?;
    ensure!(
        (length as u64) < MAX_BUFFERED_BYTES,
        "the {} part of a multi-member backup, as written by the image's backup command, must be \
         smaller than 64 MiB",
        params["part"]
    );
    Ok((bytes, stream.output()?))
}

struct BufferedStream(Cursor<Vec<u8>>);

impl Read for BufferedStream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into)
    }
}

impl Stream for BufferedStream {
    fn output(&mut self) -> Result<Value> {
        Ok(Value::Null)
    }
}

//! Serves the files of a backup set to the members that restore it.
//!
//! Invariant: a member receives exactly the bytes that it requested, or its call is cancelled.

use std::io::{BufRead as _, BufReader, Read as _};
use std::ops::Range;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use anyhow::{Context as _, Result, bail};
use backlot_standard::backup::SetIndex;
use backlot_standard::verb::Verb;
use serde_json::{Value, json};

use super::{INDEX_FILE, names, on_all, start_call, stored_name};
use crate::member::{Exchange, Member};
use crate::repository::{Contents, Reader, Snapshot};

/// Maximum length in bytes of a request line.
const MAX_REQUEST_BYTES: u64 = 256;

/// A stored backup set.
pub struct Source<'a> {
    pub(super) contents: Contents<'a>,
    /// The plan and the description of the files.
    pub index: SetIndex,
}

impl<'a> Source<'a> {
    /// Reads the index of a set.
    ///
    /// # Errors
    /// Fails if the store cannot be read or the index is damaged.
    pub fn open(reader: &'a Reader<'a>, snapshot: &'a Snapshot) -> Result<Self> {
        let (contents, mut index) = (reader.contents(snapshot)?, vec![]);
        contents.read(INDEX_FILE, None, &mut index)?;
        Ok(Self {
            index: serde_json::from_slice(&index)?,
            contents,
        })
    }

    /// Calls a part of `restore` on the first of `members`, and answers its requests.
    ///
    /// # Errors
    /// Fails if the verb or the store fails.
    pub fn call_coordinator(&self, members: &[Arc<dyn Member>], params: &Value) -> Result<Value> {
        let coordinator = members
            .first()
            .context("no member can restore the backup")?;
        let exchange = self.start(&**coordinator, members, params)?;
        (self.serve(exchange)).with_context(|| coordinator.name().to_owned())
    }

    /// Calls a part of `restore` on all members at the same time, and answers their requests. The
    /// first failure cancels the other calls.
    ///
    /// # Errors
    /// Fails if a verb or the store fails.
    pub fn call_all(&self, members: &[Arc<dyn Member>], params: &Value) -> Result<()> {
        let first_failure = OnceLock::new();
        let running = Mutex::new(vec![]);
        let running = || running.lock().unwrap_or_else(PoisonError::into_inner);
        let call = |member: &dyn Member| {
            let exchange = self.start(member, members, params)?;
            running().push(Arc::clone(&exchange.cancel));
            if first_failure.get().is_some() {
                bail!("the call was cancelled");
            }
            self.serve(exchange)
        };
        let results = on_all(members, |member| {
            if let Err(error) = call(member) {
                first_failure.get_or_init(|| error.context(member.name().to_owned()));
                running().iter().for_each(|cancel| cancel());
            }
            Ok(())
        });
        results.into_iter().collect::<Result<()>>()?;
        first_failure.into_inner().map_or(Ok(()), Err)
    }

    /// Starts a call of `restore` on `member`, which is one of `members`.
    ///
    /// # Errors
    /// Fails if the member is unreachable or rejects the call.
    pub fn start(
        &self,
        member: &dyn Member,
        members: &[Arc<dyn Member>],
        params: &Value,
    ) -> Result<Exchange> {
        let SetIndex { plan, files } = &self.index;
        let input = json!({"members": names(members), "plan": plan, "files": files});
        start_call(member, Verb::Restore, params, &input)
    }

    /// Answers the requests of one call until the verb exits. Returns the verb's output.
    ///
    /// # Errors
    /// Fails if the verb or the store fails, or a request is invalid.
    pub fn serve(&self, mut exchange: Exchange) -> Result<Value> {
        let mut requests = BufReader::new(&mut exchange.output);
        let mut cursor = self.contents.cursor();
        loop {
            let mut line = String::new();
            let mut limited = requests.by_ref().take(MAX_REQUEST_BYTES);
            // A line without an end was cut off by the verb's exit, which its report explains.
            if limited.read_line(&mut line)? < 1 || !line.ends_with('\n') && limited.limit() > 0 {
                return exchange.output.output();
            }
            if line != "\n" {
                let (name, range) = parse_request(&line).with_context(|| {
                    format!("the image's restore command sent an invalid request: {line:?}")
                })?;
                cursor.read(&stored_name(name), Some(range), &mut exchange.input)?;
            }
        }
    }
}

fn parse_request(line: &str) -> Option<(&str, Range<u64>)> {
    let mut words = line.strip_suffix('\n')?.split(' ');
    let (name, offset, length) = (words.next()?, words.next()?, words.next()?);
    let start: u64 = offset.parse().ok()?;
    let end = start.checked_add(length.parse().ok()?)?;
    words.next().is_none().then_some((name, start..end))
}

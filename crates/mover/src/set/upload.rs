//! Takes a backup set.
//!
//! Invariants:
//! - `commit` is called only after every listed file was read to its end.
//! - A member receives one call at a time, because a new call cancels the previous one.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use backlot_api::job::BackupRequest;
use backlot_standard::backup::{COMMIT_PREFIX, ListedFile, SetIndex, StoredFile, is_file_name};
use backlot_standard::verb::Verb;
use ring::rand::{SecureRandom as _, SystemRandom};
use rustic_core::repofile::Node;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{INDEX_FILE, Source, names, on_all, start_call, stored_name};
use crate::backup::Uploaded;
use crate::drafting::{BufferedStream, Content};
use crate::member::{Exchange, Member, Stream};
use crate::progress::Meter;
use crate::repository::{Repository, Snapshot};
use crate::{ClusterAccess, format_error};

/// Maximum size in bytes of the plan and of a member's list of files. Both are held in memory.
const MAX_BUFFERED_BYTES: u64 = 64 << 20;

/// Uploads backup sets. A member that fails is left out of the next attempt.
#[derive(Default)]
pub(crate) struct Uploader {
    failed_members: RefCell<BTreeSet<String>>,
}

impl Uploader {
    /// Makes one attempt to upload a set. After a failure, the members are asked to clean up.
    pub(crate) fn upload(
        &self,
        access: &ClusterAccess,
        repository: &Repository,
        request: &BackupRequest,
        meter: &Meter<'_>,
    ) -> Result<Uploaded> {
        let mut members = access.members.clone();
        members.retain(|member| !self.failed_members.borrow().contains(member.name()));
        if members.is_empty() {
            members.clone_from(&access.members);
        }
        let previous = Previous::find(repository, &access.uid, &request.method.name)?;
        let attempt = Arc::new(Attempt::new(members, &request.method.name)?);
        let uploaded = attempt.upload(repository, previous.as_ref(), &request.about, meter);
        uploaded.map_err(|error| {
            attempt.abort();
            let mut state = attempt.lock();
            self.failed_members
                .replace(std::mem::take(&mut state.failed_members));
            state.first_failure.take().unwrap_or(error)
        })
    }
}

/// The newest earlier set, with the files that can be reused.
struct Previous {
    snapshot: Snapshot,
    index: SetIndex,
    files: BTreeMap<String, (StoredFile, Node)>,
}

impl Previous {
    fn find(repository: &Repository, cluster_uid: &str, method: &str) -> Result<Option<Self>> {
        let newest = repository.snapshots()?.into_iter().rfind(|it| {
            it.record.is_set && it.record.cluster_uid == cluster_uid && it.record.method == method
        });
        let Some(snapshot) = newest else {
            return Ok(None);
        };
        let reader = repository.reader()?;
        let source = match Source::open(&reader, &snapshot) {
            Ok(source) => source,
            // A damaged backup must not prevent a new one.
            Err(error) => {
                let error = format_error(&error);
                tracing::warn!(error, "cannot reuse files of the previous backup");
                return Ok(None);
            }
        };
        let intact = source.index.files.iter().filter_map(|file| {
            let node = source.contents.intact_file(&stored_name(&file.name))?;
            Some((file.name.clone(), (file.clone(), node.clone())))
        });
        let files: BTreeMap<_, _> = intact.collect();
        let index = SetIndex {
            plan: source.index.plan,
            files: files.values().map(|it| it.0.clone()).collect(),
        };
        Ok(Some(Self {
            snapshot,
            index,
            files,
        }))
    }
}

/// One attempt to take a set. The threads of `rustic_core` share it.
struct Attempt {
    members: Vec<Arc<dyn Member>>,
    /// Parameters common to all calls.
    params: Value,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    plan: Value,
    stored: BTreeMap<String, StoredFile>,
    /// Files whose upload has not ended yet.
    pending: BTreeSet<String>,
    /// Whether an upload has ended without storing its file.
    is_incomplete: bool,
    busy_members: BTreeSet<String>,
    failed_members: BTreeSet<String>,
    first_failure: Option<anyhow::Error>,
}

impl Attempt {
    fn new(members: Vec<Arc<dyn Member>>, method: &str) -> Result<Self> {
        let mut id = [0; 8];
        (SystemRandom::new().fill(&mut id))
            .map_err(|_| anyhow!("cannot generate an ID for the backup"))?;
        Ok(Self {
            members,
            params: json!({"method": method, "set": hex::encode(id)}),
            state: Mutex::default(),
            changed: Condvar::new(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until `is_ready`. Fails if another upload fails first.
    fn wait_until(&self, is_ready: impl Fn(&State) -> bool) -> Result<MutexGuard<'_, State>> {
        let waited =
            (self.changed).wait_while(self.lock(), |it| !it.is_incomplete && !is_ready(it));
        let state = waited.unwrap_or_else(PoisonError::into_inner);
        ensure!(!state.is_incomplete, "the upload of another file failed");
        Ok(state)
    }

    fn call(&self, member: &dyn Member, part: &str, input: &Value) -> Result<Exchange> {
        let mut params = self.params.clone();
        params["part"] = json!(part);
        start_call(member, Verb::Backup, &params, input)
    }

    /// Makes a call whose standard output is JSON.
    fn query<T: DeserializeOwned>(
        &self,
        member: &dyn Member,
        part: &str,
        input: &Value,
    ) -> Result<T> {
        let (mut exchange, mut bytes) = (self.call(member, part, input)?, vec![]);
        let mut limited = exchange.output.by_ref().take(MAX_BUFFERED_BYTES);
        let length = limited.read_to_end(&mut bytes)?;
        let invalid = || format!("the part `{part}` of the image's backup command");
        ensure!(
            (length as u64) < MAX_BUFFERED_BYTES,
            "{} wrote more than 64 MiB",
            invalid()
        );
        exchange.output.output()?;
        serde_json::from_slice(&bytes).with_context(|| format!("{} wrote invalid JSON", invalid()))
    }

    /// Records that a call to `member` failed. Returns a copy of the error.
    fn blame(&self, member: &dyn Member, error: anyhow::Error) -> anyhow::Error {
        let error = error.context(member.name().to_owned());
        let copy = anyhow!(format_error(&error));
        let mut state = self.lock();
        state.failed_members.insert(member.name().to_owned());
        state.first_failure.get_or_insert(error);
        copy
    }

    fn abort(&self) {
        let input = json!({"members": names(&self.members)});
        on_all(&self.members, |member| {
            let aborted = self.call(member, "abort", &input).and_then(|mut it| {
                io::copy(&mut it.output, &mut io::sink())?;
                it.output.output()
            });
            aborted.inspect_err(|error| {
                let (name, error) = (member.name(), format_error(error));
                tracing::warn!(member = name, error, "cannot clean up a failed backup");
                self.lock().failed_members.insert(name.to_owned());
            })
        });
    }

    fn upload(
        self: &Arc<Self>,
        repository: &Repository,
        previous: Option<&Previous>,
        about: &Value,
        meter: &Meter<'_>,
    ) -> Result<Uploaded> {
        let coordinator = &self.members[0];
        let mut input =
            json!({"members": names(&self.members), "previous": previous.map(|it| &it.index)});
        input["plan"] = (self.query(&**coordinator, "begin", &input))
            .with_context(|| coordinator.name().to_owned())?;
        self.lock().plan = input["plan"].clone();
        let lists = on_all(&self.members, |member| {
            (self.query(member, "list", &input)).map_err(|error| self.blame(member, error))
        });
        let lists: Vec<Vec<ListedFile>> = lists.into_iter().collect::<Result<_>>()?;
        let new_files = lists.iter().flatten().filter(|file| !file.reuse);
        if let Some(total) = new_files.map(|file| file.bytes).sum() {
            meter.set_total(total);
        }

        let contents = self.contents(lists, previous)?;
        let mut draft = repository.draft(contents, about, previous.map(|it| &it.snapshot))?;
        draft.bytes = self.lock().stored.values().map(|file| file.bytes).sum();
        let commit = stored_name(&format!("{COMMIT_PREFIX}{}", coordinator.name()));
        Ok(Uploaded {
            output: draft.parts[&commit].output.clone(),
            member: coordinator.name().to_owned(),
            draft,
        })
    }

    /// Returns the files of the restic snapshot, given each member's list.
    fn contents(
        self: &Arc<Self>,
        lists: Vec<Vec<ListedFile>>,
        previous: Option<&Previous>,
    ) -> Result<BTreeMap<String, Content>> {
        let mut contents = BTreeMap::new();
        for (member, list) in self.members.iter().zip(lists) {
            for file in list {
                let (name, key) = (file.name.clone(), stored_name(&file.name));
                ensure!(
                    is_file_name(&name) && !contents.contains_key(&key),
                    "member {} listed a backup file with an invalid or duplicate name: {name:.200}",
                    member.name()
                );
                let content = match previous.and_then(|it| it.files.get(&name)) {
                    _ if !file.reuse => self.stream(member, file),
                    Some((stored, node)) => {
                        self.lock().stored.insert(name, stored.clone());
                        Content::Reused(Box::new(node.clone()))
                    }
                    None => bail!(
                        "member {} asked to reuse the file {name}, which the previous backup lacks",
                        member.name()
                    ),
                };
                contents.insert(key, content);
            }
            let commit = ListedFile {
                name: format!("{COMMIT_PREFIX}{}", member.name()),
                ..ListedFile::default()
            };
            contents.insert(stored_name(&commit.name), self.stream(member, commit));
        }
        let attempt = Arc::clone(self);
        let index = move || {
            let state = attempt.wait_until(|it| it.pending.is_empty())?;
            BufferedStream::of_json(&SetIndex {
                plan: state.plan.clone(),
                files: state.stored.values().cloned().collect(),
            })
        };
        contents.insert(INDEX_FILE.to_owned(), Content::Stream(Box::new(index)));
        Ok(contents)
    }

    fn stream(self: &Arc<Self>, member: &Arc<dyn Member>, file: ListedFile) -> Content {
        self.lock().pending.insert(file.name.clone());
        let upload = FileUpload {
            attempt: Arc::clone(self),
            member: Arc::clone(member),
            file: StoredFile {
                name: file.name,
                member: member.name().to_owned(),
                bytes: 0,
                attributes: file.attributes,
            },
            holds_member: false,
            exchange: None,
        };
        Content::Stream(Box::new(move || upload.start()))
    }
}

/// The upload of one file. Dropping it releases its member, and wakes the uploads that wait for it.
struct FileUpload {
    attempt: Arc<Attempt>,
    member: Arc<dyn Member>,
    file: StoredFile,
    holds_member: bool,
    exchange: Option<Exchange>,
}

impl FileUpload {
    /// Waits for its turn and calls the member. The library starts files in name order, so an upload
    /// waits only for uploads that have already started.
    fn start(mut self) -> Result<Box<dyn Stream>> {
        let is_listed = |name: &String| !name.starts_with(COMMIT_PREFIX);
        let is_commit = !is_listed(&self.file.name);
        let attempt = Arc::clone(&self.attempt);
        let mut state = attempt.wait_until(|it| {
            !(it.busy_members.contains(&self.file.member)
                || is_commit && it.pending.iter().any(is_listed))
        })?;
        self.holds_member = state.busy_members.insert(self.file.member.clone());
        let (part, input) = if is_commit {
            let files: Vec<_> = (state.stored.values().filter(|it| is_listed(&it.name))).collect();
            let members = names(&attempt.members);
            let input = json!({"members": members, "plan": state.plan, "files": files});
            ("commit", input)
        } else {
            let input = json!({"name": self.file.name, "attributes": self.file.attributes});
            ("file", input)
        };
        drop(state);
        let exchange = attempt.call(&*self.member, part, &input);
        self.exchange = Some(exchange.map_err(|error| self.blame(error))?);
        Ok(Box::new(self))
    }

    fn blame(&self, error: anyhow::Error) -> anyhow::Error {
        self.attempt.blame(&*self.member, error)
    }
}

impl Read for FileUpload {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let exchange = self.exchange.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let read = exchange.output.read(into);
        let length = read.map_err(|error| io::Error::other(self.blame(error.into())))?;
        self.file.bytes += length as u64;
        Ok(length)
    }
}

impl Stream for FileUpload {
    fn output(&mut self) -> Result<Value> {
        let mut exchange = self.exchange.take().context("the call has not started")?;
        let output = (exchange.output.output()).map_err(|error| self.blame(error))?;
        let mut file = self.file.clone();
        (file.attributes).extend(output.as_object().cloned().unwrap_or_default());
        self.attempt.lock().stored.insert(file.name.clone(), file);
        Ok(output)
    }
}

impl Drop for FileUpload {
    fn drop(&mut self) {
        let mut state = self.attempt.lock();
        state.pending.remove(&self.file.name);
        state.is_incomplete |= !state.stored.contains_key(&self.file.name);
        if self.holds_member {
            state.busy_members.remove(&self.file.member);
        }
        self.attempt.changed.notify_all();
    }
}

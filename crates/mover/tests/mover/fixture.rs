//! The test fixture: in-memory members, a fault-injecting store and a manual clock.

use std::collections::BTreeMap;
use std::io::{self, Cursor, Read};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use backlot_api::backup::BackupResult;
use backlot_api::job::{BackupRequest, Choice, Cluster, Outcome};
use backlot_mover::member::{Exchange, Input, Member, Stream};
use backlot_mover::store::Store;
use backlot_mover::{ClusterAccess, Surroundings};
use backlot_standard::backup::{ArchiveReport, LogTail, TransferReport};
use backlot_standard::verb::Verb;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use jiff::Timestamp;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult,
};
use rand::{RngCore as _, SeedableRng as _};
use serde_json::{Value, json};

pub const PASSWORD: &str = "the password of this repository";

pub fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rand::rngs::StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    bytes
}

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "faults that come in any mix")]
pub struct MemberState {
    pub data: Vec<u8>,
    /// Truncates the stream to this many bytes, with an IO error (`true`) or a clean end (`false`).
    pub breaks: Option<(usize, bool)>,
    /// The parts of backup sets that were called.
    pub set_calls: Vec<String>,
    /// An additional entry in the member's list of files.
    pub extra_file: Option<Value>,
    /// A request that the member sends at the start of `load`.
    pub extra_request: Option<&'static str>,
    /// Whether `load` blocks until it is cancelled.
    pub waits_for_cancellation: bool,
    /// Whether the part `end` of a restore blocks.
    pub delays_end: bool,
    /// Whether the member refuses to commit a multi-member backup.
    pub has_changed: bool,
    /// Number of calls of a restore's part `end` that ask for a retry.
    pub postponed_ends: u32,
    pub is_leader: bool,
    pub is_unreachable: bool,
    /// Number of requests sent to the member.
    pub requests: usize,
    /// Name of the most recently closed log segment.
    pub last: Option<String>,
    /// Positions in the member's replication history, used to detect divergence from the archived
    /// log. The member reports the last one.
    pub history: Vec<&'static str>,
    pub rollover: Option<u64>,
    pub spool: BTreeMap<String, Vec<u8>>,
    pub tail: Option<LogTail>,
    pub confirmed: Option<i64>,
    /// The completely received parts of a restore, with their parameters.
    pub received: Vec<(Value, Vec<u8>)>,
    /// Whether the part `end` of a restore lasts until the transfer is reported as complete.
    pub awaits_complete_report: bool,
    pub transferred_bytes: u64,
    pub transfer_reports: Vec<TransferReport>,
}

#[derive(Clone)]
pub struct FakeMember(String, Arc<Mutex<MemberState>>);

impl FakeMember {
    pub fn state(&self) -> MutexGuard<'_, MemberState> {
        self.1.lock().unwrap()
    }

    fn reach(&self) -> Result<MutexGuard<'_, MemberState>> {
        let mut state = self.state();
        state.requests += 1;
        ensure!(!state.is_unreachable, "{} cannot be reached", self.0);
        Ok(state)
    }
}

struct FakeStream(Cursor<Vec<u8>>, Option<bool>, Value);

impl Read for FakeStream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self.0.read(into)? {
            0 if self.1 == Some(true) => Err(io::ErrorKind::ConnectionReset.into()),
            length => Ok(length),
        }
    }
}

impl Stream for FakeStream {
    fn output(&mut self) -> Result<Value> {
        ensure!(self.1.is_none(), "the verb was killed");
        Ok(self.2.clone())
    }
}

impl Member for FakeMember {
    fn name(&self) -> &str {
        &self.0
    }

    fn exchange(&self, verb: Verb, params: &Value) -> Result<Exchange> {
        drop(self.reach()?);
        crate::set_member::start(self, verb, params)
    }

    fn backup(&self, _: &Value) -> Result<Box<dyn Stream>> {
        let mut state = self.reach()?;
        let mut data = state.data.clone();
        let (length, how) = state.breaks.unzip();
        data.truncate(length.unwrap_or(usize::MAX));
        state.transferred_bytes += data.len() as u64;
        let output = json!({
            "logFrom": state.last, "segmentRollover": state.rollover, "lineage": state.history.last(),
        });
        Ok(Box::new(FakeStream(Cursor::new(data), how, output)))
    }

    fn call(&self, verb: Verb, params: &Value, input: Option<Input<'_>>) -> Result<Value> {
        let awaits_report = |state: &MemberState| {
            let is_reported = state.transfer_reports.iter().any(|it| it.is_complete);
            state.delays_end || state.awaits_complete_report && !is_reported
        };
        while params["part"] == "end" && awaits_report(&self.state()) {
            std::thread::sleep(Duration::from_millis(1));
        }
        let mut state = self.reach()?;
        if verb == Verb::RotateLog {
            ensure!(state.is_leader, "{} does not lead", self.0);
            let mut lineages = params["lineages"].as_str().unwrap_or("").split_whitespace();
            return Ok(json!({
                "segment": state.last, "lineage": state.history.last(),
                "timelineFrom": state.last.as_ref().map(|it| &it[..1]),
                "diverged": lineages.any(|it| !state.history.contains(&it)),
            }));
        }
        if params["part"] == "backup" {
            state.received.clear();
        }
        let mut bytes = vec![];
        input.unwrap()(&mut bytes)?;
        state.transferred_bytes += bytes.len() as u64;
        state.received.push((params.clone(), bytes));
        Ok(json!({"logFrom": state.last}))
    }

    fn transferred_bytes(&self) -> u64 {
        self.state().transferred_bytes
    }

    fn report_transfer(&self, report: &TransferReport) -> Result<()> {
        self.state().transfer_reports.push(*report);
        Ok(())
    }

    fn segments(&self) -> Result<Vec<String>> {
        Ok(self.reach()?.spool.keys().cloned().collect())
    }

    fn segment(&self, name: &str) -> Result<Bytes> {
        Ok(self
            .reach()?
            .spool
            .get(name)
            .context("no segment")?
            .clone()
            .into())
    }

    fn release(&self, name: &str) -> Result<()> {
        self.reach()?.spool.remove(name);
        Ok(())
    }

    fn report(&self, _: &ArchiveReport) -> Result<()> {
        self.reach().map(drop)
    }

    fn wait_for_tail(&self) -> Result<Option<LogTail>> {
        Ok(self.reach()?.tail)
    }

    fn acknowledge_tail(&self) -> Result<()> {
        self.reach()?.tail = None;
        Ok(())
    }

    fn confirm(&self, until: i64) -> Result<()> {
        self.reach()?.confirmed = Some(until);
        Ok(())
    }
}

/// A fault to inject into the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fault {
    #[default]
    None,
    /// Every nth request fails.
    EveryNth(u64),
    /// Every nth request, if it is a write, takes effect but reports an error.
    LosesReplies(u64),
    /// All store requests fail from the given request number on, as if the backup pod were killed.
    GoneAt(u64),
    /// All writes fail from the given request number on, as if the store were full.
    FullAt(u64),
    /// Every nth request, if it is a read, returns one wrong byte.
    Damages(u64),
    /// Object lock: overwrites and deletions fail.
    Locks,
}

#[derive(Debug, Default)]
pub struct FaultyStore {
    pub objects: InMemory,
    /// The injected fault, and the number of store requests since it was injected.
    state: Mutex<(Fault, u64)>,
}

impl FaultyStore {
    pub fn set(&self, fault: Fault) {
        *self.state.lock().unwrap() = (fault, 0);
    }

    fn enter(&self) -> object_store::Result<(Fault, u64)> {
        let mut state = self.state.lock().unwrap();
        state.1 += 1;
        match *state {
            (Fault::EveryNth(nth), number) if number % nth == 0 => Err(refused()),
            (Fault::GoneAt(first), number) if number >= first => Err(refused()),
            state => Ok(state),
        }
    }
}

fn refused() -> object_store::Error {
    let source = "refused on purpose".into();
    object_store::Error::Generic {
        store: "faulty",
        source,
    }
}

impl std::fmt::Display for FaultyStore {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("faulty")
    }
}

#[async_trait::async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        mut options: PutOptions,
    ) -> object_store::Result<PutResult> {
        let state = self.enter()?;
        match state {
            (Fault::FullAt(first), number) if number >= first => return Err(refused()),
            (Fault::Locks, _) => options.mode = object_store::PutMode::Create,
            _ => {}
        }
        let done = self.objects.put_opts(path, payload, options).await;
        match state {
            (Fault::LosesReplies(nth), number) if number % nth == 0 => Err(refused()),
            _ => done,
        }
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> object_store::Result<GetResult> {
        let state = self.enter()?;
        let mut result = self.objects.get_opts(path, options).await?;
        if matches!(state, (Fault::Damages(nth), number) if number % nth == 0) {
            let GetResultPayload::Stream(pieces) = result.payload else {
                unreachable!()
            };
            result.payload = GetResultPayload::Stream(pieces.map_ok(damage).boxed());
        }
        Ok(result)
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, object_store::Result<Path>>,
    ) -> BoxStream<'static, object_store::Result<Path>> {
        match self.enter() {
            Err(_) | Ok((Fault::Locks, _)) => paths.map(|_| Err(refused())).boxed(),
            Ok(_) => self.objects.delete_stream(paths),
        }
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
        match self.enter() {
            Err(error) => futures::stream::iter([Err(error)]).boxed(),
            Ok(_) => self.objects.list(prefix),
        }
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> object_store::Result<Box<dyn MultipartUpload>> {
        Err(refused())
    }

    async fn list_with_delimiter(&self, at: Option<&Path>) -> object_store::Result<ListResult> {
        self.objects.list_with_delimiter(at).await
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> object_store::Result<()> {
        Err(refused())
    }
}

pub fn damage(bytes: Bytes) -> Bytes {
    let mut bytes = Vec::from(bytes);
    let middle = bytes.len() / 2;
    bytes
        .iter_mut()
        .skip(middle)
        .take(1)
        .for_each(|byte| *byte ^= 1);
    bytes.into()
}

pub struct Fixture {
    pub runtime: tokio::runtime::Runtime,
    pub faulty: Arc<FaultyStore>,
    pub store: Store,
    pub members: Vec<FakeMember>,
    pub uid: String,
    pub scope: &'static str,
    pub password: String,
    /// Optional fields added to each backup request.
    pub options: Value,
    pub report_interval: Duration,
    clock: AtomicI64,
}

impl Fixture {
    pub fn new() -> Self {
        let (runtime, faulty) = (
            tokio::runtime::Runtime::new().unwrap(),
            Arc::<FaultyStore>::default(),
        );
        Self {
            store: Store::new(runtime.handle(), faulty.clone()),
            members: ["orders-0", "orders-1"]
                .map(|name| FakeMember(name.into(), Arc::default()))
                .into(),
            uid: "uid-1".into(),
            scope: "cluster",
            password: PASSWORD.into(),
            options: json!({}),
            report_interval: Duration::from_hours(1),
            clock: 1_800_000_000.into(),
            runtime,
            faulty,
        }
    }

    pub fn cluster(&self) -> Cluster {
        let (uid, name, repository) = (self.uid.clone(), "orders".into(), "shop/orders".into());
        Cluster {
            namespace: "shop".into(),
            uid,
            name,
            repository,
            members: vec![],
            is_stopping: false,
        }
    }

    pub fn set_data(&self, data: &[u8]) {
        self.members
            .iter()
            .for_each(|member| member.state().data = data.to_vec());
    }

    /// Takes a scheduled backup with a policy that retains the `last` newest backups.
    pub fn order(&self, name: &str, last: u32) -> Outcome {
        let mut order = json!({
            "id": format!("{}-{name}", self.uid), "name": name, "isScheduled": true, "engine": "acme", "version": "1",
            "method": {"name": "all", "consistency": "exact", "scope": self.scope},
            "about": {"spec": {"className": "acme"}}, "keep": {"last": last},
        });
        order
            .as_object_mut()
            .unwrap()
            .extend(self.options.as_object().unwrap().clone());
        let order: BackupRequest = serde_json::from_value(order).unwrap();
        let outcome = backlot_mover::back_up(&self.cluster(), &order, self);
        self.pause(Duration::from_secs(2));
        outcome
    }

    pub fn back_up(&self, name: &str, last: u32) -> Result<BackupResult> {
        match self.order(name, last) {
            Outcome::Taken { taken, .. } => Ok(*taken),
            other => bail!("{other:?}"),
        }
    }

    /// Runs a restore and returns the parts that the bootstrap member received. Asserts that `end`
    /// is sent if and only if the restore succeeds.
    pub fn restore(&self, choice: Value) -> Result<Vec<(Value, Vec<u8>)>> {
        let mut choice = choice;
        choice["engine"] = choice.get("engine").cloned().unwrap_or(json!("acme"));
        let choice: Choice = serde_json::from_value(choice).unwrap();
        self.members
            .iter()
            .for_each(|member| member.state().received.clear());
        let outcome = backlot_mover::restore(&self.cluster(), &choice, self);
        let mut received = self
            .members
            .iter()
            .map(|member| member.state().received.clone());
        let complete =
            received.find(|parts| parts.last().is_some_and(|part| part.0["part"] == "end"));
        assert_eq!(
            complete.is_some(),
            matches!(outcome, Outcome::Restored(_)),
            "{outcome:?}"
        );
        complete.with_context(|| format!("{outcome:?}"))
    }

    /// Runs a restore that must fail, and returns the error.
    pub fn refusal(&self, choice: Value) -> String {
        self.restore(choice).map(drop).unwrap_err().to_string()
    }

    pub fn data_of(&self, backup: &str) -> Result<Vec<u8>> {
        Ok(self.restore(json!({"backup": backup}))?.swap_remove(0).1)
    }
}

impl Surroundings for Fixture {
    fn connect(&self, cluster: &Cluster) -> Result<ClusterAccess> {
        let boxed = |member: &FakeMember| Arc::new(member.clone()) as Arc<dyn Member>;
        Ok(ClusterAccess {
            uid: cluster.uid.clone(),
            members: self.members.iter().map(boxed).collect(),
            store: self.store.below(&cluster.repository),
            password: self.password.clone(),
        })
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_second(self.clock.load(Ordering::SeqCst)).unwrap()
    }

    fn report_interval(&self) -> Duration {
        self.report_interval
    }

    fn pause(&self, time: Duration) {
        self.clock
            .fetch_add(time.as_secs().try_into().unwrap(), Ordering::SeqCst);
    }
}

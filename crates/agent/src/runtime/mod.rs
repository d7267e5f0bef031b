//! The runtime: the agent process that does all work that can fail, so that the supervisor stays
//! simple (ADR 3).
//!
//! All tasks share one thread and one state. Each state change wakes the tasks, which decide with
//! the pure functions of `backlot_member`.
//!
//! Invariant: tasks are level-triggered, so the runtime can be killed at any point and resume.

pub mod api;
pub mod disk;
pub mod elections;
pub mod engine;
pub mod identity;
pub mod image;
pub mod link;
pub mod marks;
mod peers;
mod role_error;
mod snapshot_source;
pub mod spool;
pub mod state;
pub mod status;
pub mod tasks;
mod user_files;
pub mod verb;
pub mod view;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use backlot_election::Order;
use backlot_member::config;
use backlot_member::last_good::LastGood;
use backlot_member::volume::Volume;
use backlot_standard::layout;
use backlot_standard::status::AgentBuild;
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, mpsc, watch};

use crate::args::Settings;
use crate::log::{self, Level};
use crate::paths::Paths;
use crate::protocol::{Hello, ToSupervisor};
use crate::{probe, volume_lock};
use api::{server, tls};
use engine::supervisor_link::{self, SupervisorLink};
use image::{Image, ImageError};
use peers::Envelope;
use state::State;
use tasks::{accounts, driver, journal, operations, polls, reactions, rotation, usage};
use verb::{lanes, secrets};

/// Prefixes of variables that do not come from the image and are not inherited by verbs.
const RESERVED_ENV_PREFIXES: &[&str] = &["BACKLOT_", "KUBERNETES_", "DB_"];

/// Queue capacity for election messages. Excess messages are dropped, which elections tolerate.
const INBOX_CAPACITY: usize = 64;

/// The member's identity, from the pod's environment.
#[derive(Clone, Debug)]
pub struct MemberName {
    /// Member id.
    pub id: String,
    /// UID of the member's cluster.
    pub cluster_uid: String,
    /// Namespace of the pod.
    pub namespace: Option<String>,
    /// The pod's IP address; empty if unknown.
    pub address: String,
    /// The container's memory limit in bytes; 0 if unknown.
    pub memory_limit: u64,
    /// Whether the volume was created from a snapshot.
    pub is_from_snapshot: bool,
}

impl MemberName {
    /// Reads the environment variables that the pod template sets.
    pub fn from_env() -> Self {
        let read = |name: &str| std::env::var(name).unwrap_or_default();
        Self {
            id: read(layout::env::MEMBER),
            cluster_uid: read(layout::env::CLUSTER_UID),
            namespace: Some(read(layout::env::NAMESPACE)).filter(|it| !it.is_empty()),
            address: read(layout::env::POD_IP),
            memory_limit: read(layout::env::MEMORY_LIMIT).parse().unwrap_or(0),
            is_from_snapshot: read(layout::env::FROM_SNAPSHOT) == "true",
        }
    }
}

/// Context shared by the runtime's tasks, which all run on one thread.
pub struct Runtime {
    /// Settings of the process.
    pub settings: Settings,
    /// The member's identity.
    pub member: MemberName,
    /// The image, or the reason why it is invalid.
    pub image: Result<Image, ImageError>,
    /// Directory of the agent's state.
    pub state_directory: PathBuf,
    /// Whether the state directory is on a volume rather than tmpfs.
    pub is_volume: bool,
    /// TLS certificate and trusted CAs.
    pub identity: RefCell<tls::Identity>,
    /// Version and digest of this binary.
    pub build: AgentBuild,
    /// The supervisor's process.
    pub supervisor_pid: nix::unistd::Pid,
    /// The supervisor's state when this runtime started.
    pub hello: Hello,
    /// Mutable state. See [`Self::update`].
    pub state: RefCell<State>,
    /// The journal of operations.
    pub journal: RefCell<journal::Journal>,
    /// Serializes journal writes.
    pub journal_writes: tokio::sync::Mutex<()>,
    /// Serializes writes of [`State::last_good`].
    pub last_good_writes: tokio::sync::Mutex<()>,
    /// Serializes updates of the stored configuration from the operator.
    pub view_writes: tokio::sync::Mutex<()>,
    /// Tracks the secret files that were written to tmpfs for the image's verbs.
    pub secrets: RefCell<secrets::Secrets>,
    /// Locks that limit which verbs can run concurrently.
    pub lanes: lanes::Lanes,
    /// Connection to the agent's supervisor process.
    pub supervisor: SupervisorLink,
    /// Notifies the agent's tasks when their shared state changes. The value counts the changes.
    pub changed: watch::Sender<u64>,
    /// Triggers an immediate check of the engine's health and role.
    pub poll_now: Notify,
    /// The member status that was last published.
    pub published: RefCell<Option<status::Published>>,
    /// Sequence number of the next verb call.
    pub next_call: Cell<u64>,
    /// Queue of incoming election messages.
    pub inbox: mpsc::Sender<Envelope>,
    /// A reference counter for election messages that have not been sent yet. Each such message
    /// holds a clone.
    pub unsent: Rc<()>,
}

impl Runtime {
    /// Reloads the agent's TLS certificate and key and returns the contents of `ca.crt`.
    fn ca_bundle(&self) -> Vec<u8> {
        tls::refresh(&self.identity);
        self.identity.borrow().ca_bundle.clone()
    }

    /// Path of the volume's lock file, if the member has a volume.
    pub fn lock(&self) -> Option<PathBuf> {
        self.is_volume
            .then(|| self.state_directory.join(volume_lock::FILE))
    }

    /// Modifies the state and wakes all tasks that watch it.
    pub fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.state.borrow_mut());
        self.changed.send_modify(|count| *count += 1);
        result
    }

    /// Waits until leader election assigns the engine a role other than `order`.
    pub async fn order_changed(&self, order: Option<&Order>) {
        self.until(|state| state.election.as_ref() != order).await;
    }

    /// Waits until the state satisfies a predicate.
    pub async fn until(&self, predicate: impl Fn(&State) -> bool) {
        let mut changed = self.changed.subscribe();
        while !predicate(&self.state.borrow()) {
            if changed.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

/// Base environment of verbs and the engine: `PATH`, `HOME`, `TZ`, `LANG` and image variables.
pub fn base_env(paths: &Paths) -> BTreeMap<String, String> {
    let images = |name: &str| {
        !RESERVED_ENV_PREFIXES
            .iter()
            .any(|prefix| name.starts_with(prefix))
    };
    let mut env: BTreeMap<String, String> =
        std::env::vars().filter(|(name, _)| images(name)).collect();
    env.insert(
        "HOME".to_owned(),
        paths.run().join("home").display().to_string(),
    );
    env.entry("PATH".to_owned()).or_insert_with(|| {
        "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin".to_owned()
    });
    env.entry("TZ".to_owned())
        .or_insert_with(|| "UTC".to_owned());
    env.entry("LANG".to_owned())
        .or_insert_with(|| "C.UTF-8".to_owned());
    env
}

/// Runs the runtime process. Standard input is the socket to the supervisor.
pub fn run(settings: Settings) -> ExitCode {
    let executor = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        // For disk I/O and DNS. An unanswered DNS query blocks a thread for ten seconds.
        .max_blocking_threads(64)
        .thread_keep_alive(Duration::from_secs(1))
        .build();
    let executor = match executor {
        Ok(executor) => executor,
        Err(error) => return fail("the agent cannot start the async executor", &error),
    };
    let tasks = tokio::task::LocalSet::new();
    match tasks.block_on(&executor, serve(settings)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail("the agent's runtime process failed", &error),
    }
}

fn fail(message: &str, error: &dyn std::fmt::Display) -> ExitCode {
    log::event(Level::Error, message, &[("error", error)]);
    ExitCode::FAILURE
}

/// A fatal error of the agent's runtime process.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// The connection to the agent's supervisor process failed.
    #[error("the connection to the agent's supervisor process failed: {0}")]
    Supervisor(std::io::Error),
    /// Required environment variables are missing.
    #[error(
        "the environment variables {} and {} must be set by the pod template",
        layout::env::MEMBER,
        layout::env::CLUSTER_UID
    )]
    Environment,
    /// The TLS identity cannot be loaded.
    #[error(transparent)]
    Identity(#[from] tls::IdentityError),
    /// A startup step failed, such as preparing tmpfs or binding a port.
    #[error("{what}: {error}")]
    Start {
        /// Description of the agent startup step that failed.
        what: String,
        /// The underlying I/O error.
        error: std::io::Error,
    },
}

async fn serve(settings: Settings) -> Result<(), RuntimeError> {
    let (supervisor, incoming, hello) = supervisor_link::connect(settings.ping_timeout)
        .await
        .map_err(RuntimeError::Supervisor)?;
    let member = MemberName::from_env();
    if member.id.is_empty() || member.cluster_uid.is_empty() {
        return Err(RuntimeError::Environment);
    }
    prepare_tmpfs(&settings).map_err(|error| RuntimeError::Start {
        what: "the agent cannot set up its working directory /run/db".to_owned(),
        error,
    })?;
    let image = image::load(&settings.paths);
    let identity = tls::Identity::load(
        &settings.paths.at(layout::IDENTITY_DIR),
        member.namespace.as_deref(),
    )?;
    let (state_directory, is_volume, state) =
        load_state(&settings, &member, &image, &identity, &hello);
    // Never resume operations from a foreign volume.
    let ours = state.volume.is_own();
    let (inbox, inbox_receiver) = mpsc::channel(INBOX_CAPACITY);
    let runtime = Rc::new(Runtime {
        journal: RefCell::new(if ours {
            journal::Journal::load(&state_directory)
        } else {
            journal::Journal::default()
        }),
        settings,
        member,
        image,
        state_directory,
        is_volume,
        identity: RefCell::new(identity),
        build: status::own_build(),
        supervisor_pid: nix::unistd::getppid(),
        hello,
        state: RefCell::new(state),
        journal_writes: tokio::sync::Mutex::new(()),
        last_good_writes: tokio::sync::Mutex::new(()),
        view_writes: tokio::sync::Mutex::new(()),
        secrets: RefCell::default(),
        lanes: lanes::Lanes::default(),
        supervisor,
        changed: watch::Sender::new(0),
        poll_now: Notify::new(),
        published: RefCell::new(None),
        next_call: Cell::new(0),
        inbox,
        unsent: Rc::default(),
    });
    let listener =
        server::listen(runtime.settings.listen).map_err(|error| RuntimeError::Start {
            what: format!("cannot listen on {}", runtime.settings.listen),
            error,
        })?;
    let probes =
        probe::listen(&runtime.settings.paths.probe()).map_err(|error| RuntimeError::Start {
            what: "cannot listen for liveness probes".to_owned(),
            error,
        })?;
    let supervisor_task = supervisor_link::spawn(&runtime, incoming);
    tokio::task::spawn_local(probe::answer(probes));
    tokio::task::spawn_local(server::serve(listener, runtime.clone()));
    start_tasks(&runtime, inbox_receiver);
    // Exit with the supervisor, which is needed to start and stop the engine.
    let _ = supervisor_task.await;
    let error = std::io::Error::other("the agent's supervisor process exited");
    Err(RuntimeError::Supervisor(error))
}

fn start_tasks(runtime: &Rc<Runtime>, inbox: mpsc::Receiver<Envelope>) {
    operations::resume(runtime);
    tokio::task::spawn_local(elections::run(runtime.clone(), inbox));
    tokio::task::spawn_local(elections::orders::run(runtime.clone()));
    tokio::task::spawn_local(driver::run(runtime.clone()));
    tokio::task::spawn_local(polls::run(runtime.clone()));
    // The status socket is optional.
    if let Ok(listener) = probe::listen(&runtime.settings.paths.status()) {
        tokio::task::spawn_local(api::local::answer(listener, runtime.clone()));
    }
    tokio::task::spawn_local(usage::measure(runtime.clone()));
    tasks::volume_probe::spawn(runtime);
    tokio::task::spawn_local(usage::watch_memory(runtime.clone()));
    tokio::task::spawn_local(spool::run(runtime.clone()));
    tokio::task::spawn_local(reactions::lead(runtime.clone()));
    tokio::task::spawn_local(reactions::configure(runtime.clone()));
    tokio::task::spawn_local(accounts::run(runtime.clone()));
    tokio::task::spawn_local(tasks::import::run(runtime.clone()));
    tokio::task::spawn_local(rotation::run(runtime.clone()));
    tokio::task::spawn_local(link::reconcile::run(runtime.clone()));
    tokio::task::spawn_local(link::run_tunnel(runtime.clone()));
    tokio::task::spawn_local(api::monitor::serve(runtime.clone()));
    runtime.supervisor.send(ToSupervisor::Ready);
    let identity: [(&str, &dyn std::fmt::Display); 2] =
        [("version", &crate::VERSION), ("run", &runtime.hello.run)];
    log::event(
        Level::Info,
        "the agent's runtime process is ready",
        &identity,
    );
}

fn prepare_tmpfs(settings: &Settings) -> std::io::Result<()> {
    let session = settings.paths.session();
    std::fs::create_dir_all(&session)?;
    std::fs::create_dir_all(settings.paths.run().join("home"))?;
    // The calls of a previous runtime were cancelled when it exited.
    match std::fs::remove_dir_all(session.join("calls")) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Reads a state file. Returns the default if the file is unreadable or the volume does not belong
/// to this member.
fn read_own<T: Default + DeserializeOwned>(ours: bool, directory: &Path, name: &str) -> T {
    let read = || disk::read_json(&directory.join(name));
    ours.then(read).flatten().unwrap_or_default()
}

/// Establishes this member's ownership of the volume and loads the operator's configuration stored
/// on it. Loads none if the volume was copied from another namespace or Kubernetes cluster, so that
/// nothing starts until the operator has sent the new addresses.
fn open_volume(
    directory: &Path,
    is_volume: bool,
    relocatable: bool,
    member: &MemberName,
    identity: &tls::Identity,
) -> (Volume, Option<view::VerifiedView>) {
    let volume = identity::claim(directory, is_volume, member);
    match view::copied_from(directory, member) {
        _ if !volume.is_own() => (volume, None),
        Some(_) if relocatable => (volume, None),
        Some(namespace) => (Volume::copied_from(&namespace), None),
        None if !view::discard_if_moved(directory, &identity.directory) => (volume, None),
        None => (
            volume,
            view::load(directory, &identity.ca_keys, &member.cluster_uid),
        ),
    }
}

fn load_state(
    settings: &Settings,
    member: &MemberName,
    image: &Result<Image, ImageError>,
    identity: &tls::Identity,
    hello: &Hello,
) -> (PathBuf, bool, State) {
    let manifest = image.as_ref().map(|image| &image.manifest);
    let (directory, is_volume) = match manifest {
        Ok(manifest) => identity::state_directory(&settings.paths, manifest),
        Err(_) => (settings.paths.session().join("state"), false),
    };
    let relocatable = manifest.is_ok_and(|it| it.membership.relocatable);
    let (volume, view) = open_volume(&directory, is_volume, relocatable, member, identity);
    let ours = volume.is_own();
    let mut last_good: LastGood = read_own(ours, &directory, state::LAST_GOOD);
    last_good.record_files(user_files::digests(&settings.paths));
    if let (Some(held), Ok(manifest)) = (&view, manifest) {
        last_good.record_desired(&config::desired_settings(&held.view, &member.id, manifest));
    }
    let session = supervisor_link::load_session(&settings.paths.session(), hello);
    let state = State {
        // Trust only the view's epoch, because nothing else on the volume is signed.
        seen_epoch: view.as_ref().map_or(0, |held| held.view.operator_epoch),
        election: None,
        role_set_at: None,
        ordered_at: None,
        register: None,
        raised_memory: 0,
        usage: BTreeMap::new(),
        stalled_volumes: BTreeSet::new(),
        force_after_term: None,
        warnings: verb::warnings::Warnings::default(),
        log: None,
        archive: None,
        transfer: None,
        loading: None,
        led_until: None,
        log_tail: None,
        leads: false,
        request: None,
        requested: false,
        promises: None,
        copied_in: read_own(ours, &directory, state::COPIED_IN),
        view,
        link: state::LinkState::of(read_own(ours, &directory, state::SEEDED)),
        import: None,
        view_unsaved: false,
        volume,
        history: marks::history(&directory, ours),
        engine: engine_at_start(settings, hello),
        data: None,
        reported_data: None,
        role: None,
        health: None,
        config_error: None,
        last_good,
        blocked: None,
        election_blocked: None,
        orders: std::collections::VecDeque::new(),
        rejected: None,
        held: ours && directory.join(marks::HELD).exists(),
        terminating: hello.terminating,
        volume_in_use: false,
        supervisor_silent: false,
        session,
        pause_until: None,
        failures: 0,
        counters: state::Counters::default(),
    };
    (directory, is_volume, state)
}

/// Builds the initial engine state from the first message that the supervisor sends.
fn engine_at_start(settings: &Settings, hello: &Hello) -> state::Engine {
    state::Engine {
        running: hello.engine,
        since: hello.engine.map(|_| std::time::Instant::now()),
        starts: hello.starts,
        started_at: hello.engine.map(|engine| engine.at),
        last_exit: supervisor_link::last_exit(settings, hello),
        crashed: hello.engine.is_none() && hello.last_exit.is_some(),
        ..state::Engine::default()
    }
}

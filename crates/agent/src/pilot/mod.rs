//! The pilot: everything that can fail, so that the keeper need not.
//!
//! One thread, one event loop, one place of state. Tasks decide on the state by pure functions
//! of `backlot_member` and are woken by every change of it. Invariant: each task
//! starts from what is known now, so a pilot that is killed anywhere is followed by one that goes
//! on where the world is.

pub mod api;
mod copied;
pub mod disk;
pub mod elections;
pub mod engine;
pub mod identity;
pub mod image;
pub mod link;
pub mod marks;
mod peers;
pub mod spool;
pub mod state;
pub mod status;
pub mod tasks;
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
use crate::protocol::{Hello, ToKeeper};
use crate::{probe, volume_lock};
use api::{server, tls};
use engine::keeper_link::{self, KeeperLink};
use image::Image;
use peers::Letter;
use state::State;
use tasks::{accounts, driver, journal, operations, polls, reactions, rotation, usage};
use verb::{lanes, secrets};

/// Environment variables of the pod template and of Kubernetes: not the image's, so not the verbs'
/// business.
const NOT_THE_IMAGES: &[&str] = &["BACKLOT_", "KUBERNETES_", "DB_"];

/// Messages of other members that wait; further ones are lost, which elections expect.
const LETTERS: usize = 64;

/// Who this member is, as the pod template says.
#[derive(Clone, Debug)]
pub struct MemberName {
    /// Member id.
    pub id: String,
    /// UID of its cluster.
    pub cluster_uid: String,
    /// Namespace of its pod.
    pub namespace: Option<String>,
    /// Present address; empty when not known.
    pub address: String,
    /// Memory limit of its container in bytes; 0 = not known.
    pub memory_limit: u64,
    /// Whether its volume was made from a snapshot.
    pub is_from_snapshot: bool,
}

impl MemberName {
    /// Reads the environment that the pod template gives.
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

/// The pilot's parts. Shared by its tasks, which all run on one thread.
pub struct Pilot {
    /// Settings of the process.
    pub settings: Settings,
    /// Who this is.
    pub member: MemberName,
    /// What is in the image, or why it cannot be used.
    pub image: Result<Image, String>,
    /// Directory of the agent's state.
    pub state_directory: PathBuf,
    /// Whether that is on a volume, not on tmpfs.
    pub is_volume: bool,
    /// Identity and trust.
    pub identity: RefCell<tls::Identity>,
    /// Version and digest of this binary.
    pub build: AgentBuild,
    /// The keeper's process.
    pub keeper_pid: nix::unistd::Pid,
    /// Run of the container, and number of the pilot in it.
    pub hello: Hello,
    /// What is known.
    pub state: RefCell<State>,
    /// The operations.
    pub journal: RefCell<journal::Journal>,
    /// One write to the journal at a time.
    pub journal_writes: tokio::sync::Mutex<()>,
    /// One write of [`State::last_good`] at a time.
    pub last_good_writes: tokio::sync::Mutex<()>,
    /// One view at a time.
    pub view_writes: tokio::sync::Mutex<()>,
    /// Secrets on tmpfs.
    pub secrets: RefCell<secrets::Secrets>,
    /// The verbs' lanes.
    pub lanes: lanes::Lanes,
    /// The keeper.
    pub keeper: KeeperLink,
    /// Counts changes of the state.
    pub changed: watch::Sender<u64>,
    /// Asks for a poll now.
    pub poll_now: Notify,
    /// Last published report.
    pub published: RefCell<Option<status::Published>>,
    /// Number of the next call.
    pub next_call: Cell<u64>,
    /// Messages of other members.
    pub letters: mpsc::Sender<Letter>,
    /// Held by every message to another member that is on its way.
    pub unsent: Rc<()>,
}

impl Pilot {
    /// Whom it trusts by the newest files, as `ca.crt` has them.
    fn authorities(&self) -> Vec<u8> {
        tls::refresh(&self.identity);
        self.identity.borrow().authorities.clone()
    }

    /// File of the volume's lock; a member without a volume has none.
    pub fn lock(&self) -> Option<PathBuf> {
        self.is_volume
            .then(|| self.state_directory.join(volume_lock::FILE))
    }

    /// Changes the state and wakes everybody who decides on it.
    pub fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.state.borrow_mut());
        self.changed.send_modify(|count| *count += 1);
        result
    }

    /// Waits until the election wants something else of the engine than `order`.
    pub async fn another_order(&self, order: Option<&Order>) {
        self.until(|state| state.election.as_ref() != order).await;
    }

    /// Waits until the state is so.
    pub async fn until(&self, holds: impl Fn(&State) -> bool) {
        let mut changed = self.changed.subscribe();
        while !holds(&self.state.borrow()) {
            if changed.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

/// Environment of verbs and engine beside their own: `PATH`, `HOME`, `TZ`, `LANG` and the image's.
pub fn base_env(paths: &Paths) -> BTreeMap<String, String> {
    let images = |name: &str| !NOT_THE_IMAGES.iter().any(|prefix| name.starts_with(prefix));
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

/// Runs the pilot; standard input is the socket to the keeper.
pub fn run(settings: Settings) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        // For disk work and names; they end when idle. A name that nobody resolves holds one up for ten seconds.
        .max_blocking_threads(64)
        .thread_keep_alive(Duration::from_secs(1))
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return fail("the runtime cannot start", &error),
    };
    let tasks = tokio::task::LocalSet::new();
    match tasks.block_on(&runtime, pilot(settings)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail("the pilot cannot go on", &error),
    }
}

fn fail(message: &str, error: &dyn std::fmt::Display) -> ExitCode {
    log::event(Level::Error, message, &[("error", error)]);
    ExitCode::FAILURE
}

/// Why the pilot cannot start, or cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum PilotError {
    /// The keeper's socket.
    #[error("the connection to the keeper: {0}")]
    Keeper(std::io::Error),
    /// The environment of the pod template.
    #[error(
        "{} and {} must be set by the pod template",
        layout::env::MEMBER,
        layout::env::CLUSTER_UID
    )]
    Environment,
    /// The TLS identity.
    #[error(transparent)]
    Identity(#[from] tls::IdentityError),
    /// The tmpfs or the API's port.
    #[error("{what}: {error}")]
    Start {
        /// What.
        what: String,
        /// Why.
        error: std::io::Error,
    },
}

async fn pilot(settings: Settings) -> Result<(), PilotError> {
    let (keeper, incoming, hello) = keeper_link::connect(settings.silence)
        .await
        .map_err(PilotError::Keeper)?;
    let member = MemberName::from_env();
    if member.id.is_empty() || member.cluster_uid.is_empty() {
        return Err(PilotError::Environment);
    }
    prepare_tmpfs(&settings).map_err(|error| PilotError::Start {
        what: "/run/db cannot be prepared".to_owned(),
        error,
    })?;
    let image = image::load(&settings.paths);
    let identity = tls::Identity::load(
        &settings.paths.at(layout::IDENTITY_DIR),
        member.namespace.as_deref(),
    )?;
    let (state_directory, is_volume, state) =
        load_state(&settings, &member, &image, &identity, &hello);
    // What lies on somebody else's volume is not ours to go on with.
    let ours = state.volume.is_own();
    let (letters, incoming_letters) = mpsc::channel(LETTERS);
    let pilot = Rc::new(Pilot {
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
        keeper_pid: nix::unistd::getppid(),
        hello,
        state: RefCell::new(state),
        journal_writes: tokio::sync::Mutex::new(()),
        last_good_writes: tokio::sync::Mutex::new(()),
        view_writes: tokio::sync::Mutex::new(()),
        secrets: RefCell::default(),
        lanes: lanes::Lanes::default(),
        keeper,
        changed: watch::Sender::new(0),
        poll_now: Notify::new(),
        published: RefCell::new(None),
        next_call: Cell::new(0),
        letters,
        unsent: Rc::default(),
    });
    let listener = server::listen(pilot.settings.listen).map_err(|error| PilotError::Start {
        what: format!("cannot listen on {}", pilot.settings.listen),
        error,
    })?;
    let probes =
        probe::listen(&pilot.settings.paths.probe()).map_err(|error| PilotError::Start {
            what: "cannot listen for probes".to_owned(),
            error,
        })?;
    let heart = keeper_link::spawn(&pilot, incoming);
    tokio::task::spawn_local(probe::answer(probes));
    tokio::task::spawn_local(server::serve(listener, pilot.clone()));
    start_tasks(&pilot, incoming_letters);
    // Ends with the keeper: without one nobody could start or stop the engine.
    let _ = heart.await;
    Err(PilotError::Keeper(std::io::Error::other(
        "the keeper is gone",
    )))
}

fn start_tasks(pilot: &Rc<Pilot>, letters: mpsc::Receiver<Letter>) {
    operations::resume(pilot);
    tokio::task::spawn_local(elections::run(pilot.clone(), letters));
    tokio::task::spawn_local(elections::orders::obey(pilot.clone()));
    tokio::task::spawn_local(driver::run(pilot.clone()));
    tokio::task::spawn_local(polls::run(pilot.clone()));
    // A member does without it.
    if let Ok(people) = probe::listen(&pilot.settings.paths.status()) {
        tokio::task::spawn_local(api::local::answer(people, pilot.clone()));
    }
    tokio::task::spawn_local(usage::measure(pilot.clone()));
    tasks::volume_probe::spawn(pilot);
    tokio::task::spawn_local(usage::watch_memory(pilot.clone()));
    tokio::task::spawn_local(spool::keep(pilot.clone()));
    tokio::task::spawn_local(reactions::lead(pilot.clone()));
    tokio::task::spawn_local(reactions::configure(pilot.clone()));
    tokio::task::spawn_local(accounts::keep(pilot.clone()));
    tokio::task::spawn_local(rotation::keep(pilot.clone()));
    tokio::task::spawn_local(link::tend::keep(pilot.clone()));
    tokio::task::spawn_local(link::keep_tunnel(pilot.clone()));
    tokio::task::spawn_local(api::monitor::serve(pilot.clone()));
    pilot.keeper.send(ToKeeper::Ready);
    let identity: [(&str, &dyn std::fmt::Display); 2] =
        [("version", &crate::VERSION), ("run", &pilot.hello.run)];
    log::event(Level::Info, "the pilot is at work", &identity);
}

fn prepare_tmpfs(settings: &Settings) -> std::io::Result<()> {
    let session = settings.paths.session();
    std::fs::create_dir_all(&session)?;
    std::fs::create_dir_all(settings.paths.run().join("home"))?;
    // What an earlier pilot was doing was ended by its end.
    match std::fs::remove_dir_all(session.join("calls")) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// What the agent noted on its own volume.
fn read_own<T: Default + DeserializeOwned>(ours: bool, directory: &Path, name: &str) -> T {
    let read = || disk::read_json(&directory.join(name));
    ours.then(read).flatten().unwrap_or_default()
}

/// Claims the volume and loads its view. A copy from another namespace or Kubernetes cluster gets no view, so nothing
/// starts until the operator has sent the new addresses.
fn open_volume(
    directory: &Path,
    is_volume: bool,
    relocatable: bool,
    member: &MemberName,
    identity: &tls::Identity,
) -> (Volume, Option<view::Held>) {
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
    image: &Result<Image, String>,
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
    if let (Some(held), Ok(manifest)) = (&view, manifest) {
        last_good.note_wanted(&config::wanted(&held.view, &member.id, manifest));
    }
    let session = keeper_link::load_session(&settings.paths.session(), hello);
    let state = State {
        // Of what is on the volume only the view is signed.
        seen_epoch: view.as_ref().map_or(0, |held| held.view.operator_epoch),
        election: None,
        told_at: None,
        ordered_at: None,
        register: None,
        raised_memory: 0,
        usage: BTreeMap::new(),
        stalled_volumes: BTreeSet::new(),
        force_after_term: None,
        warnings: verb::warnings::Warnings::default(),
        log: None,
        archive: None,
        led_until: None,
        log_tail: None,
        leads: false,
        request: None,
        requested: false,
        promises: None,
        copied_in: read_own(ours, &directory, state::COPIED_IN),
        view,
        link: state::LinkState::of(read_own(ours, &directory, state::SEEDED)),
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
        keeper_silent: false,
        session,
        pause_until: None,
        failures: 0,
        counters: state::Counters::default(),
    };
    (directory, is_volume, state)
}

/// The engine, by the keeper's first word.
fn engine_at_start(settings: &Settings, hello: &Hello) -> state::Engine {
    state::Engine {
        running: hello.engine,
        since: hello.engine.map(|_| std::time::Instant::now()),
        starts: hello.starts,
        started_at: hello.engine.map(|engine| engine.at),
        last_exit: keeper_link::last_exit(settings, hello),
        crashed: hello.engine.is_none() && hello.last_exit.is_some(),
        ..state::Engine::default()
    }
}

//! Starts and stops the engine, and calls related verbs such as `prepare` and `post-start`.

use std::time::Duration;

use backlot_election::Order;
use backlot_member::config::{self, Values};
use backlot_member::election::order_at_start;
use backlot_member::last_good::LastGood;
use backlot_member::volume::Volume;
use backlot_standard::block_reason::BlockReason;
use backlot_standard::log_event::LogEvent;
use backlot_standard::request::CallReason;
use backlot_standard::result::{DataState, Exit, PrepareOutput, RenderOutput, RetryNeed};
use backlot_standard::status::Blocked;
use backlot_standard::verb::{Lane, Verb};
use tokio::time::timeout;

use crate::log::{self, Level};
use crate::protocol::ToSupervisor;
use crate::runtime::engine::render::{self, RenderError};
use crate::runtime::engine::supervisor_link::SpawnError;
use crate::runtime::engine::{HUNG, OTHER_SETTINGS};
use crate::runtime::image::Image;
use crate::runtime::marks::STARTED;
use crate::runtime::spool;
use crate::runtime::state::{COPIED_IN, LAST_GOOD, Session, State, verb_failed};
use crate::runtime::verb::directory::{CallDirectory, CallError};
use crate::runtime::verb::request::Call;
use crate::runtime::{Runtime, base_env, disk};

/// Seconds to wait for the engine to exit after SIGKILL.
const KILL_SECONDS: u64 = 10;
/// Maximum duration of each stop step for a hung engine, which is unlikely to exit cleanly.
const HUNG_SECONDS: u32 = 5;
/// Default delay, in seconds, before a `clone` verb that has not finished is called again.
const CLONE_SECONDS: u64 = 2;
/// Number of starts that may fail on corrupt data before the agent stops retrying. The engine may
/// repair its data during these starts.
const CORRUPT_STARTS: u32 = 3;

/// Why the engine was not started.
#[derive(Debug, thiserror::Error)]
enum StartError {
    #[error("the agent has not received its configuration from the operator yet")]
    NoView,
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Render(#[from] RenderError),
    #[error("the container is terminating")]
    Terminating,
    #[error(transparent)]
    Spawn(#[from] SpawnError),
}

impl Runtime {
    /// Determines the state of the data on the volume by calling the `prepare` verb. If the image
    /// has no such verb, checks whether an engine has ever started on the volume.
    pub async fn prepare(&self, image: &Image) {
        let state = if image.has(Verb::Prepare) {
            self.update(|state| state.engine.preparing = true);
            let attempt = self.state.borrow().failures + 1;
            let outcome = self
                .call(&Call::own(
                    Verb::Prepare,
                    &self.hello.boot_id,
                    attempt,
                    self.start_reason(),
                ))
                .await;
            let need = outcome.result.retry.as_ref().map(|retry| retry.need);
            match outcome.output::<PrepareOutput>() {
                Ok(output) => Ok(output.state),
                Err(error) if need == Some(RetryNeed::NewAddress) => Err(Blocked {
                    reason: BlockReason::AddressConflict.to_string(),
                    message: error.to_string(),
                }),
                Err(error) => Err(verb_failed(Verb::Prepare, &error)),
            }
        } else if image.is_proxy || self.state.borrow().history.started {
            Ok(DataState::Existing)
        } else {
            Ok(DataState::Fresh)
        };
        let state = state.map(|data| match data {
            DataState::Existing if self.fails_on_corrupt_data() => DataState::Unreadable,
            data => data,
        });
        if matches!(state, Ok(DataState::Unreadable)) {
            // Clone again, even if the data was cloned from the current leader.
            self.record_clone_term(None).await;
        }
        self.finish_step(state.map(Some));
    }

    /// Whether to stop retrying engine starts because the data is corrupt. Always false for a
    /// group's only member, because no other member can rebuild it.
    fn fails_on_corrupt_data(&self) -> bool {
        let state = self.state.borrow();
        state.engine.corrupt_starts >= CORRUPT_STARTS
            && !state.group_peers(&self.member.id).is_empty()
    }

    /// Clones the data of another member onto the volume.
    pub async fn clone_data(&self, image: &Image) {
        self.update(|state| state.engine.preparing = true);
        let attempt = self.state.borrow().failures + 1;
        let purpose = self.incarnation();
        let mut call = Call::own(Verb::Clone, &purpose, attempt, CallReason::Create);
        let (needs_copy, leader) = {
            let state = self.state.borrow();
            (state.needs_copy(image), state.election.clone())
        };
        call.params.insert("replace".to_owned(), needs_copy.into());
        spool::interrupt(self).await;
        let called = self.call(&call);
        tokio::pin!(called);
        let (outcome, is_superseded) = tokio::select! {
            outcome = &mut called => (outcome, false),
            // The source is no longer the leader and may be unreachable.
            () = self.order_changed(leader.as_ref()), if leader.is_some() => {
                self.lanes.cancel(Lane::Data);
                (called.await, true)
            }
        };
        let exit = match outcome.exit {
            Exit::Unknown if is_superseded => Exit::Later,
            exit => exit,
        };
        match exit {
            Exit::Done => {
                if let Some(Order::Follow { term, .. }) = leader {
                    self.record_clone_term(Some(term)).await;
                }
                self.mark(STARTED).await;
                // Earlier crashes are no evidence against the new copy.
                self.update(|state| state.engine.corrupt_starts = 0);
                self.finish_step(Ok(Some(DataState::Existing)));
            }
            Exit::Pending | Exit::Later | Exit::Busy => {
                let seconds = outcome
                    .result
                    .retry
                    .as_ref()
                    .map_or(CLONE_SECONDS, |retry| u64::from(retry.after_seconds));
                self.update(|state| {
                    if needs_copy {
                        // The clone may already have deleted the old data.
                        state.data = None;
                    }
                    state.engine.preparing = true;
                    state.pause_until =
                        Some(std::time::Instant::now() + Duration::from_secs(seconds.max(1)));
                });
            }
            Exit::EngineState
            | Exit::Invalid
            | Exit::Unsupported
            | Exit::Unsafe
            | Exit::Conflict
            | Exit::Failed
            | Exit::Unknown => self.finish_step(Err(verb_failed(Verb::Clone, &outcome.error()))),
        }
    }

    /// Records the term of the leader from which the data was cloned.
    pub async fn record_clone_term(&self, copied_in: Option<u64>) {
        if self.state.borrow().copied_in == copied_in {
            return;
        }
        self.update(|state| state.copied_in = copied_in);
        let path = self.state_directory.join(COPIED_IN);
        let bytes = serde_json::to_vec(&copied_in);
        let written = disk::run_blocking(move || disk::replace(&path, &bytes?)).await;
        if let Err(error) = written {
            // If the agent restarts before the engine follows, the data is cloned again.
            let message = "cannot record on the volume that this member's data was cloned; if the agent restarts, it may clone the data again";
            log::event(Level::Warn, message, &[("error", &error)]);
        }
    }

    /// Records the result of a step that precedes the engine's start.
    fn finish_step(&self, result: Result<Option<DataState>, Blocked>) {
        self.update(|state| {
            state.engine.preparing = false;
            match result {
                Ok(data) => {
                    state.data = data;
                    state.reported_data = data;
                    state.reset_backoff();
                    state.unblock();
                }
                Err(blocked) => {
                    state.blocked = Some(blocked);
                    state.back_off();
                }
            }
        });
    }

    /// Renders the configuration files and starts the engine.
    pub async fn start(&self, image: &Image, bootstrapping: bool) {
        self.update(|state| state.engine.preparing = true);
        let (settings, _) = self
            .state
            .borrow()
            .settings(&self.member.id, &image.manifest);
        let started = self.render_and_start(image, bootstrapping).await;
        if let Err(error) = &started
            && !self.state.borrow().terminating
        {
            let is_interrupted = matches!(error, StartError::Call(it) if it.is_interruption());
            self.record_failed_start(&settings, error.to_string(), is_interrupted)
                .await;
        }
        self.update(|state| {
            state.engine.preparing = false;
            match started {
                Ok(()) => {
                    state.unblock();
                    state.config_error = None;
                    state.failures = 0;
                }
                Err(error) => {
                    state.config_error = Some(error.to_string());
                    state.blocked = Some(verb_failed(Verb::Render, &error));
                    state.back_off();
                }
            }
        });
    }

    async fn render_and_start(&self, image: &Image, bootstrapping: bool) -> Result<(), StartError> {
        let ((settings, generation), durability, members, listeners) = {
            let state = self.state.borrow();
            let held = state.view.as_ref().ok_or(StartError::NoView)?;
            (
                state.settings(&self.member.id, &image.manifest),
                held.view.durability,
                config::members_key(&held.view),
                config::Listeners::of(&held.view, &self.member.id, &image.manifest),
            )
        };
        let spools = spool::make(self).await;
        let mut call = Call::own(Verb::Render, &self.hello.boot_id, 1, self.start_reason());
        call.bootstrapping = bootstrapping;
        let election = self.state.borrow().election.clone();
        let outcome = self.call(&call).await;
        let output: RenderOutput = outcome.output()?;
        let scratch = outcome
            .scratch
            .as_ref()
            .map(CallDirectory::scratch)
            .unwrap_or_default();
        render::write_files(&output, &scratch, &self.settings.paths, &image.manifest)?;
        let mut env = base_env(&self.settings.paths);
        env.extend(output.env);
        if self.state.borrow().terminating {
            return Err(StartError::Terminating);
        }
        if self.state.borrow().election != election {
            // The rendered configuration would follow the previous leader.
            return Ok(());
        }
        let current_order = order_at_start(&election.unwrap_or_default());
        // Save the session first, so that it survives a runtime crash right after the start.
        let starts = self.state.borrow().engine.starts + 1;
        self.update_session(|session| {
            *session = Session {
                boot_id: self.hello.boot_id.clone(),
                starts,
                bootstrapping,
                spools,
                sent_settings: settings.clone(),
                applied: settings,
                durability,
                listeners,
                applied_generation: generation,
                members,
                is_done: current_order == Order::Fence,
                current_order,
                ..Session::default()
            };
        });
        let running = self.start_engine(output.argv, env).await?;
        self.poll_now.notify_one();
        log::event(
            Level::Info,
            "the engine was started",
            &[
                ("event", &LogEvent::EngineStarted),
                ("pid", &running.pid),
                ("bootstrapping", &bootstrapping),
            ],
        );
        Ok(())
    }

    /// Calls `post-start` after `health` first reports `up`, and records the result.
    pub async fn post_start(&self, image: &Image) {
        let starts = self.state.borrow().session.starts;
        let mut exit = Exit::Done;
        let mut error = String::new();
        let mut is_interrupted = false;
        if image.has(Verb::PostStart) {
            let attempt = self.state.borrow().failures + 1;
            let call = Call::own(
                Verb::PostStart,
                &self.session_name(),
                attempt,
                self.start_reason(),
            );
            let outcome = self.call(&call).await;
            exit = outcome.exit;
            error = outcome.message();
            is_interrupted = outcome.error().is_interruption();
        }
        let waits = {
            let state = self.state.borrow();
            state.session.bootstrapping && !state.history.founded && image.has(Verb::Found)
        };
        if exit == Exit::Done && !waits {
            self.mark(STARTED).await;
        }
        if self.state.borrow().session.starts != starts {
            // The engine exited during the call, so the result is stale.
            return;
        }
        match exit {
            Exit::Done => {
                self.update_session(|session| session.post_started = true);
                let (settings, generation) = {
                    let session = &self.state.borrow().session;
                    (session.sent_settings.clone(), session.applied_generation)
                };
                self.update_last_good(|last_good, desired| {
                    last_good.record_success(&settings, generation, desired);
                })
                .await;
                self.update(|state| {
                    state.reset_backoff();
                    state.blocked = None;
                });
                self.poll_now.notify_one();
            }
            Exit::Conflict => self.update(|state| state.rejected = Some(error)),
            Exit::Pending | Exit::Later | Exit::Busy | Exit::EngineState => {
                self.repeat_post_start(&error);
            }
            Exit::Invalid | Exit::Unsupported | Exit::Unsafe | Exit::Failed | Exit::Unknown => {
                let settings = self.state.borrow().session.sent_settings.clone();
                self.record_failed_start(&settings, error.clone(), is_interrupted)
                    .await;
                self.repeat_post_start(&error);
                self.update(|state| {
                    let (next, _) = state.settings(&self.member.id, &image.manifest);
                    if next != settings && state.engine.running.is_some() {
                        state.engine.restart_reason = Some(OTHER_SETTINGS);
                    }
                });
            }
        }
    }

    /// Records a failed start with the settings `used`. An interrupted start is weak evidence
    /// against them.
    pub(super) async fn record_failed_start(
        &self,
        used: &Values,
        message: String,
        is_interrupted: bool,
    ) {
        self.update_last_good(|last_good, desired| {
            if is_interrupted {
                last_good.record_interruption(used, desired, message);
            } else {
                last_good.record_failure(used, desired, message);
            }
        })
        .await;
    }

    fn repeat_post_start(&self, error: &str) {
        self.update(|state| {
            state.blocked = Some(verb_failed(Verb::PostStart, &error));
            state.back_off();
        });
    }

    /// Updates and persists the last known good settings. `change` receives the stored settings
    /// history and the desired settings.
    pub async fn update_last_good(&self, change: impl FnOnce(&mut LastGood, &Values)) {
        let Ok(image) = &self.image else { return };
        let has_changed = self.update(|state| {
            let before = state.last_good.clone();
            let desired = state.desired(&self.member.id, &image.manifest);
            change(&mut state.last_good, &desired);
            state.last_good != before
        });
        if !has_changed {
            return;
        }
        let _guard = self.last_good_writes.lock().await;
        let path = self.state_directory.join(LAST_GOOD);
        let bytes = serde_json::to_vec(&self.state.borrow().last_good);
        let written = disk::run_blocking(move || disk::replace(&path, &bytes?)).await;
        if let Err(error) = written {
            let message = "cannot save the engine's last known good settings";
            log::event(Level::Warn, message, &[("error", &error)]);
        }
    }

    /// Stops the engine with `pre-stop`, then the manifest's signals, and finally SIGKILL.
    pub async fn stop(&self, image: Option<&Image>, why: &str) {
        log::event(Level::Info, "stopping the engine", &[("why", &why)]);
        let (graceful, max_seconds, reason) = self.update(|state| {
            (state.engine.stopping, state.engine.was_forced) = (true, false);
            let is_hung = state.engine.restart_reason == Some(HUNG);
            let reason = if state.terminating {
                CallReason::Drain
            } else {
                self.order_reason(state)
            };
            let graceful = state.session.up && state.engine.restart_reason.is_none();
            (
                graceful,
                if is_hung { HUNG_SECONDS } else { u32::MAX },
                reason,
            )
        });
        if let Some(image) = image {
            if graceful && image.has(Verb::PreStop) {
                let outcome = self
                    .call(&Call::own(Verb::PreStop, &self.session_name(), 1, reason))
                    .await;
                if outcome.exit != Exit::Done {
                    log::event(
                        Level::Warn,
                        "the image's pre-stop command failed; stopping the engine anyway",
                        &[("error", &outcome.message())],
                    );
                }
            }
            for step in &image.manifest.stop.sequence {
                self.supervisor.send(ToSupervisor::Signal {
                    signal: number_of(step.signal),
                });
                if self
                    .has_ended(Duration::from_secs(step.seconds.min(max_seconds).into()))
                    .await
                {
                    break;
                }
                self.update(|state| state.engine.was_forced = true);
            }
        }
        if self.state.borrow().engine.running.is_some() {
            log::event(
                Level::Warn,
                "the engine did not stop in time; killing it",
                &[("event", &LogEvent::EngineStopTimedOut)],
            );
            self.supervisor.send(ToSupervisor::KillEngine);
            self.has_ended(Duration::from_secs(KILL_SECONDS)).await;
        }
        self.update(|state| {
            state.engine.stopping = false;
            if let Some(order) = state.orders.front_mut() {
                order.stopped = true;
            }
        });
    }

    async fn has_ended(&self, limit: Duration) -> bool {
        let mut changed = self.changed.subscribe();
        let ended = async {
            changed.borrow_and_update();
            while self.state.borrow().engine.running.is_some() && changed.changed().await.is_ok() {}
        };
        timeout(limit, ended).await.is_ok()
    }

    fn start_reason(&self) -> CallReason {
        let state = self.state.borrow();
        if state.engine.starts == 0 && !state.history.started {
            CallReason::Create
        } else {
            self.order_reason(&state)
        }
    }

    fn order_reason(&self, state: &State) -> CallReason {
        let journal = self.journal.borrow();
        let order = state
            .orders
            .front()
            .and_then(|order| journal.get(&order.id));
        order.map_or(CallReason::Restart, |entry| entry.request.reason)
    }

    /// Returns an identifier for the current run of the engine: the container's boot ID and the
    /// engine's start count.
    pub fn session_name(&self) -> String {
        format!(
            "{}-{}",
            self.hello.boot_id,
            self.state.borrow().session.starts
        )
    }

    fn incarnation(&self) -> String {
        match &self.state.borrow().volume {
            Volume::Ours { incarnation } => incarnation.clone(),
            _ => self.hello.boot_id.clone(),
        }
    }
}

fn number_of(signal: backlot_standard::manifest::Signal) -> i32 {
    use backlot_standard::manifest::Signal;
    match signal {
        Signal::Term => nix::libc::SIGTERM,
        Signal::Int => nix::libc::SIGINT,
        Signal::Quit => nix::libc::SIGQUIT,
    }
}

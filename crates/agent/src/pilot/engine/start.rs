//! Starting and stopping the engine, and the verbs that belong to it.

use std::time::Duration;

use backlot_election::Order;
use backlot_member::config::{self, Values};
use backlot_member::election::started_under;
use backlot_member::last_good::LastGood;
use backlot_member::volume::Volume;
use backlot_standard::request::CallReason;
use backlot_standard::result::{DataState, Exit, PrepareOutput, RenderOutput};
use backlot_standard::verb::{Lane, Verb};
use tokio::time::timeout;

use crate::log::{self, Level};
use crate::pilot::engine::render;
use crate::pilot::image::Image;
use crate::pilot::marks::STARTED;
use crate::pilot::spool;
use crate::pilot::state::{COPIED_IN, LAST_GOOD, Session, State, verb_failed};
use crate::pilot::verb::directory::CallDirectory;
use crate::pilot::verb::request::Call;
use crate::pilot::{Pilot, base_env, disk};
use crate::protocol::ToKeeper;

/// Time for the kernel to end a killed engine.
const KILL_SECONDS: u64 = 10;
/// Why an engine is stopped whose `post-start` failed with settings that are given up.
pub const OTHER_SETTINGS: &str = "it is started with other settings";
/// Why an engine is stopped that answers nobody.
pub const HUNG: &str = "its health said hung three times";
/// Seconds that such an engine has for each step of its stop: it will hardly end in order.
const HUNG_SECONDS: u32 = 5;
/// Pause before a pending `clone` is called again when it names none.
const CLONE_SECONDS: u64 = 2;
/// An engine gets several starts to repair its data itself.
const CORRUPT_STARTS: u32 = 3;

impl Pilot {
    /// Asks what the volume holds. Without the verb the agent's own mark tells.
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
            match outcome.output::<PrepareOutput>() {
                Ok(output) => Ok(output.state),
                Err(error) => Err(error),
            }
        } else if self.state.borrow().history.started {
            Ok(DataState::Existing)
        } else {
            Ok(DataState::Fresh)
        };
        let state = state.map(|data| match data {
            DataState::Existing if self.fails_on_corrupt_data() => DataState::Unreadable,
            data => data,
        });
        if state == Ok(DataState::Unreadable) {
            // It may be a copy of the present leader's, and needs another one all the same.
            self.note_copy(None).await;
        }
        self.finish_step(Verb::Prepare, state.map(Some));
    }

    /// Whether to give up on the data. A single member keeps trying, because no other member can rebuild it.
    fn fails_on_corrupt_data(&self) -> bool {
        let state = self.state.borrow();
        state.engine.corrupt_starts >= CORRUPT_STARTS
            && !state.group_peers(&self.member.id).is_empty()
    }

    /// Fills the volume from another member.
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
        let (outcome, is_overtaken) = tokio::select! {
            outcome = &mut called => (outcome, false),
            // Whom it copies from leads no more, and may be gone without a word.
            () = self.another_order(leader.as_ref()), if leader.is_some() => {
                self.lanes.cancel(Lane::Data);
                (called.await, true)
            }
        };
        let exit = match outcome.exit {
            Exit::Unknown if is_overtaken => Exit::Later,
            exit => exit,
        };
        match exit {
            Exit::Done => {
                if let Some(Order::Follow { term, .. }) = leader {
                    self.note_copy(Some(term)).await;
                }
                self.mark(STARTED).await;
                // Earlier crashes are no evidence against the new copy.
                self.update(|state| state.engine.corrupt_starts = 0);
                self.finish_step(Verb::Clone, Ok(Some(DataState::Existing)));
            }
            Exit::Pending | Exit::Later | Exit::Busy => {
                let seconds = outcome
                    .result
                    .retry
                    .as_ref()
                    .map_or(CLONE_SECONDS, |retry| u64::from(retry.after_seconds));
                self.update(|state| {
                    if needs_copy {
                        // What was there may be gone already.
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
            | Exit::Unknown => self.finish_step(Verb::Clone, Err(outcome.message())),
        }
    }

    /// Takes note of whose copy the data is.
    pub async fn note_copy(&self, copied_in: Option<u64>) {
        if self.state.borrow().copied_in == copied_in {
            return;
        }
        self.update(|state| state.copied_in = copied_in);
        let path = self.state_directory.join(COPIED_IN);
        let bytes = serde_json::to_vec(&copied_in);
        let written = disk::apart(move || disk::replace(&path, &bytes?)).await;
        if let Err(error) = written {
            // It is copied once more, should the agent start anew before it follows.
            let message = "whose copy the data is cannot be stored";
            log::event(Level::Warn, message, &[("error", &error)]);
        }
    }

    /// Takes in how a step before the start went.
    fn finish_step(&self, verb: Verb, result: Result<Option<DataState>, String>) {
        self.update(|state| {
            state.engine.preparing = false;
            match result {
                Ok(data) => {
                    state.data = data;
                    state.reported_data = data;
                    state.try_at_once();
                    state.unblock();
                }
                Err(error) => {
                    state.blocked = Some(verb_failed(verb, &error));
                    state.back_off();
                }
            }
        });
    }

    /// Renders, puts the files in place and starts the process.
    pub async fn start(&self, image: &Image, founding: bool) {
        self.update(|state| state.engine.preparing = true);
        let (with, _) = self
            .state
            .borrow()
            .settings(&self.member.id, &image.manifest);
        let started = self.render_and_start(image, founding).await;
        if let Err(error) = &started
            && !self.state.borrow().terminating
        {
            self.note_settings(|last_good, wanted| {
                last_good.note_failure(&with, wanted, error.clone());
            })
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
                    state.config_error = Some(error.clone());
                    state.blocked = Some(verb_failed(Verb::Render, &error));
                    state.back_off();
                }
            }
        });
    }

    async fn render_and_start(&self, image: &Image, founding: bool) -> Result<(), String> {
        let ((settings, generation), durability, members, listeners) = {
            let state = self.state.borrow();
            let held = state.view.as_ref().ok_or("no cluster view is held")?;
            (
                state.settings(&self.member.id, &image.manifest),
                held.view.durability,
                config::members_key(&held.view),
                config::Listeners::of(&held.view, &self.member.id, &image.manifest),
            )
        };
        let spools = spool::make(self).await;
        let mut call = Call::own(Verb::Render, &self.hello.boot_id, 1, self.start_reason());
        call.founding = founding;
        let election = self.state.borrow().election.clone();
        let outcome = self.call(&call).await;
        let output: RenderOutput = outcome.output()?;
        let scratch = outcome
            .scratch
            .as_ref()
            .map(CallDirectory::scratch)
            .unwrap_or_default();
        render::put_in_place(&output, &scratch, &self.settings.paths, &image.manifest)
            .map_err(|error| error.to_string())?;
        let mut env = base_env(&self.settings.paths);
        env.extend(output.env);
        if self.state.borrow().terminating {
            return Err("the container is to end".to_owned());
        }
        if self.state.borrow().election != election {
            // It would follow whoever led before.
            return Ok(());
        }
        let under = started_under(&election.unwrap_or_default());
        // Before the start, so that a pilot that takes over right after it knows what the engine
        // was started with.
        let starts = self.state.borrow().engine.starts + 1;
        self.update_session(|session| {
            *session = Session {
                boot_id: self.hello.boot_id.clone(),
                starts,
                founding,
                spools,
                told: settings.clone(),
                applied: settings,
                durability,
                listeners,
                applied_generation: generation,
                members,
                is_done: under == Order::Fence,
                under,
                ..Session::default()
            };
        });
        let running = self.start_engine(output.argv, env).await?;
        self.poll_now.notify_one();
        log::event(
            Level::Info,
            "the engine was started",
            &[("pid", &running.pid), ("founding", &founding)],
        );
        Ok(())
    }

    /// What follows the first *up*.
    pub async fn post_start(&self, image: &Image) {
        let starts = self.state.borrow().session.starts;
        let mut exit = Exit::Done;
        let mut error = String::new();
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
        }
        let waits = {
            let state = self.state.borrow();
            state.session.founding && !state.history.founded && image.has(Verb::Found)
        };
        if exit == Exit::Done && !waits {
            self.mark(STARTED).await;
        }
        if self.state.borrow().session.starts != starts {
            // That engine has ended meanwhile; what was learnt is not about the next one.
            return;
        }
        match exit {
            Exit::Done => {
                self.update_session(|session| session.post_started = true);
                let (with, generation) = {
                    let session = &self.state.borrow().session;
                    (session.told.clone(), session.applied_generation)
                };
                self.note_settings(|last_good, wanted| {
                    last_good.note_success(&with, generation, wanted);
                })
                .await;
                self.update(|state| {
                    state.try_at_once();
                    state.blocked = None;
                });
                self.poll_now.notify_one();
            }
            Exit::Conflict => self.update(|state| state.rejected = Some(error)),
            Exit::Pending | Exit::Later | Exit::Busy | Exit::EngineState => {
                self.repeat_post_start(&error);
            }
            Exit::Invalid | Exit::Unsupported | Exit::Unsafe | Exit::Failed | Exit::Unknown => {
                let with = self.state.borrow().session.told.clone();
                self.note_settings(|last_good, wanted| {
                    last_good.note_failure(&with, wanted, error.clone());
                })
                .await;
                self.repeat_post_start(&error);
                self.update(|state| {
                    let (next, _) = state.settings(&self.member.id, &image.manifest);
                    if next != with && state.engine.running.is_some() {
                        state.engine.unwell = Some(OTHER_SETTINGS);
                    }
                });
            }
        }
    }

    fn repeat_post_start(&self, error: &str) {
        self.update(|state| {
            state.blocked = Some(verb_failed(Verb::PostStart, error));
            state.back_off();
        });
    }

    /// Takes note of how the engine took its settings, on the volume too. `change` gets the record
    /// and the settings that the view wants.
    pub async fn note_settings(&self, change: impl FnOnce(&mut LastGood, &Values)) {
        let Ok(image) = &self.image else { return };
        let is_news = self.update(|state| {
            let before = state.last_good.clone();
            let wanted = state.wanted(&self.member.id, &image.manifest);
            change(&mut state.last_good, &wanted);
            state.last_good != before
        });
        if !is_news {
            return;
        }
        let _one = self.last_good_writes.lock().await;
        let path = self.state_directory.join(LAST_GOOD);
        let bytes = serde_json::to_vec(&self.state.borrow().last_good);
        let written = disk::apart(move || disk::replace(&path, &bytes?)).await;
        if let Err(error) = written {
            let message = "how the engine took its settings cannot be stored";
            log::event(Level::Warn, message, &[("error", &error)]);
        }
    }

    /// Stops the engine: `pre-stop`, the signals of the manifest, in the end SIGKILL.
    pub async fn stop(&self, image: Option<&Image>, why: &str) {
        log::event(Level::Info, "stopping the engine", &[("why", &why)]);
        let (graceful, most, reason) = self.update(|state| {
            (state.engine.stopping, state.engine.was_forced) = (true, false);
            let is_hung = state.engine.unwell == Some(HUNG);
            let reason = if state.terminating {
                CallReason::Drain
            } else {
                self.order_reason(state)
            };
            let graceful = state.session.up && state.engine.unwell.is_none();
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
                        "pre-stop is not done, stopping anyway",
                        &[("error", &outcome.message())],
                    );
                }
            }
            for step in &image.manifest.stop.sequence {
                self.keeper.send(ToKeeper::Signal {
                    signal: number_of(step.signal),
                });
                if self
                    .has_ended(Duration::from_secs(step.seconds.min(most).into()))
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
                "the engine did not stop in time, killing it",
                &[],
            );
            self.keeper.send(ToKeeper::KillEngine);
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

    /// Name of the present run of the engine.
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

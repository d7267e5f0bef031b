//! One call of a verb: [`Runtime::call`]. Invariants: a call has a deadline and leaves neither
//! process nor file behind; no secret is in its arguments or environment.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::time::{Duration, Instant};

use backlot_standard::layout;
use backlot_standard::request::Request;
use backlot_standard::result::Exit;
use backlot_standard::verb::{Lane, Verb, VerbRule};
use tokio::io::AsyncWriteExt as _;
use tokio::process::ChildStdin;
use tokio::sync::Notify;

use crate::args::Stream;
use crate::log::{self, Level};
use crate::runtime::verb::directory::{CallDirectory, Outcome};
use crate::runtime::verb::request::{self, Call, RequestContext};
use crate::runtime::verb::{growth, secrets};
use crate::runtime::{Runtime, base_env};

/// How long after a verb's timeout the agent stops waiting for it, even if its process still
/// exists.
const GRACE: Duration = Duration::from_secs(10);
/// Minimum time between two restarts of a verb's timeout. It is well below the shortest timeout.
const RESTART_INTERVAL: Duration = Duration::from_millis(250);

/// The pipe through which a verb writes a backup or reads the data to restore.
pub struct DataPipe<'a> {
    /// Whether the verb reads or writes.
    pub direction: Stream,
    /// The verb's end of the pipe.
    pub pipe: OwnedFd,
    /// Notified when data has passed through the pipe, which restarts the verb's timeout (SPEC §4).
    pub activity: &'a Notify,
}

/// Waits for activity, and then makes the verb's wrapper process restart the timeout.
async fn restart_timeout(activity: Option<&Notify>, control: Option<&mut ChildStdin>) {
    let Some((activity, control)) = activity.zip(control) else {
        return std::future::pending().await;
    };
    tokio::time::sleep(RESTART_INTERVAL).await;
    activity.notified().await;
    // The write fails only if the wrapper has exited, which the caller detects.
    let _ = control.write_all(b".").await;
}

impl Runtime {
    /// Waits for conflicting verb calls to finish, runs the verb and returns its outcome.
    pub async fn call(&self, call: &Call) -> Outcome {
        self.call_with(call, None).await
    }

    /// Runs an image command (verb), optionally streaming backup or restore data through a pipe.
    /// Dropping the future cancels the command.
    pub async fn call_with(&self, call: &Call, data: Option<DataPipe<'_>>) -> Outcome {
        let Ok(image) = &self.image else {
            return Outcome::failed(
                Exit::Failed,
                "ManifestInvalid",
                "the image's manifest cannot be used because it is missing or invalid",
            );
        };
        let rule = image.manifest.rule(call.verb);
        // With agent elections, `orders` cancels data verbs if the role, leader or data changes.
        if rule.lane == Lane::Election && self.state.borrow().election.is_none() {
            self.lanes.cancel(Lane::Data);
        }
        let _lane = self.lanes.enter(rule.lane).await;
        let started = Instant::now();
        let outcome = match self.prepare_call(call, rule.timeout_seconds) {
            Ok((directory, env)) => self.run_call(call.verb, rule, directory, env, data).await,
            Err(error) => Outcome::failed(Exit::Failed, "CallNotPossible", error.to_string()),
        };
        self.record_warnings(call.verb, &outcome);
        self.record_call(call, &outcome, started.elapsed());
        outcome
    }

    fn record_call(&self, call: &Call, outcome: &Outcome, took: Duration) {
        let failed = !matches!(outcome.exit, Exit::Done | Exit::Pending);
        {
            // Bypass `update`, because counters need not wake other tasks.
            let mut state = self.state.borrow_mut();
            state.counters.verb_calls += 1;
            state.counters.verb_failures += u64::from(failed);
        }
        let routine = matches!(
            call.verb,
            Verb::Role | Verb::Health | Verb::RotateLog | Verb::LinkStatus
        ) || call.verb == Verb::Import && !failed;
        let (verb, took) = (call.verb.name(), took.as_millis());
        if failed && !routine {
            let fields: [(&str, &dyn std::fmt::Display); 5] = [
                ("verb", &verb),
                ("operation", &call.operation_id),
                ("exit", &format!("{:?}", outcome.exit)),
                ("error", &outcome.message()),
                ("milliseconds", &took),
            ];
            log::event(Level::Warn, "the image's command failed", &fields);
        } else if !routine {
            let fields: [(&str, &dyn std::fmt::Display); 4] = [
                ("verb", &verb),
                ("operation", &call.operation_id),
                ("exit", &format!("{:?}", outcome.exit)),
                ("milliseconds", &took),
            ];
            log::event(Level::Info, "verb", &fields);
        }
    }

    fn prepare_call(
        &self,
        call: &Call,
        timeout: u32,
    ) -> io::Result<(CallDirectory, BTreeMap<String, String>)> {
        self.refresh_secrets(call.verb)?;
        let request = self.request(call, timeout)?;
        let number = self.next_call.get();
        self.next_call.set(number + 1);
        let paths = &self.settings.paths;
        let directory = CallDirectory::new(paths, &format!("{}-{number}", call.verb.name()))?;
        let mut env = base_env(paths);
        env.extend(directory.fill(paths, &serde_json::to_value(&request)?, &request)?);
        Ok((directory, env))
    }

    /// Updates the secret files before a call of `verb`.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read or written, or the verb needs sealed secrets that this member
    /// cannot decrypt.
    pub fn refresh_secrets(&self, verb: Verb) -> io::Result<()> {
        let (paths, state) = (&self.settings.paths, self.state.borrow());
        let (mut secrets, to) = (self.secrets.borrow_mut(), paths.secrets());
        secrets.refresh(&paths.at(layout::CREDENTIALS_DIR), &to)?;
        let view = state.view.as_ref().map(|held| &held.view);
        let Some((view, sealed)) = view.and_then(|view| Some((view, view.sealed.as_ref()?))) else {
            return Ok(());
        };
        let has_expired = view
            .tls
            .as_ref()
            .is_some_and(|it| it.has_expired(log::unix_seconds()));
        let key = paths.at(layout::IDENTITY_DIR).join("tls.key");
        secrets.unseal((sealed, has_expired), (&self.member.id, &key), &to)?;
        // The verb would otherwise confirm passwords that it never received.
        if matches!(verb, Verb::Account | Verb::LinkApply | Verb::Import)
            && !secrets.are_from(sealed)
        {
            return Err(io::Error::other(
                "cannot decrypt the credentials received from the operator",
            ));
        }
        Ok(())
    }

    fn request(&self, call: &Call, timeout: u32) -> io::Result<Request> {
        let state = self.state.borrow();
        let (Some(held), Ok(image)) = (&state.view, &self.image) else {
            return Err(io::Error::other(
                "the agent has not received its configuration from the operator yet",
            ));
        };
        let context = RequestContext {
            view: &held.view,
            manifest: &image.manifest,
            election: state.election.as_ref(),
            last_good: &state.last_good,
            member: &self.member.id,
            address: &self.member.address,
            volume: &state.volume,
            history: state.history,
            started: state
                .engine
                .running
                .as_ref()
                .map(|_| state.session.listeners.stage),
            memory_limit: self.member.memory_limit.max(state.raised_memory),
            applied: state
                .engine
                .running
                .is_some()
                .then_some(&state.session.applied),
        };
        request::build(call, timeout, &context).ok_or_else(|| {
            io::Error::other("this member is not listed in the operator's configuration")
        })
    }

    async fn run_call(
        &self,
        verb: Verb,
        rule: VerbRule,
        directory: CallDirectory,
        env: BTreeMap<String, String>,
        data: Option<DataPipe<'_>>,
    ) -> Outcome {
        let deadline = Duration::from_secs(u64::from(rule.timeout_seconds));
        let grown = Notify::new();
        let is_observed = growth::fills_volumes(verb);
        let activity = (data.as_ref().map(|it| it.activity)).or(is_observed.then_some(&grown));
        let (stream, pipe) = data.map(|it| (it.direction, it.pipe)).unzip();
        let spawned = tokio::process::Command::new("/proc/self/exe")
            .args(directory.arguments(&self.settings.paths, verb, rule, self.lock()))
            .args(stream.map(Stream::word))
            .stdout(pipe.map_or_else(Stdio::inherit, Stdio::from))
            .env_clear()
            .envs(env)
            .stdin(Stdio::piped())
            .spawn();
        let mut child = match spawned {
            Ok(child) => child,
            Err(error) => {
                return Outcome::failed(Exit::Failed, "CallNotPossible", error.to_string());
            }
        };
        // Closing this pipe kills the verb and its descendants. A runtime crash closes it too.
        let mut control = child.stdin.take();
        let mut cancelled = Box::pin(self.lanes.cancelled(rule.lane));
        let supervised = async move {
            loop {
                tokio::select! {
                    waited = tokio::time::timeout(deadline + GRACE, child.wait()) => break waited.is_ok(),
                    () = restart_timeout(activity, control.as_mut()) => {}
                    () = &mut cancelled => {
                        drop(control);
                        break tokio::time::timeout(GRACE, child.wait()).await.is_ok();
                    }
                }
            }
        };
        let in_time = tokio::select! {
            in_time = supervised => in_time,
            () = self.observe_growth(verb, deadline, &grown), if is_observed => false,
        };
        if !in_time {
            return Outcome::failed(
                Exit::Unknown,
                super::directory::CALL_LOST,
                "the processes of the image's command could not be killed",
            );
        }
        let mut outcome = directory.read_outcome(verb, rule.timeout_seconds);
        outcome.scratch = Some(directory);
        if let Some(error) = &mut outcome.result.error {
            error.message = secrets::redact(&error.message, &self.settings.paths.secrets());
        }
        outcome
    }
}

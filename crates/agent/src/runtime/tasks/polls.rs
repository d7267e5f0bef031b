//! Polls of `health` and `role`. An idle engine that is reported as hung three times, or that does
//! not start in time, is restarted. [`hangs`] decides about engines that are busy or stuck.

use std::rc::Rc;
use std::time::{Duration, Instant};

use backlot_election::Order;
use backlot_standard::log_event::LogEvent;
use backlot_standard::manifest::Elections;
use backlot_standard::request::CallReason;
use backlot_standard::result::{ClusterHealth, HealthOutput, ProcessHealth, RoleOutput};
use backlot_standard::verb::{Lane, Verb};

use crate::log::{self, Level};
use crate::runtime::Runtime;
use crate::runtime::engine::{HUNG, START_TIMEOUT};
use crate::runtime::image::Image;
use crate::runtime::state::{Observed, State, Symptom};
use crate::runtime::tasks::hangs;
use crate::runtime::verb::directory::{CallError, shorten};
use crate::runtime::verb::request::Call;
use crate::runtime::verb::secrets;

/// Initial and maximum poll interval until the engine is up.
const STARTING_MS: (u64, u64) = (250, 1000);
/// Poll interval while operations are running.
const CHANGING: Duration = Duration::from_secs(1);
/// Poll interval while an election waits for this member's replication position.
const ELECTING: Duration = Duration::from_millis(250);
/// Maximum interval between health checks of an unhealthy engine if the agents elect the leader. It
/// is short because writes may be blocked until the problem is detected.
const UNHEALTHY_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of reasons, and of pending settings, from the image's `health` verb in the status.
const REASONS: usize = 16;
/// Number of consecutive failed polls after which the engine's last reported health or role is
/// discarded. A single failure is tolerated because the machine may be busy.
const SILENT_POLLS: u32 = 2;
/// Consecutive `hung` reports before the engine is restarted.
const HUNG_POLLS: u32 = 3;
/// Consecutive unready polls after which `follow` is called again, because the follower may have
/// permanently lost its replication stream.
const UNREADY_POLLS: u32 = 3;

/// Periodically checks the engine's health and role while the engine runs.
pub async fn run(runtime: Rc<Runtime>) {
    let Ok(image) = runtime.image.as_ref().cloned() else {
        return;
    };
    let mut changed = runtime.changed.subscribe();
    let mut starting = STARTING_MS.0;
    let mut polled_starts = 0;
    let mut last_error = String::new();
    loop {
        changed.borrow_and_update();
        let Some(running) = runtime.state.borrow().engine.running else {
            let _ = changed.changed().await;
            continue;
        };
        if running.starts != polled_starts {
            polled_starts = running.starts;
            starting = STARTING_MS.0;
        }
        let started = Instant::now();
        let error = poll(&runtime, &image, running.starts)
            .await
            .map_or_else(|error| error.to_string(), |()| String::new());
        {
            let engine = &mut runtime.state.borrow_mut().engine;
            engine.silent_polls = if error.is_empty() {
                0
            } else {
                engine.silent_polls + 1
            };
        }
        if error != last_error {
            // Log only changes, not every poll.
            let level = if error.is_empty() {
                Level::Info
            } else {
                Level::Warn
            };
            let message = if error.is_empty() {
                "the engine's periodic health and role checks are succeeding again"
            } else {
                "a periodic health or role check of the engine failed"
            };
            log::event(level, message, &[("error", &error)]);
            last_error = error;
        }
        let pause = pause(&runtime, &image, &mut starting, started.elapsed());
        let _ = tokio::time::timeout(pause, runtime.poll_now.notified()).await;
        yield_to_role_change(&runtime).await;
    }
}

/// Postpones a poll while a verb changes the engine's role. A poll would take CPU time from the
/// engine while client writes are waiting for the change.
async fn yield_to_role_change(runtime: &Runtime) {
    let end = Instant::now() + CHANGING;
    while runtime.lanes.is_occupied(Lane::Election) && Instant::now() < end {
        tokio::time::sleep(ELECTING).await;
    }
}

/// Returns the delay before the next health check. `took` is the duration of the last check.
fn pause(runtime: &Runtime, image: &Image, starting: &mut u64, took: Duration) -> Duration {
    let settled = Duration::from_secs(u64::from(image.manifest.poll.seconds));
    let busy = runtime
        .journal
        .borrow()
        .entries()
        .iter()
        .any(|entry| entry.is_running());
    let state = runtime.state.borrow();
    // Polls outrank the engine. Where CPU time is short, frequent ones would keep it from ever
    // starting.
    let engine_time = (took * 3).min(unhealthy_interval(image));
    if !state.session.up {
        let pause = Duration::from_millis(*starting);
        *starting = (*starting * 3 / 2).min(STARTING_MS.1);
        pause.max(engine_time)
    } else if state.is_electing() {
        ELECTING.min(settled)
    } else if (1..SILENT_POLLS).contains(&state.engine.silent_polls) {
        CHANGING.min(settled)
    } else if busy || !state.is_running() || state.is_taking_over() {
        CHANGING.min(settled).max(engine_time)
    } else if matches!(state.engine.symptom, Some((Symptom::Stuck, _))) {
        CHANGING
    } else if state.is_degraded() {
        // Poll faster, so that recovery is reported promptly.
        (settled / 3).clamp(engine_time, unhealthy_interval(image))
    } else if state.engine.hung_polls + state.engine.unready_polls > 0 {
        unhealthy_interval(image)
    } else if state.health.as_ref().is_some_and(|it| !it.value.ready) {
        // Clients and rolling restarts wait until the member is reported as ready.
        (settled / 5).clamp(engine_time, unhealthy_interval(image))
    } else {
        settled
    }
}

/// Poll interval for an unhealthy engine. Consecutive unhealthy polls lead to a restart or to
/// another `follow` call.
fn unhealthy_interval(image: &Image) -> Duration {
    let settled = Duration::from_secs(u64::from(image.manifest.poll.seconds));
    if image.manifest.elections == Elections::Agent {
        settled.min(UNHEALTHY_INTERVAL)
    } else {
        settled
    }
}

async fn poll(runtime: &Runtime, image: &Image, starts: u32) -> Result<(), CallError> {
    if std::mem::take(&mut runtime.state.borrow_mut().engine.position_requested) {
        return poll_role(runtime, starts).await;
    }
    let mut polled = health(runtime, image).await;
    if let Ok(health) = &mut polled {
        if !health.message.is_empty() {
            health.message = secrets::redact(&health.message, &runtime.settings.paths.secrets());
        }
        // Limit the size, because every line of the status watch includes the health output.
        health.message = shorten(std::mem::take(&mut health.message));
        for list in [&mut health.reasons, &mut health.pending_restart] {
            *list = list.drain(..).take(REASONS).map(shorten).collect();
        }
    }
    let health = polled.as_ref().ok().cloned();
    hangs::assess(runtime, starts, health.as_ref()).await;
    let up = health
        .as_ref()
        .is_some_and(|health| health.process == ProcessHealth::Up);
    let hung = health
        .as_ref()
        .is_some_and(|health| health.process == ProcessHealth::Hung);
    if !record_health(runtime, image, starts, health, hung) {
        return Ok(());
    }
    if runtime.state.borrow().engine.unready_polls >= UNREADY_POLLS {
        runtime.state.borrow_mut().engine.unready_polls = 0;
        runtime.update_session(|session| session.is_done = false);
    }
    if up && !runtime.state.borrow().session.up {
        runtime.update_session(|session| session.up = true);
        let took = runtime
            .state
            .borrow()
            .engine
            .since
            .map_or(0, |since| since.elapsed().as_millis());
        log::event(
            Level::Info,
            "the engine is up",
            &[("event", &LogEvent::EngineUp), ("startMillis", &took)],
        );
    }
    let mut answered = polled.map(drop);
    let known_up = runtime.state.borrow().session.up;
    if known_up && image.has(Verb::Role) {
        answered = answered.and(poll_role(runtime, starts).await);
    }
    answered
}

/// Queries the engine's role and records it, unless the engine has restarted since start number
/// `starts`.
///
/// # Errors
///
/// Fails if the verb fails or its output is invalid.
pub async fn poll_role(runtime: &Runtime, starts: u32) -> Result<(), CallError> {
    let role_state = |state: &State| {
        let session = &state.session;
        (
            session.current_order.clone(),
            session.is_done,
            state.role_set_at,
        )
    };
    let before = role_state(&runtime.state.borrow());
    let call = Call::own(Verb::Role, "poll", 1, CallReason::Poll);
    let (role, answered) = match runtime.call(&call).await.output::<RoleOutput>() {
        Ok(role) => (Some(role), Ok(())),
        Err(error) => (None, Err(error)),
    };
    runtime.update(|state| {
        let running = state.engine.running;
        // Discard the result if the role changed or the engine restarted during the call.
        if role_state(state) == before && running.is_some_and(|running| running.starts == starts) {
            let last = state.role.clone();
            take(&mut state.role, role, state.engine.silent_polls);
            // Where agents elect, only the agent changes the role, so it stays valid under
            // overload.
            let serves = state.health.as_ref().is_some_and(|it| it.value.ready);
            if state.role.is_none() && state.election.is_some() && serves {
                state.role = last.and_then(|it| {
                    Observed::now(RoleOutput {
                        position: None,
                        ..it.value
                    })
                });
            }
        }
    });
    answered
}

/// Stores the poll result `answer` in `known`. A failed poll (`None`) clears `known` only after
/// [`SILENT_POLLS`] consecutive failures; `silent` counts the earlier ones.
fn take<T>(known: &mut Option<Observed<T>>, answer: Option<T>, silent: u32) {
    if answer.is_some() || silent + 1 >= SILENT_POLLS {
        *known = answer.and_then(Observed::now);
    }
}

/// Records the output of the image's `health` verb. Returns false if the polled engine has exited
/// since.
fn record_health(
    runtime: &Runtime,
    image: &Image,
    starts: u32,
    health: Option<HealthOutput>,
    hung: bool,
) -> bool {
    runtime.update(|state| {
        if state
            .engine
            .running
            .is_none_or(|running| running.starts != starts)
        {
            return false;
        }
        if state.is_busy() && state.session.up {
            // Removing an overloaded leader from its Service would turn slow answers into none.
            let keeps_serving =
                state.election.is_some() || state.group_peers(&runtime.member.id).is_empty();
            let last = state.health.clone().filter(|_| keeps_serving);
            take(
                &mut state.health,
                last.map(|it| it.value).or(health),
                state.engine.silent_polls,
            );
            return true;
        }
        let hung = hung && !state.is_busy();
        let is_unready = health.as_ref().is_some_and(|health| !health.ready);
        take(&mut state.health, health, state.engine.silent_polls);
        let follows =
            state.session.is_done && matches!(state.session.current_order, Order::Follow { .. });
        state.engine.unready_polls = if is_unready && follows {
            state.engine.unready_polls + 1
        } else {
            0
        };
        let engine = &mut state.engine;
        (engine.hung_polls, engine.hung_since) = if hung {
            (
                engine.hung_polls + 1,
                engine.hung_since.or_else(|| Some(Instant::now())),
            )
        } else if matches!(engine.symptom, Some((Symptom::Stuck, _))) {
            // Not a recovery: an engine may alternate between both reports.
            (engine.hung_polls, engine.hung_since)
        } else {
            (0, None)
        };
        // Also require a minimum duration, because polls are more frequent during startup.
        let between = unhealthy_interval(image) * (HUNG_POLLS - 1);
        let has_hung = engine
            .hung_since
            .is_some_and(|since| since.elapsed() >= between);
        let limit = Duration::from_secs(u64::from(image.manifest.startup.max_seconds));
        let late = !state.session.up
            && state
                .engine
                .since
                .is_some_and(|since: Instant| since.elapsed() > limit);
        if state.engine.hung_polls >= HUNG_POLLS && has_hung {
            state.engine.restart_reason = Some(HUNG);
        } else if late && !hung {
            state.engine.restart_reason = Some(START_TIMEOUT);
        }
        true
    })
}

/// Calls `health`. Without that verb, the engine counts as up and ready while its process runs.
async fn health(runtime: &Runtime, image: &Image) -> Result<HealthOutput, CallError> {
    if !image.has(Verb::Health) {
        return Ok(HealthOutput {
            process: ProcessHealth::Up,
            ready: true,
            cluster: ClusterHealth::Unknown,
            reasons: vec![],
            message: "the engine is running; the image has no health check command".to_owned(),
            stuck_seconds: None,
            data_version: None,
            minimum_memory_bytes: None,
            pending_restart: vec![],
        });
    }
    runtime
        .call(&Call::own(Verb::Health, "poll", 1, CallReason::Poll))
        .await
        .output()
}

//! Polls of `health` and `role`. An idle engine that is reported as hung three times, or that does not start in time,
//! is restarted. [`hangs`] decides about engines that are busy or stuck.

use std::rc::Rc;
use std::time::{Duration, Instant};

use backlot_election::Order;
use backlot_standard::manifest::Elections;
use backlot_standard::request::CallReason;
use backlot_standard::result::{ClusterHealth, HealthOutput, ProcessHealth, RoleOutput};
use backlot_standard::verb::{Lane, Verb};

use crate::log::{self, Level};
use crate::pilot::Pilot;
use crate::pilot::engine::start::HUNG;
use crate::pilot::image::Image;
use crate::pilot::state::{Answer, State, Symptom};
use crate::pilot::tasks::hangs;
use crate::pilot::verb::directory::shorten;
use crate::pilot::verb::request::Call;

/// First and longest pause between polls until the engine is up.
const STARTING_MS: (u64, u64) = (250, 1000);
/// Pause between polls while operations are at work.
const CHANGING: Duration = Duration::from_secs(1);
/// Pause between polls while an election waits for this member's position.
const ELECTING: Duration = Duration::from_millis(250);
/// Longest pause between polls of an engine in trouble where agents elect: writes may wait for the verdict.
const TROUBLED: Duration = Duration::from_secs(5);
/// Reasons of `health` that are passed on.
const REASONS: usize = 16;
/// Polls in a row without an answer after which what was known counts no more: a busy machine loses one.
const SILENT_POLLS: u32 = 2;
/// Polls in a row that must say *hung*.
const HUNG_POLLS: u32 = 3;
/// Polls in a row that say *not ready* after which a follower is told anew whom to follow: it may have lost
/// its leader's stream for good.
const UNREADY_POLLS: u32 = 3;

/// Polls while the engine runs.
pub async fn run(pilot: Rc<Pilot>) {
    let Ok(image) = pilot.image.clone() else {
        return;
    };
    let mut changed = pilot.changed.subscribe();
    let mut starting = STARTING_MS.0;
    let mut polled_starts = 0;
    let mut last_error = String::new();
    loop {
        changed.borrow_and_update();
        let Some(running) = pilot.state.borrow().engine.running else {
            let _ = changed.changed().await;
            continue;
        };
        if running.starts != polled_starts {
            polled_starts = running.starts;
            starting = STARTING_MS.0;
        }
        let started = Instant::now();
        let error = poll(&pilot, &image, running.starts)
            .await
            .err()
            .unwrap_or_default();
        {
            let engine = &mut pilot.state.borrow_mut().engine;
            engine.silent_polls = if error.is_empty() {
                0
            } else {
                engine.silent_polls + 1
            };
        }
        if error != last_error {
            // Once, not at every poll.
            let level = if error.is_empty() {
                Level::Info
            } else {
                Level::Warn
            };
            let message = if error.is_empty() {
                "polls are answered again"
            } else {
                "a poll is not answered"
            };
            log::event(level, message, &[("error", &error)]);
            last_error = error;
        }
        let pause = pause(&pilot, &image, &mut starting, started.elapsed());
        let _ = tokio::time::timeout(pause, pilot.poll_now.notified()).await;
        yield_to_role_change(&pilot).await;
    }
}

/// Postpones a poll while a verb changes the role. Writes wait for the engine, which has a lower priority than polls.
async fn yield_to_role_change(pilot: &Pilot) {
    let end = Instant::now() + CHANGING;
    while pilot.lanes.is_occupied(Lane::Election) && Instant::now() < end {
        tokio::time::sleep(ELECTING).await;
    }
}

/// Time until the next poll, if the last one `took` this long.
fn pause(pilot: &Pilot, image: &Image, starting: &mut u64, took: Duration) -> Duration {
    let settled = Duration::from_secs(u64::from(image.manifest.poll.seconds));
    let busy = pilot
        .journal
        .borrow()
        .entries()
        .iter()
        .any(|entry| entry.is_running());
    let state = pilot.state.borrow();
    // Polls outrank the engine. Where CPU time is short, frequent ones would keep it from ever starting.
    let engine_time = (took * 3).min(troubled(image));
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
        // People wait for the end of it.
        (settled / 3).clamp(engine_time, troubled(image))
    } else if state.engine.hung_polls + state.engine.unready_polls > 0 {
        troubled(image)
    } else {
        settled
    }
}

/// Pause between polls that count towards a restart, or towards telling a follower anew whom to follow.
fn troubled(image: &Image) -> Duration {
    let settled = Duration::from_secs(u64::from(image.manifest.poll.seconds));
    if image.manifest.elections == Elections::Agent {
        settled.min(TROUBLED)
    } else {
        settled
    }
}

async fn poll(pilot: &Pilot, image: &Image, starts: u32) -> Result<(), String> {
    if std::mem::take(&mut pilot.state.borrow_mut().engine.position_wanted) {
        return ask_role(pilot, starts).await;
    }
    let mut asked = health(pilot, image).await;
    if let Ok(health) = &mut asked {
        // Part of every line of the watch, so it must stay small whatever the image says.
        health.message = shorten(std::mem::take(&mut health.message));
        health.reasons.truncate(REASONS);
        health
            .reasons
            .iter_mut()
            .for_each(|reason| *reason = shorten(std::mem::take(reason)));
    }
    let health = asked.as_ref().ok().cloned();
    hangs::assess(pilot, starts, health.as_ref()).await;
    let up = health
        .as_ref()
        .is_some_and(|health| health.process == ProcessHealth::Up);
    let hung = health
        .as_ref()
        .is_some_and(|health| health.process == ProcessHealth::Hung);
    if !take_health(pilot, image, starts, health, hung) {
        return Ok(());
    }
    if pilot.state.borrow().engine.unready_polls >= UNREADY_POLLS {
        pilot.state.borrow_mut().engine.unready_polls = 0;
        pilot.update_session(|session| session.is_done = false);
    }
    if up && !pilot.state.borrow().session.up {
        pilot.update_session(|session| session.up = true);
        let took = pilot
            .state
            .borrow()
            .engine
            .since
            .map_or(0, |since| since.elapsed().as_millis());
        log::event(Level::Info, "the engine is up", &[("startMillis", &took)]);
    }
    let mut answered = asked.map(drop);
    let known_up = pilot.state.borrow().session.up;
    if known_up && image.has(Verb::Role) {
        answered = answered.and(ask_role(pilot, starts).await);
    }
    answered
}

/// Asks for the role of the engine that was started as this number.
pub async fn ask_role(pilot: &Pilot, starts: u32) -> Result<(), String> {
    let told = |state: &State| {
        let session = &state.session;
        (session.under.clone(), session.is_done, state.told_at)
    };
    let before = told(&pilot.state.borrow());
    let call = Call::own(Verb::Role, "poll", 1, CallReason::Poll);
    let role: Result<RoleOutput, String> = pilot.call(&call).await.output();
    let answered = role.as_ref().map(drop).map_err(Clone::clone);
    pilot.update(|state| {
        let running = state.engine.running;
        // What was asked before the engine got another role says nothing about the present one.
        if told(state) == before && running.is_some_and(|running| running.starts == starts) {
            let last = state.role.clone();
            take(&mut state.role, role.ok(), state.engine.silent_polls);
            // Where agents elect, only the agent changes the role, so it stays valid under overload.
            let serves = state.health.as_ref().is_some_and(|it| it.value.ready);
            if state.role.is_none() && state.election.is_some() && serves {
                state.role = last.and_then(|it| {
                    Answer::now(RoleOutput {
                        position: None,
                        ..it.value
                    })
                });
            }
        }
    });
    answered
}

/// Takes an answer in; `silent` polls before this one had none.
fn take<T>(known: &mut Option<Answer<T>>, answer: Option<T>, silent: u32) {
    if answer.is_some() || silent + 1 >= SILENT_POLLS {
        *known = answer.and_then(Answer::now);
    }
}

/// Takes an answer of `health` in; false when it is about an engine that has ended meanwhile.
fn take_health(
    pilot: &Pilot,
    image: &Image,
    starts: u32,
    health: Option<HealthOutput>,
    hung: bool,
) -> bool {
    pilot.update(|state| {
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
                state.election.is_some() || state.group_peers(&pilot.member.id).is_empty();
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
        let follows = state.session.is_done && matches!(state.session.under, Order::Follow { .. });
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
        // Polls come faster while the engine starts: a busy machine gets the same time then.
        let between = troubled(image) * (HUNG_POLLS - 1);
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
            state.engine.unwell = Some(HUNG);
        } else if late && !hung {
            state.engine.unwell = Some("it was not up within startup.maxSeconds");
        }
        true
    })
}

/// The answer of `health`; an image without the verb is up and ready as long as its process runs.
async fn health(pilot: &Pilot, image: &Image) -> Result<HealthOutput, String> {
    if !image.has(Verb::Health) {
        return Ok(HealthOutput {
            process: ProcessHealth::Up,
            ready: true,
            cluster: ClusterHealth::Unknown,
            reasons: vec![],
            message: "the image has no verb health; its process runs".to_owned(),
            stuck_seconds: None,
        });
    }
    pilot
        .call(&Call::own(Verb::Health, "poll", 1, CallReason::Poll))
        .await
        .output()
}

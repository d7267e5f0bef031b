//! Distinguishes a busy engine from a hanging one, and kills a hanging one so that other members
//! take over.
//!
//! Invariant: a group's only member is killed only after it has been stuck for
//! [`SINGLE_MEMBER_TIMEOUTS`].

use std::time::{Duration, Instant};

use backlot_standard::result::{HealthOutput, ProcessHealth};
use futures::future::join_all;
use nix::unistd::Pid;
use tokio::task::spawn_blocking;

use crate::log::{self, Level};
use crate::process;
use crate::protocol::ToSupervisor;
use crate::runtime::Runtime;
use crate::runtime::peers;
use crate::runtime::state::Symptom;

/// HTTP path at which an agent reports whether its member can take over from a hanging peer.
pub const PATH: &str = "/v1/can-take-over";
/// How long a busy engine may leave health checks unanswered before it is assumed to be in an
/// endless loop, as a multiple of the configured hang timeout.
const BUSY_TIMEOUTS: u32 = 30;
/// How long the engine of a sole member may be stuck before it is killed, as a multiple of the
/// configured hang timeout. The wait is long because no other member can take over.
const SINGLE_MEMBER_TIMEOUTS: u32 = 10;
/// Number of times that the engine's threads are sampled. The engine counts as busy if at most one
/// sample finds all threads idle.
const SAMPLES: u32 = 6;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(40);

/// Records whether a health check found the engine busy, stuck or unresponsive, and kills the
/// engine if that has lasted too long.
pub async fn assess(runtime: &Runtime, starts: u32, health: Option<&HealthOutput>) {
    let symptom = match health.map(|it| it.process) {
        Some(ProcessHealth::Hung) | None if is_working(runtime).await => Some(Symptom::Busy),
        Some(ProcessHealth::Stuck) => Some(Symptom::Stuck),
        Some(ProcessHealth::Up | ProcessHealth::Starting | ProcessHealth::Hung) => None,
        None => Some(Symptom::Silent),
    };
    let (lasted, timeout, leads, is_single) = {
        let mut state = runtime.state.borrow_mut();
        if state.engine.running.is_none_or(|it| it.starts != starts) {
            return;
        }
        let unchanged = state
            .engine
            .symptom
            .filter(|(earlier, _)| Some(*earlier) == symptom);
        let since =
            unchanged.map_or_else(|| onset(health, state.hang_timeout()), |(_, since)| since);
        state.engine.symptom = symptom.map(|symptom| (symptom, since));
        // A starting engine may be busy or silent until the startup timeout, but waiting does not
        // help a stuck one.
        let is_stuck = symptom == Some(Symptom::Stuck) && !state.engine.stopping;
        // The volume probe handles stalled volumes.
        if !(state.is_running() || is_stuck) || !state.stalled_volumes.is_empty() {
            return;
        }
        let is_single = state.group_peers(&runtime.member.id).is_empty();
        (
            since.elapsed(),
            state.hang_timeout(),
            state.leads,
            is_single,
        )
    };
    let stuck_limit = if is_single {
        timeout * SINGLE_MEMBER_TIMEOUTS
    } else {
        // The rest of the timeout is for the election.
        timeout * 9 / 10
    };
    let why = match symptom {
        Some(Symptom::Stuck) if lasted >= stuck_limit => "the engine cannot serve any client",
        _ if is_single => return,
        Some(Symptom::Busy) if lasted >= timeout * BUSY_TIMEOUTS => {
            "the engine is busy and has stopped responding"
        }
        Some(Symptom::Silent)
            if leads && lasted >= timeout && peers_can_take_over(runtime).await =>
        {
            "the engine's health checks are failing"
        }
        Some(Symptom::Stuck | Symptom::Busy | Symptom::Silent) | None => return,
    };
    kill_engine(runtime, why);
}

/// Estimates when the engine became stuck. The duration that the image's `health` verb reports is
/// capped, so that a single report never causes the engine to be killed.
fn onset(health: Option<&HealthOutput>, hang_timeout: Duration) -> Instant {
    let seconds = health.and_then(|it| it.stuck_seconds).unwrap_or(0);
    let age = Duration::from_secs(seconds.into()).min(hang_timeout / 2);
    Instant::now().checked_sub(age).unwrap_or_else(Instant::now)
}

async fn is_working(runtime: &Runtime) -> bool {
    let Some(engine) = runtime.state.borrow().engine.running else {
        return false;
    };
    let mut idle_samples = 0;
    for _ in 0..SAMPLES {
        let sample = spawn_blocking(move || process::has_active_thread(Pid::from_raw(engine.pid)));
        idle_samples += u32::from(!sample.await.unwrap_or(true));
        if idle_samples > 1 {
            return false;
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
    true
}

/// Whether a majority of the group confirms that it can continue without this member.
pub async fn peers_can_take_over(runtime: &Runtime) -> bool {
    let members = runtime.state.borrow().group_peers(&runtime.member.id);
    let answers = join_all(
        members
            .iter()
            .map(|member| peers::confirms(runtime, member, PATH)),
    )
    .await;
    answers.into_iter().filter(|confirmed| *confirmed).count() * 2 > members.len() + 1
}

/// Responds to a hanging peer that asks whether this member can take over. If it can, and the
/// engine elects its own leader, starts frequent polls to observe that election.
pub fn agree_to_take_over(runtime: &Runtime) -> bool {
    let mut state = runtime.state.borrow_mut();
    let agrees = state.can_take_over();
    if agrees && state.election.is_none() && state.engine.hung_polls == 0 {
        if !state.is_taking_over() {
            runtime.poll_now.notify_one();
        }
        state.engine.takeover_agreed_at = Some(Instant::now());
    }
    agrees
}

/// Sends SIGKILL to all processes of the engine. A process that is blocked in the kernel may not
/// exit immediately, but it can no longer acknowledge a write.
pub fn kill_engine(runtime: &Runtime, why: &'static str) {
    log::event(Level::Error, "killing the engine", &[("why", &why)]);
    runtime.update(|state| state.engine.restart_reason = state.engine.running.map(|_| why));
    runtime.supervisor.send(ToSupervisor::KillEngine);
}

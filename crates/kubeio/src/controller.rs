//! The one loop behind every controller: takes a key, reconciles it within a deadline, says when to
//! look again.
//!
//! Invariant: a controller for the leader does nothing in a process that does not lead; a reconcile
//! that is under way when leadership ends is dropped where it waits.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::cache::Key;
use crate::errors::describe;
use crate::queue::Queue;

/// Longest time that a worker spends on one object; then it goes on with others, and this one is
/// tried again.
pub const LONGEST: Duration = Duration::from_mins(2);

/// Brings one kind of object from what is to what is wanted.
pub trait Controller: Send + Sync + 'static {
    /// Name in logs and metrics.
    const NAME: &'static str;
    /// Whether only the leader reconciles; otherwise every replica does.
    const LEADER_ONLY: bool;
    /// Why a reconcile failed.
    type Error: Into<tower::BoxError> + Send;

    /// Reconciles one object in an epoch of leadership (0 without one). Answers after which time to
    /// look again without news; `None` when the object is gone.
    fn reconcile(
        &self,
        key: &Key,
        epoch: u64,
    ) -> impl Future<Output = Result<Option<Duration>, Self::Error>> + Send;
}

/// How a reconcile went, for metrics.
#[derive(Clone, Copy, Debug)]
pub struct Outcome {
    /// [`Controller::NAME`].
    pub controller: &'static str,
    /// Whether it succeeded.
    pub is_ok: bool,
    /// How long it took.
    pub took: Duration,
}

/// Works on `queue` for ever. A standby drops keys of a controller for the leader: whoever starts to
/// lead touches all (see [`touch_when_leading`]).
pub async fn work<C: Controller>(
    controller: Arc<C>,
    queue: Arc<Queue>,
    leadership: watch::Receiver<Option<u64>>,
    observe: impl Fn(Outcome),
) {
    loop {
        let key = queue.next().await;
        let epoch = *leadership.borrow();
        if C::LEADER_ONLY && epoch.is_none() {
            queue.done(&key, Ok(None));
            continue;
        }
        let mut leadership = leadership.clone();
        let deposed = async {
            if C::LEADER_ONLY {
                let _ = leadership.wait_for(|now| *now != epoch).await;
            } else {
                std::future::pending::<()>().await;
            }
        };
        let start = Instant::now();
        let outcome = tokio::select! {
            outcome = timeout(LONGEST, controller.reconcile(&key, epoch.unwrap_or(0))) => match outcome {
                Ok(outcome) => outcome.map_err(|error| describe(&*error.into())),
                Err(_) => Err(format!("not done after {} s", LONGEST.as_secs())),
            },
            () = deposed => Err("this replica does not lead any more".to_owned()),
        };
        observe(Outcome {
            controller: C::NAME,
            is_ok: outcome.is_ok(),
            took: start.elapsed(),
        });
        if let Err(error) = &outcome {
            tracing::info!(controller = C::NAME, %key, error, "not reconciled; it is tried again");
        }
        queue.done(&key, outcome.map_err(|_| ()));
        // A reconcile that finds nothing to do never waits, and thousands may come at once.
        tokio::task::yield_now().await;
    }
}

/// Touches every key once whenever this process starts to lead.
pub async fn touch_when_leading(
    queue: Arc<Queue>,
    mut leadership: watch::Receiver<Option<u64>>,
    keys: impl Fn() -> Vec<Key>,
) {
    loop {
        if leadership.borrow_and_update().is_some() {
            for key in keys() {
                queue.touch(&key);
            }
        }
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::queue::Rank;

    /// Hangs on `stuck`, and records the others.
    #[derive(Default)]
    struct Recorder(Mutex<Vec<(String, u64)>>);

    impl Controller for Recorder {
        const NAME: &'static str = "recorder";
        const LEADER_ONLY: bool = true;
        type Error = String;

        async fn reconcile(&self, key: &Key, epoch: u64) -> Result<Option<Duration>, String> {
            if key.name == "stuck" {
                std::future::pending::<()>().await;
            }
            let mut seen = self.0.lock().map_err(|error| error.to_string())?;
            seen.push((key.name.clone(), epoch));
            Ok(None)
        }
    }

    struct Bench {
        controller: Arc<Recorder>,
        queue: Arc<Queue>,
        epoch: watch::Sender<Option<u64>>,
    }

    fn bench() -> Bench {
        let (controller, epoch) = (Arc::new(Recorder::default()), watch::Sender::new(None));
        let queue = Arc::new(Queue::new(|_| Rank::Usual));
        let (news, touched) = (epoch.subscribe(), Arc::clone(&queue));
        tokio::spawn(work(Arc::clone(&controller), touched, news, |_| {}));
        Bench {
            controller,
            queue,
            epoch,
        }
    }

    fn key(name: &str) -> Key {
        Key {
            namespace: "n".into(),
            name: name.into(),
        }
    }

    impl Bench {
        async fn seen_after(&self, wait: Duration) -> Vec<(String, u64)> {
            tokio::time::sleep(wait).await;
            self.controller
                .0
                .lock()
                .map(|seen| seen.clone())
                .unwrap_or_default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_standby_does_nothing_and_a_new_leader_looks_at_everything_once() {
        let bench = bench();
        bench.queue.touch(&key("a"));
        assert_eq!(bench.seen_after(Duration::from_mins(5)).await, vec![]);
        let all = || vec![key("a"), key("b")];
        let queue = Arc::clone(&bench.queue);
        tokio::spawn(touch_when_leading(queue, bench.epoch.subscribe(), all));
        bench.epoch.send_replace(Some(7));
        let seen = bench.seen_after(Duration::from_mins(5)).await;
        assert_eq!(seen, vec![("a".to_owned(), 7), ("b".to_owned(), 7)]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_object_that_hangs_frees_its_worker_at_the_deadline_or_with_leadership() {
        let bench = bench();
        bench.epoch.send_replace(Some(1));
        bench.queue.touch(&key("stuck"));
        assert_eq!(bench.seen_after(Duration::from_secs(1)).await, vec![]);
        bench.queue.touch(&key("a"));
        assert_eq!(bench.seen_after(LONGEST / 2).await, vec![]);
        assert_eq!(bench.seen_after(LONGEST).await, vec![("a".to_owned(), 1)]);
        bench.epoch.send_replace(Some(2));
        bench.queue.touch(&key("b"));
        let seen = bench.seen_after(Duration::from_secs(10)).await;
        assert!(seen.contains(&("b".to_owned(), 2)), "{seen:?}");
    }
}

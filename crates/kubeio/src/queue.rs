//! A priority work queue. Each key is processed by one worker at a time, soon after it is enqueued
//! and again when its last reconcile requested. A failing key backs off without delaying others.
//!
//! Among the keys that are due, a higher priority goes first. Priority is implemented as a head
//! start in time, so no key starves. Urgent keys also get every second turn, so that they do not
//! wait for an older backlog. Concurrency limits keep a backlog of non-urgent keys from
//! occupying all workers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use crate::cache::Key;

/// Minimum time between two reconciles of one object, which coalesces a burst of events.
const COALESCE: Duration = Duration::from_millis(50);
/// Extra delay before a reconcile, per key that is running or waiting for a worker. The total is
/// capped at [`RATE_INTERVAL`]. It merges more events into one reconcile during a backlog, and does
/// not apply to the two highest priorities.
const COALESCE_PER_KEY: Duration = Duration::from_millis(10);
/// Minimum interval between rate-limited reconciles of one key, once its [`BURST`] is used up.
const RATE_INTERVAL: Duration = Duration::from_secs(1);
/// Number of rate-limited reconciles of one key that may run before [`RATE_INTERVAL`] applies.
const BURST: u32 = 10;
/// Spacing between the lowest-priority keys of one namespace, so that a namespace with thousands of
/// keys does not block other namespaces.
const NAMESPACE_SPACING: Duration = Duration::from_millis(250);

/// Determines the order of keys when more are due than there are workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// A user is waiting for the result.
    Urgent,
    /// The object is serving clients.
    Serving,
    /// Work on the object is in progress or nearly finished.
    Normal,
    /// The object is new, so a delay affects no clients.
    Low,
}

impl Priority {
    /// Returns the offset that is added to a key's due time when the queue is sorted. Lower
    /// priorities have larger offsets.
    fn delay(self) -> Duration {
        match self {
            Self::Urgent => Duration::ZERO,
            Self::Serving => Duration::from_secs(5),
            Self::Normal => Duration::from_secs(10),
            Self::Low => Duration::from_mins(1),
        }
    }

    /// Returns the concurrency limit for this priority. A backlog takes memory, CPU and API server
    /// capacity from urgent work, and finishes no sooner with more workers.
    fn max_concurrent(self) -> usize {
        match self {
            Self::Urgent => usize::MAX,
            Self::Serving => 48,
            Self::Normal => 16,
            Self::Low => 4,
        }
    }
}

type PriorityFn = Box<dyn Fn(&Key) -> Priority + Send + Sync>;

/// A priority queue of keys to reconcile.
pub struct Queue {
    state: Mutex<State>,
    wakeup: Notify,
    priority_of: PriorityFn,
}

/// Whether a queued key is still waiting or is ready to run, and the time by which it is sorted.
#[derive(Clone, Copy)]
enum Position {
    /// The key is not due yet.
    Waiting(Instant),
    /// The key is due. It is sorted by its due time plus the delay of its priority.
    Ready(Priority, Instant),
}

impl Position {
    /// Returns the position of a key that became due at `at`.
    fn ready(priority: Priority, at: Instant) -> Self {
        Self::Ready(priority, at + priority.delay())
    }
}

#[derive(Default)]
struct State {
    positions: HashMap<Key, Position>,
    waiting: BTreeSet<(Instant, Key)>,
    ready: BTreeMap<Priority, BTreeSet<(Instant, Key)>>,
    /// Keys that are being processed, with their priority and the time at which they were taken.
    working: HashMap<Key, (Priority, Instant)>,
    /// Keys that were enqueued while being processed, with their next due time.
    requeue: HashMap<Key, Instant>,
    failures: HashMap<Key, u32>,
    /// Rate limiter state per key: a time that advances with each rate-limited reconcile.
    rate_limits: HashMap<Key, Instant>,
    /// For each namespace, the time by which its next lowest-priority key is sorted. Spacing these
    /// times keeps one namespace from delaying the others.
    turns: HashMap<String, Instant>,
    /// Whether the key that was taken last was urgent.
    was_urgent: bool,
}

impl State {
    fn put(&mut self, key: &Key, position: Position) {
        match self.positions.insert(key.clone(), position) {
            Some(Position::Waiting(at)) => drop(self.waiting.take(&(at, key.clone()))),
            Some(Position::Ready(priority, at)) => {
                if let Some(ready) = self.ready.get_mut(&priority) {
                    ready.remove(&(at, key.clone()));
                }
            }
            None => {}
        }
        match position {
            Position::Waiting(at) => self.waiting.insert((at, key.clone())),
            Position::Ready(priority, at) => {
                let ready = self.ready.entry(priority).or_default();
                ready.insert((at, key.clone()))
            }
        };
    }

    /// Marks a key that became due at `at` as ready for a worker.
    fn mark_ready(&mut self, key: &Key, priority: Priority, at: Instant) {
        let mut at = at;
        if priority == Priority::Low {
            self.turns.retain(|_, turn| *turn > at);
            let turn = self.turns.entry(key.namespace.clone()).or_insert(at);
            at = *turn;
            *turn += NAMESPACE_SPACING;
        }
        self.put(key, Position::ready(priority, at));
    }

    /// Takes the first ready key whose priority is below its concurrency limit.
    fn pop_ready(&mut self) -> Option<Key> {
        let running =
            |priority: Priority| self.working.values().filter(|it| it.0 == priority).count();
        let ready = self.ready.iter();
        let free = ready.filter(|(priority, _)| running(**priority) < priority.max_concurrent());
        let firsts = free.filter_map(|(priority, ready)| Some((ready.first()?, *priority)));
        let must_wait = |priority| self.was_urgent || priority != Priority::Urgent;
        let ((at, key), priority) = firsts.min_by_key(|it| (must_wait(it.1), *it))?;
        self.was_urgent = priority == Priority::Urgent;
        let (at, key) = (*at, key.clone());
        self.ready.get_mut(&priority)?.remove(&(at, key.clone()));
        self.positions.remove(&key);
        self.working.insert(key.clone(), (priority, Instant::now()));
        Some(key)
    }

    /// Returns how long events are coalesced for a key of this priority.
    fn coalesce(&self, priority: Priority) -> Duration {
        if priority <= Priority::Serving {
            return COALESCE;
        }
        let ready = self
            .ready
            .iter()
            .filter(|(priority, _)| **priority > Priority::Serving);
        let ready: usize = ready.map(|(_, keys)| keys.len()).sum();
        let working = self
            .working
            .values()
            .filter(|(priority, _)| *priority > Priority::Serving);
        let backlog = u32::try_from(ready + working.count()).unwrap_or(u32::MAX);
        COALESCE_PER_KEY
            .saturating_mul(backlog)
            .clamp(COALESCE, RATE_INTERVAL)
    }

    /// Returns when the key is next due, if it is scheduled.
    fn next_time(&self, key: &Key) -> Option<Instant> {
        match self.positions.get(key) {
            Some(Position::Waiting(at)) => Some(*at),
            Some(Position::Ready(..)) => Some(Instant::now()),
            None => self.requeue.get(key).copied(),
        }
    }

    /// Schedules the key for `at`, unless it is already due earlier.
    fn schedule(&mut self, key: &Key, at: Instant) {
        if self.next_time(key).is_some_and(|current| current <= at) {
            return;
        }
        if self.working.contains_key(key) {
            self.requeue.insert(key.clone(), at);
        } else {
            self.put(key, Position::Waiting(at));
        }
    }
}

impl Queue {
    /// Creates an empty queue. `priority_of` is called whenever a key is enqueued or becomes due.
    pub fn new(priority_of: impl Fn(&Key) -> Priority + Send + Sync + 'static) -> Self {
        Self {
            state: Mutex::default(),
            wakeup: Notify::new(),
            priority_of: Box::new(priority_of),
        }
    }

    /// Enqueues `key`, which becomes due after a short coalescing delay.
    pub fn enqueue(&self, key: &Key) {
        let now = Instant::now();
        let mut state = self.lock();
        if let Some(Position::Ready(current, _)) = state.positions.get(key).copied() {
            // The key's priority may have risen since it became due.
            let priority = (self.priority_of)(key);
            if priority < current {
                state.mark_ready(key, priority, now);
                drop(state);
                self.wakeup.notify_one();
            }
            return;
        }
        let at = now + state.coalesce((self.priority_of)(key));
        state.schedule(key, at);
        drop(state);
        self.wakeup.notify_one();
    }

    /// Enqueues `key` with rate limiting, for frequent events. After a burst of ten reconciles,
    /// such events trigger at most one reconcile of the key per second.
    pub fn enqueue_rate_limited(&self, key: &Key) {
        let now = Instant::now();
        let mut state = self.lock();
        let used = state.rate_limits.get(key).copied().unwrap_or(now).max(now);
        let ahead = used
            .duration_since(now)
            .saturating_sub(RATE_INTERVAL * (BURST - 1));
        let at = now + ahead.max(state.coalesce((self.priority_of)(key)));
        if state.next_time(key).is_some_and(|current| current <= at) {
            return;
        }
        state.rate_limits.insert(key.clone(), used + RATE_INTERVAL);
        state.schedule(key, at);
        drop(state);
        self.wakeup.notify_one();
    }

    /// Waits for the next due key and marks it as being processed.
    pub async fn next(&self) -> Key {
        loop {
            let wait = {
                let mut state = self.lock();
                let now = Instant::now();
                while let Some((at, key)) = state.waiting.first().cloned()
                    && at <= now
                {
                    let priority = (self.priority_of)(&key);
                    state.mark_ready(&key, priority, at);
                }
                if let Some(key) = state.pop_ready() {
                    if !state.positions.is_empty() {
                        self.wakeup.notify_one();
                    }
                    return key;
                }
                let first = state.waiting.first().map(|(at, _)| *at);
                first.unwrap_or(now + Duration::from_hours(1))
            };
            tokio::select! {
                () = tokio::time::sleep_until(wait) => {}
                () = self.wakeup.notified() => {}
            }
        }
    }

    /// Ends the processing of `key`. `requeue` holds the delay until the next reconcile, if any.
    /// `Err` retries the key with exponential backoff.
    pub fn done(&self, key: &Key, requeue: Result<Option<Duration>, ()>) {
        let now = Instant::now();
        let mut state = self.lock();
        state.working.remove(key);
        let requeue = if let Ok(requeue) = requeue {
            state.failures.remove(key);
            requeue
        } else {
            let failures = state.failures.entry(key.clone()).or_insert(0);
            *failures = (*failures + 1).min(7);
            Some(Duration::from_millis(500 << *failures))
        };
        if state.rate_limits.get(key).is_some_and(|used| *used <= now) {
            state.rate_limits.remove(key);
        }
        if let Some(at) = state.requeue.remove(key) {
            state.schedule(key, at.max(now + COALESCE));
        }
        if let Some(requeue) = requeue {
            state.schedule(key, now + requeue);
        }
        drop(state);
        self.wakeup.notify_one();
    }

    /// Returns a key whose processing has taken longer than `limit` so far, if there is one.
    pub fn running_longer_than(&self, limit: Duration) -> Option<Key> {
        let state = self.lock();
        let mut working = state.working.iter();
        let overdue = working.find(|(_, (_, since))| since.elapsed() > limit);
        overdue.map(|(key, _)| key.clone())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> Key {
        Key {
            namespace: "n".into(),
            name: name.into(),
        }
    }

    /// Returns a queue that derives a key's priority from its name.
    fn queue() -> Queue {
        Queue::new(|key| match key.name.as_str() {
            "edited" => Priority::Urgent,
            name if name.starts_with("new") => Priority::Low,
            _ => Priority::Normal,
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_enqueued_during_processing_is_requeued() {
        let queue = queue();
        queue.enqueue(&key("a"));
        queue.enqueue(&key("a"));
        assert_eq!(queue.next().await, key("a"));
        queue.enqueue(&key("a"));
        let other = tokio::time::timeout(Duration::from_secs(1), queue.next()).await;
        assert!(other.is_err(), "one worker per key");
        queue.done(&key("a"), Ok(None));
        assert_eq!(queue.next().await, key("a"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failing_key_backs_off_without_delaying_others() {
        let queue = queue();
        queue.enqueue(&key("bad"));
        assert_eq!(queue.next().await, key("bad"));
        queue.done(&key("bad"), Err(()));
        queue.enqueue(&key("good"));
        assert_eq!(queue.next().await, key("good"));
        let start = Instant::now();
        assert_eq!(queue.next().await, key("bad"));
        assert!(start.elapsed() >= Duration::from_millis(900));
    }

    #[tokio::test(start_paused = true)]
    async fn urgent_keys_go_first_but_low_priority_keys_do_not_starve() {
        let queue = queue();
        queue.enqueue(&key("new"));
        tokio::time::advance(Duration::from_secs(1)).await;
        for name in ["a", "b", "edited"] {
            queue.enqueue(&key(name));
        }
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(queue.next().await, key("edited"));
        assert_eq!(queue.next().await, key("a"));
        queue.done(&key("edited"), Ok(None));
        tokio::time::advance(Duration::from_mins(2)).await;
        queue.enqueue(&key("edited"));
        tokio::time::advance(Duration::from_secs(1)).await;
        for older in ["b", "new"] {
            assert_eq!(queue.next().await, key("edited"), "it passes any backlog");
            queue.done(&key("edited"), Ok(Some(Duration::ZERO)));
            assert_eq!(queue.next().await, key(older), "it waited for longer");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_backlog_does_not_occupy_all_workers() {
        let queue = queue();
        (0..100).for_each(|number| queue.enqueue(&key(&format!("new-{number}"))));
        let next = async || tokio::time::timeout(Duration::from_secs(1), queue.next()).await;
        let mut backlog = vec![];
        while let Ok(key) = next().await {
            backlog.push(key);
        }
        assert_eq!(backlog.len(), Priority::Low.max_concurrent());
        queue.enqueue(&key("edited"));
        assert_eq!(next().await.ok(), Some(key("edited")));
        assert!(next().await.is_err());
        queue.done(&backlog[0], Ok(None));
        assert!(next().await.is_ok(), "a finished key must free a worker");
    }

    #[tokio::test(start_paused = true)]
    async fn a_backlog_in_one_namespace_does_not_block_others() {
        let queue = queue();
        (0..100).for_each(|number| queue.enqueue(&key(&format!("new-{number}"))));
        tokio::time::advance(Duration::from_secs(1)).await;
        let first = queue.next().await;
        let other = Key {
            namespace: "other".into(),
            name: "new".into(),
        };
        queue.enqueue(&other);
        tokio::time::advance(Duration::from_secs(1)).await;
        queue.done(&first, Ok(None));
        let mut before = 0;
        loop {
            let key = queue.next().await;
            queue.done(&key, Ok(None));
            if key == other {
                break;
            }
            before += 1;
        }
        assert!(before <= 10, "{before} of 99 keys went first");
    }

    #[tokio::test(start_paused = true)]
    async fn a_backlog_lengthens_the_coalescing_delay() {
        let queue = queue();
        let first = async |name: &str| {
            let start = Instant::now();
            queue.enqueue(&key(name));
            while queue.next().await != key(name) {}
            start.elapsed().as_millis()
        };
        assert!(first("a").await <= 55);
        (0..50).for_each(|number| queue.enqueue(&key(&format!("new-{number}"))));
        tokio::time::sleep(RATE_INTERVAL).await;
        assert!(first("edited").await <= 55);
        assert!((400..=600).contains(&first("b").await));
    }

    #[tokio::test(start_paused = true)]
    async fn the_rate_limit_allows_one_reconcile_per_second_after_a_burst() {
        let queue = queue();
        let mut reconciles = 0;
        for _ in 0..60_000 / 20 {
            queue.enqueue_rate_limited(&key("a"));
            let next = tokio::time::timeout(Duration::from_millis(20), queue.next());
            if let Ok(key) = next.await {
                reconciles += 1;
                // Events also arrive while the key is being processed.
                queue.enqueue_rate_limited(&key);
                queue.done(&key, Ok(Some(Duration::from_mins(10))));
            }
        }
        let most = 60 + BURST;
        assert!(
            (60..=most).contains(&reconciles),
            "{reconciles} in a minute"
        );
        queue.enqueue(&key("a"));
        let next = tokio::time::timeout(COALESCE * 2, queue.next());
        assert_eq!(next.await.ok(), Some(key("a")), "others are not paced");
    }
}

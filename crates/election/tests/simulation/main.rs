//! Whole groups on a simulated network, with engines, clocks and disks that fail: each seed is one
//! life, and the same seed is the same life again.
//!
//! ```text
//! cargo test -p backlot-election --test simulation                        # 1,000 seeds; `make qualify` runs 10,000
//! ELECTION_SEEDS=1000000 cargo test --profile soak -p backlot-election --test simulation
//! ELECTION_FIRST=1000000 …                                                # others than the first
//! ELECTION_SEED=17 cargo test -p backlot-election --test simulation -- --nocapture   # one, told step by step
//! ```

#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a test fails by panicking"
)]

mod chance;
#[path = "../engine/database.rs"]
mod database;
mod engines;
mod faults;
mod laws;
mod network;
mod stress;
mod world;

use std::env;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread;

use world::World;

/// Lives that once showed a defect, each found among hundreds of thousands.
const ENDED_BADLY: [u64; 3] = [302_313, 335_931, 345_748];

fn from_env(name: &str) -> Option<u64> {
    env::var(name).ok().map(|value| value.parse().expect(name))
}

#[test]
fn no_life_loses_a_confirmed_write_or_has_two_leaders() {
    if let Some(seed) = from_env("ELECTION_SEED") {
        World::new(seed, true).live();
        return;
    }
    let lives = from_env("ELECTION_SEEDS").unwrap_or(1_000);
    let first = from_env("ELECTION_FIRST").unwrap_or(0);
    let all = ENDED_BADLY.iter().copied().chain(first..first + lives);
    let seeds: Vec<u64> = all.collect();
    let (next, elections, writes) = (AtomicUsize::new(0), AtomicU64::new(0), AtomicU64::new(0));
    let threads = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let Some(&seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) else {
                        return;
                    };
                    let life = catch_unwind(AssertUnwindSafe(|| World::new(seed, false).live()));
                    let Ok(life) = life else {
                        next.store(seeds.len(), Ordering::Relaxed);
                        panic!("see it again with ELECTION_SEED={seed}");
                    };
                    elections.fetch_add(life.elections, Ordering::Relaxed);
                    writes.fetch_add(life.confirmed, Ordering::Relaxed);
                }
            });
        }
    });
    println!("{lives} lives, {elections:?} elections, {writes:?} confirmed writes");
}

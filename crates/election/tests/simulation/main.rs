//! Deterministic simulation of whole groups with faulty networks, engines, clocks and disks. Each
//! seed is one reproducible run.
//!
//! ```text
//! # 1,000 seeds; `make qualify` runs 10,000
//! cargo test -p backlot-election --test simulation
//! # More seeds; ELECTION_FIRST sets the first seed
//! ELECTION_SEEDS=1000000 cargo test --profile soak -p backlot-election --test simulation
//! # One seed, with a trace of every step
//! ELECTION_SEED=17 cargo test -p backlot-election --test simulation -- --nocapture
//! ```

#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a test fails by panicking"
)]

#[path = "../engine/database.rs"]
mod database;
mod engines;
mod faults;
mod fuzz;
mod invariants;
mod network;
mod random;
mod stress;
mod world;

use std::env;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread;

use world::World;

/// Seeds that exposed a bug in the past. Each was found among hundreds of thousands of runs.
const REGRESSION_SEEDS: [u64; 3] = [302_313, 335_931, 345_748];

fn from_env(name: &str) -> Option<u64> {
    env::var(name).ok().map(|value| value.parse().expect(name))
}

#[test]
fn no_run_loses_a_committed_write_or_has_two_leaders() {
    if let Some(seed) = from_env("ELECTION_SEED") {
        World::new(seed, true).run();
        return;
    }
    let runs = from_env("ELECTION_SEEDS").unwrap_or(1_000);
    let first = from_env("ELECTION_FIRST").unwrap_or(0);
    let all = REGRESSION_SEEDS.iter().copied().chain(first..first + runs);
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
                    let stats = catch_unwind(AssertUnwindSafe(|| World::new(seed, false).run()));
                    let Ok(stats) = stats else {
                        next.store(seeds.len(), Ordering::Relaxed);
                        panic!("reproduce the failure with ELECTION_SEED={seed}");
                    };
                    elections.fetch_add(stats.elections, Ordering::Relaxed);
                    writes.fetch_add(stats.confirmed, Ordering::Relaxed);
                }
            });
        }
    });
    println!("{runs} runs, {elections:?} elections, {writes:?} committed writes");
}

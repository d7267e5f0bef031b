//! Monitors volume usage, to warn before the engine runs out of space, and the memory limit.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use backlot_standard::changes::Resource;
use nix::sys::statvfs::statvfs;

use crate::cgroup;
use crate::runtime::state::Usage;
use crate::runtime::{Runtime, disk};

const INTERVAL: Duration = Duration::from_secs(20);
/// Volume usage thresholds, in percent, at which the reported status changes. A threshold is
/// cleared when usage falls more than `HYSTERESIS` below it.
const THRESHOLDS: [u8; 3] = [95, 90, 80];
const HYSTERESIS: u8 = 2;
/// The largest common memory page size, in bytes.
const PAGE: u64 = 64 << 10;

/// Measures volume usage periodically until the process exits.
pub async fn measure(runtime: Rc<Runtime>) {
    let Ok(image) = runtime.image.as_ref().cloned() else {
        return;
    };
    loop {
        for volume in &image.manifest.volumes {
            let path = runtime.settings.paths.at(&volume.path);
            // Keep the previous value on error.
            let Ok((used, size, whole)) = disk::run_blocking(move || read_usage(&path)).await
            else {
                continue;
            };
            let before = runtime.state.borrow().usage.get(&volume.name).copied();
            let before = before.unwrap_or_default();
            let step = reached(used, size, before.step, auto_grow_percent(&runtime));
            let usage = Usage {
                used,
                size,
                whole,
                step,
            };
            let note = |all: &mut BTreeMap<String, Usage>| all.insert(volume.name.clone(), usage);
            if step == before.step && (step.is_none() || whole == before.whole) {
                note(&mut runtime.state.borrow_mut().usage);
            } else {
                runtime.update(|state| note(&mut state.usage));
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Detects in-place increases of the memory limit, if the engine can use them without a restart.
pub async fn watch_memory(runtime: Rc<Runtime>) {
    let image = runtime.image.as_ref();
    if !image.is_ok_and(|image| image.manifest.resize.contains(&Resource::Memory)) {
        return;
    }
    let mut changed = runtime.changed.subscribe();
    loop {
        changed.borrow_and_update();
        let (desired, current) = {
            let state = runtime.state.borrow();
            let desired = state.view.as_ref().and_then(|held| {
                let own = held.view.member(&runtime.member.id)?;
                Some(
                    held.view
                        .components
                        .get(&own.component)?
                        .resources
                        .memory_bytes,
                )
            });
            (
                desired.unwrap_or(0),
                state.raised_memory.max(runtime.member.memory_limit),
            )
        };
        if desired <= current {
            let _ = changed.changed().await;
            continue;
        }
        let limit = cgroup::memory_limit(&runtime.settings.paths).unwrap_or(0);
        // The kernel counts whole pages.
        let granted = if limit + PAGE > desired {
            desired
        } else {
            limit
        };
        if granted > current {
            runtime.update(|state| state.raised_memory = granted);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn read_usage(path: &Path) -> std::io::Result<(u64, u64, u64)> {
    let found = statvfs(path)?;
    let used = (found.blocks() - found.blocks_free()) * found.fragment_size();
    Ok((
        used,
        used + found.blocks_available() * found.fragment_size(),
        found.blocks() * found.fragment_size(),
    ))
}

fn auto_grow_percent(runtime: &Runtime) -> Option<u8> {
    runtime.state.borrow().view.as_ref()?.view.auto_grow_percent
}

fn reached(used: u64, size: u64, before: Option<u8>, threshold: Option<u8>) -> Option<u8> {
    let has_reached = |step: &u8| {
        let stays = before >= Some(*step);
        let least = if stays {
            step.saturating_sub(HYSTERESIS)
        } else {
            *step
        };
        size > 0 && used.saturating_mul(100) >= size.saturating_mul(least.into())
    };
    THRESHOLDS
        .into_iter()
        .chain(threshold)
        .filter(has_reached)
        .max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_thresholds_have_hysteresis() {
        let mut step = None;
        let mut reported = vec![];
        for used in [10, 79, 80, 79, 80, 78, 77, 96, 93, 92, 88, 87, 0] {
            step = reached(used, 100, step, None);
            reported.push(step.unwrap_or(0));
        }
        assert_eq!(reported, [0, 0, 80, 80, 80, 80, 0, 95, 95, 90, 90, 80, 0]);
        assert_eq!(reached(0, 0, None, None), None);
    }

    #[test]
    fn the_auto_grow_threshold_is_reported_as_soon_as_it_is_reached() {
        for threshold in 50..=95 {
            let mark = Some(threshold);
            let below = reached(u64::from(threshold) - 1, 100, None, mark);
            assert!(below < mark);
            assert_eq!(reached(threshold.into(), 100, below, mark), mark);
            assert_eq!(reached(99, 100, mark, mark), Some(95));
        }
    }
}

//! How full the member's volumes are, of which a person hears before the engine does; and how much memory it has.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use backlot_standard::changes::Resource;
use nix::sys::statvfs::statvfs;

use crate::cgroup;
use crate::pilot::state::Usage;
use crate::pilot::{Pilot, disk};

const PAUSE: Duration = Duration::from_secs(20);
/// Of 100. What is told changes at these only, and back when it is `BACK` less: a report is no gauge.
const STEPS: [u8; 3] = [95, 90, 80];
const BACK: u8 = 2;
/// The largest page of memory in use, in bytes.
const PAGE: u64 = 64 << 10;

/// Measures as long as the process lives.
pub async fn measure(pilot: Rc<Pilot>) {
    let Ok(image) = pilot.image.clone() else {
        return;
    };
    loop {
        for volume in &image.manifest.volumes {
            let path = pilot.settings.paths.at(&volume.path);
            // What cannot be asked stays as it was.
            let Ok((used, size, whole)) = disk::apart(move || look(&path)).await else {
                continue;
            };
            let before = pilot.state.borrow().usage.get(&volume.name).copied();
            let before = before.unwrap_or_default();
            let step = reached(used, size, before.step, auto_grow_percent(&pilot));
            let usage = Usage {
                used,
                size,
                whole,
                step,
            };
            let note = |all: &mut BTreeMap<String, Usage>| all.insert(volume.name.clone(), usage);
            if step == before.step && (step.is_none() || whole == before.whole) {
                note(&mut pilot.state.borrow_mut().usage);
            } else {
                pilot.update(|state| note(&mut state.usage));
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Notices when the container gets the memory that the view wants, where the engine takes that while it runs.
pub async fn watch_memory(pilot: Rc<Pilot>) {
    let image = pilot.image.as_ref();
    if !image.is_ok_and(|image| image.manifest.resize.contains(&Resource::Memory)) {
        return;
    }
    let mut changed = pilot.changed.subscribe();
    loop {
        changed.borrow_and_update();
        let (wants, has) = {
            let state = pilot.state.borrow();
            let wants = state.view.as_ref().and_then(|held| {
                let own = held.view.member(&pilot.member.id)?;
                Some(
                    held.view
                        .components
                        .get(&own.component)?
                        .resources
                        .memory_bytes,
                )
            });
            (
                wants.unwrap_or(0),
                state.raised_memory.max(pilot.member.memory_limit),
            )
        };
        if wants <= has {
            let _ = changed.changed().await;
            continue;
        }
        let limit = cgroup::memory_limit(&pilot.settings.paths).unwrap_or(0);
        // The kernel counts whole pages.
        let gets = if limit + PAGE > wants { wants } else { limit };
        if gets > has {
            pilot.update(|state| state.raised_memory = gets);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn look(path: &Path) -> std::io::Result<(u64, u64, u64)> {
    let found = statvfs(path)?;
    let used = (found.blocks() - found.blocks_free()) * found.fragment_size();
    Ok((
        used,
        used + found.blocks_available() * found.fragment_size(),
        found.blocks() * found.fragment_size(),
    ))
}

fn auto_grow_percent(pilot: &Pilot) -> Option<u8> {
    pilot.state.borrow().view.as_ref()?.view.auto_grow_percent
}

fn reached(used: u64, size: u64, before: Option<u8>, threshold: Option<u8>) -> Option<u8> {
    let has_reached = |step: &u8| {
        let stays = before >= Some(*step);
        let least = if stays {
            step.saturating_sub(BACK)
        } else {
            *step
        };
        size > 0 && used.saturating_mul(100) >= size.saturating_mul(least.into())
    };
    STEPS.into_iter().chain(threshold).filter(has_reached).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_that_swings_around_a_step_is_told_once() {
        let mut step = None;
        let mut told = vec![];
        for used in [10, 79, 80, 79, 80, 78, 77, 96, 93, 92, 88, 87, 0] {
            step = reached(used, 100, step, None);
            told.push(step.unwrap_or(0));
        }
        assert_eq!(told, [0, 0, 80, 80, 80, 80, 0, 95, 95, 90, 90, 80, 0]);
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

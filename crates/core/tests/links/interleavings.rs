//! Seeded random interleavings of events. Reads can be stale, and writes can be lost, delayed or
//! duplicated. The hub can crash between any two writes, and the sites and the hub can be restored
//! from old backups. `LINK_SEEDS` sets the number of seeds.

use std::collections::BTreeMap;

use backlot_api::link::{LocalDatabaseLink, Phase, Side, Topology};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use crate::world::{MEMBERS, World, grant};

const EVENTS: usize = 2500;

struct Run {
    seed: u64,
    random: StdRng,
    world: World,
    /// Earlier states of the simulation, used to simulate stale reads and restores from a backup.
    past: Vec<World>,
    in_flight: Vec<LocalDatabaseLink>,
    /// The last acknowledged client write.
    acknowledged: u64,
    /// Whether a forced failover has occurred, which permits two writers and data loss.
    is_forced: bool,
}

fn seeds() -> u64 {
    std::env::var("LINK_SEEDS").map_or(120, |it| it.parse().unwrap())
}

impl Run {
    fn new(seed: u64, world: World) -> Self {
        Self {
            seed,
            random: StdRng::seed_from_u64(seed),
            past: vec![world.clone()],
            world,
            in_flight: vec![],
            acknowledged: 1,
            is_forced: false,
        }
    }

    fn is_mirror(&self) -> bool {
        self.world.link.spec.topology == Topology::Mirror
    }

    fn delete_link(&mut self) {
        self.world.link.metadata.deletion_timestamp = Some(Time(self.world.now));
    }

    fn earlier(&mut self) -> World {
        self.past[self.random.random_range(0..self.past.len())].clone()
    }

    fn event(&mut self) {
        let (side, member) = (
            self.random.random_range(0..2),
            self.random.random_range(0..MEMBERS),
        );
        match self.random.random_range(0..100) {
            0..12 => self.hub(),
            12..26 if !self.in_flight.is_empty() => {
                let local_link = self
                    .in_flight
                    .swap_remove(self.random.random_range(0..self.in_flight.len()));
                self.in_flight
                    .extend(self.random.random_bool(0.2).then(|| local_link.clone()));
                self.world.store(local_link);
            }
            26..38 => self
                .world
                .operate(side, self.world.sites[side].local_link.clone()),
            38 => {
                let stale = self.earlier().sites[side].local_link.take();
                self.world.operate(side, stale);
            }
            39..54 => self.world.send_view(side, member),
            54..72 => self.world.receive_report(side, member),
            72..80 => self.world.copy(side, member),
            80..94 => self.write(side),
            94 => self.past.push(self.world.clone()),
            95..98 => self.inject_fault(side),
            _ => {}
        }
        let has_two_writers =
            self.world.sites[1].was_seeded() && self.world.writable() == [true; 2];
        assert!(
            self.is_forced || !has_two_writers || !self.is_mirror(),
            "seed {}: both sides accept writes",
            self.seed
        );
    }

    fn hub(&mut self) {
        // Seeds that restore the hub from a backup use no stale reads, because a restored hub
        // starts with fresh reads.
        let is_stale = self.seed % 4 != 2 && self.random.random_bool(0.1);
        let stale = is_stale.then(|| self.earlier());
        let read = stale
            .as_ref()
            .unwrap_or(&self.world)
            .sites
            .each_ref()
            .map(crate::world::Site::observed);
        let mut local_links = self.world.decide(&read).local_links;
        local_links.retain(|_| self.random.random_bool(0.7));
        self.in_flight.extend(local_links);
        self.is_forced |= self.world.phase() == Some(Phase::Forced);
    }

    fn write(&mut self, side: usize) {
        if (side == 0 || self.world.sites[1].was_seeded()) && self.world.write(side) {
            let data = &self.world.sites[side].data;
            assert!(
                self.is_forced || !self.is_mirror() || data.contains(&self.acknowledged),
                "seed {}: a write is lost",
                self.seed
            );
            self.acknowledged = data[data.len() - 1];
        }
    }

    fn inject_fault(&mut self, side: usize) {
        let has_begun = self.world.phase().is_some_and(|it| it != Phase::Proposed);
        match (self.random.random_range(0..24), self.seed % 4) {
            (0..4, _) if has_begun && self.is_mirror() => {
                self.world.request_writer(Side::BOTH[side]);
            }
            (4, _) => self.world.wait(70),
            (5, _) => self.world.sites[side].is_unreachable = true,
            (6, _) => self.world.sites[side].grant = None,
            (7, _) => self.world.link.spec.reseed = self.world.confirmation(),
            (8 | 9, 1) => {
                // A backup from before the link lacks the link's keys. That case is covered by
                // `lost_record_does_not_promote_the_mirror`.
                let (old, site) = (&self.earlier().sites[side], &mut self.world.sites[side]);
                if old.end.record.is_some() {
                    (site.local_link, site.end.record) =
                        (old.local_link.clone(), old.end.record.clone());
                }
            }
            (8, 2) => self.world.link = self.earlier().link,
            (8..11, 3) => self.world.link.spec.force_failover = self.world.confirmation(),
            _ => self.clear_faults(side),
        }
    }

    fn clear_faults(&mut self, side: usize) {
        (
            self.world.sites[side].is_unreachable,
            self.world.sites[side].grant,
        ) = (false, Some(grant(side)));
    }

    /// Clears all faults, performs only the steps that the status asks for, and checks that the
    /// link recovers.
    fn recover(&mut self) {
        (0..2).for_each(|side| self.clear_faults(side));
        let world = &mut self.world;
        (world.link.spec.force_failover, world.link.spec.reseed) = (None, None);
        world.settle();
        world.wait(70);
        if world.settle() == "HubOutdated" {
            assert_eq!(self.seed % 4, 2, "seed {}", self.seed);
            let newest = world
                .sites
                .iter()
                .filter_map(|it| it.local_link.as_ref())
                .max_by_key(|it| it.spec.decision.epoch);
            world.request_writer(newest.unwrap().spec.decision.writer);
            // The confirmation token depends on the epoch of the requested writer.
            world.settle();
            world.link.spec.force_failover = world.confirmation();
            world.settle();
        }
        if !world.sites[1].was_seeded() {
            world.link.spec.reseed = world.confirmation();
            world.request_writer(Side::Source);
            world.settle();
        }
        let status = world.link.status.clone().unwrap();
        let writer = status.decision.unwrap().writer;
        assert_eq!(
            world.writable(),
            Side::BOTH.map(|it| it == writer),
            "seed {}: {}",
            self.seed,
            status.summary
        );
        world.request_writer(writer);
        if world.settle() == "NeedsReseed" {
            world.link.spec.reseed = world.confirmation();
        }
        assert_eq!(world.settle(), "Replicating", "seed {}", self.seed);
        assert_eq!(
            world.sites[0].data, world.sites[1].data,
            "seed {}",
            self.seed
        );
        self.write(writer.index());
    }
}

#[test]
fn two_writers_require_confirmation_and_the_link_always_recovers() {
    let mut steps = BTreeMap::<String, u64>::new();
    for seed in 0..seeds() {
        let mut run = Run::new(seed, World::new());
        let decision = |run: &Run| run.world.link.status.as_ref()?.decision.clone();
        for _ in 0..EVENTS {
            let before = decision(&run);
            run.event();
            if let Some((before, after)) = before
                .zip(decision(&run))
                .filter(|it| it.0.epoch < it.1.epoch)
            {
                let moved = if before.writer == after.writer {
                    ""
                } else {
                    ", other writer"
                };
                *steps
                    .entry(format!("{:?} to {:?}{moved}", before.phase, after.phase))
                    .or_default() += 1;
            }
        }
        run.recover();
    }
    println!("{steps:#?}");
    for step in [
        "Switching to Mirroring",
        "Switching to Mirroring, other writer",
        "Switching to Forced, other writer",
        "Forced to Seeding",
    ] {
        assert!(steps.contains_key(step), "no run went from {step}");
    }
}

#[test]
fn link_deletion_never_creates_two_writers_or_loses_a_write() {
    let mut during_switchover = 0;
    // Use only the seeds without hub restores and forced failovers.
    for seed in (0..seeds()).filter(|it| it % 4 < 2) {
        let mut run = Run::new(seed, World::linked());
        run.world.request_writer(Side::Target);
        (0..run.random.random_range(0..400)).for_each(|_| run.event());
        during_switchover += u32::from(run.world.phase() == Some(Phase::Switching));
        run.delete_link();
        let lost = run
            .world
            .sites
            .get_mut(run.random.random_range(0..4))
            .and_then(|it| it.local_link.take());
        (0..EVENTS / 10).for_each(|_| run.event());
        // The site's operator recreates the lost LocalDatabaseLink.
        if let Some(local_link) = lost {
            run.world.sites[local_link.spec.side.index()]
                .local_link
                .get_or_insert(LocalDatabaseLink {
                    status: None,
                    ..local_link
                });
        }
        (0..EVENTS / 10).for_each(|_| run.event());
        (0..2).for_each(|side| run.clear_faults(side));
        run.world.settle();
        (0..2).for_each(|side| run.write(side));
        assert!(
            run.world.round() && run.world.writable() != [true; 2],
            "seed {seed}"
        );
    }
    assert!(during_switchover > 0);
}

#[test]
fn peer_link_never_fences_a_database_or_discards_data() {
    for seed in 0..seeds() {
        let mut run = Run::new(seed, World::of(Topology::Peer));
        // In some runs a client writes to the target, maybe before the link has started.
        let early = run.random.random_range(0..EVENTS / 2);
        for event in 0..EVENTS / 3 {
            run.event();
            if event == early {
                run.world.write(1);
            }
            assert_eq!(run.world.writable(), [true; 2], "seed {seed}");
        }
        (0..2).for_each(|side| run.clear_faults(side));
        (
            run.world.link.spec.force_failover,
            run.world.link.spec.reseed,
        ) = (None, None);
        assert_eq!(run.world.settle(), "Replicating", "seed {seed}");
        let [source, target] = &run.world.sites;
        assert_eq!(source.data, target.data, "seed {seed}");
        assert_eq!(run.world.writable(), [true; 2], "seed {seed}");
        run.delete_link();
        run.world.settle();
        assert_eq!(
            (run.world.round(), run.world.writable()),
            (true, [true; 2]),
            "seed {seed}"
        );
    }
}

//! Seeded runs over orders of events: reads are stale, writes lost, late and doubled, the hub dies between any two, sites and the hub
//! go back to old backups. `LINK_SEEDS` says how many.

use std::collections::BTreeMap;

use backlot_api::link::{Family, LocalDatabaseLink, Phase, Side};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use crate::world::{MEMBERS, World, grant};

const EVENTS: usize = 2500;

struct Run {
    seed: u64,
    random: StdRng,
    world: World,
    /// For stale reads and restores.
    past: Vec<World>,
    under_way: Vec<LocalDatabaseLink>,
    /// The last write that was taken.
    acknowledged: u64,
    /// Whether a person has accepted two writers, and loss.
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
            under_way: vec![],
            acknowledged: 1,
            is_forced: false,
        }
    }

    fn is_mirror(&self) -> bool {
        self.world.link.spec.topology == Family::Mirror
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
            12..26 if !self.under_way.is_empty() => {
                let half = self
                    .under_way
                    .swap_remove(self.random.random_range(0..self.under_way.len()));
                self.under_way
                    .extend(self.random.random_bool(0.2).then(|| half.clone()));
                self.world.store(half);
            }
            26..38 => self
                .world
                .operate(side, self.world.sites[side].half.clone()),
            38 => {
                let stale = self.earlier().sites[side].half.take();
                self.world.operate(side, stale);
            }
            39..54 => self.world.tell(side, member),
            54..72 => self.world.hear(side, member),
            72..80 => self.world.copy(side, member),
            80..94 => self.write(side),
            94 => self.past.push(self.world.clone()),
            95..98 => self.trouble(side),
            _ => {}
        }
        let has_two = self.world.sites[1].was_seeded() && self.world.writable() == [true; 2];
        assert!(
            self.is_forced || !has_two || !self.is_mirror(),
            "seed {}: both take writes",
            self.seed
        );
    }

    fn hub(&mut self) {
        // A hub that has lost its memory reads anew.
        let is_stale = self.seed % 4 != 2 && self.random.random_bool(0.1);
        let stale = is_stale.then(|| self.earlier());
        let read = stale
            .as_ref()
            .unwrap_or(&self.world)
            .sites
            .each_ref()
            .map(crate::world::Site::observed);
        let mut halves = self.world.decide(&read).halves;
        halves.retain(|_| self.random.random_bool(0.7));
        self.under_way.extend(halves);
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

    fn trouble(&mut self, side: usize) {
        let has_begun = self.world.phase().is_some_and(|it| it != Phase::Proposed);
        match (self.random.random_range(0..24), self.seed % 4) {
            (0..4, _) if has_begun && self.is_mirror() => self.world.ask_for(Side::BOTH[side]),
            (4, _) => self.world.wait(70),
            (5, _) => self.world.sites[side].is_away = true,
            (6, _) => self.world.sites[side].grant = None,
            (7, _) => self.world.link.spec.reseed = self.world.confirmation(),
            (8 | 9, 1) => {
                // One from before the link has not its keys: see `a_lost_record_releases_nobody`.
                let (old, site) = (&self.earlier().sites[side], &mut self.world.sites[side]);
                if old.end.record.is_some() {
                    (site.half, site.end.record) = (old.half.clone(), old.end.record.clone());
                }
            }
            (8, 2) => self.world.link = self.earlier().link,
            (8..11, 3) => self.world.link.spec.force_failover = self.world.confirmation(),
            _ => self.mend(side),
        }
    }

    fn mend(&mut self, side: usize) {
        (self.world.sites[side].is_away, self.world.sites[side].grant) = (false, Some(grant(side)));
    }

    /// All is well again; a person does only what status asks for.
    fn calm(&mut self) {
        (0..2).for_each(|side| self.mend(side));
        let world = &mut self.world;
        (world.link.spec.force_failover, world.link.spec.reseed) = (None, None);
        world.settle();
        world.wait(70);
        if world.settle() == "HubOutdated" {
            assert_eq!(self.seed % 4, 2, "seed {}", self.seed);
            let newest = world
                .sites
                .iter()
                .filter_map(|it| it.half.as_ref())
                .max_by_key(|it| it.spec.decision.epoch);
            world.ask_for(newest.unwrap().spec.decision.writer);
            // The confirmation goes by the epoch of whoever is asked for.
            world.settle();
            world.link.spec.force_failover = world.confirmation();
            world.settle();
        }
        if !world.sites[1].was_seeded() {
            world.link.spec.reseed = world.confirmation();
            world.ask_for(Side::Source);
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
        world.ask_for(writer);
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
fn no_order_leaves_both_writable_without_confirmation_or_none_for_ever() {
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
        run.calm();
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
fn no_deletion_of_a_link_makes_two_writers_or_loses_a_write() {
    let mut amid_switchovers = 0;
    // Those in which the hub keeps its memory, and nobody forces.
    for seed in (0..seeds()).filter(|it| it % 4 < 2) {
        let mut run = Run::new(seed, World::linked());
        run.world.ask_for(Side::Target);
        (0..run.random.random_range(0..400)).for_each(|_| run.event());
        amid_switchovers += u32::from(run.world.phase() == Some(Phase::Switching));
        run.delete_link();
        let lost = run
            .world
            .sites
            .get_mut(run.random.random_range(0..4))
            .and_then(|it| it.half.take());
        (0..EVENTS / 10).for_each(|_| run.event());
        // Its operator makes it again.
        if let Some(half) = lost {
            run.world.sites[half.spec.side.index()]
                .half
                .get_or_insert(LocalDatabaseLink {
                    status: None,
                    ..half
                });
        }
        (0..EVENTS / 10).for_each(|_| run.event());
        (0..2).for_each(|side| run.mend(side));
        run.world.settle();
        (0..2).for_each(|side| run.write(side));
        assert!(
            run.world.round() && run.world.writable() != [true; 2],
            "seed {seed}"
        );
    }
    assert!(amid_switchovers > 0);
}

#[test]
fn where_both_write_no_order_stops_the_source_or_discards_a_record() {
    for seed in 0..seeds() {
        let family = if seed % 5 == 0 {
            Family::Peer
        } else {
            Family::Stretch
        };
        let mut run = Run::new(seed, World::of(family));
        // In some runs a client writes to the target, maybe too early.
        let early = run.random.random_range(0..EVENTS / 2);
        for event in 0..EVENTS / 3 {
            run.event();
            if event == early {
                run.world.write(1);
            }
            assert!(run.world.sites[0].is_writable(), "seed {seed}");
        }
        (0..2).for_each(|side| run.mend(side));
        (
            run.world.link.spec.force_failover,
            run.world.link.spec.reseed,
        ) = (None, None);
        let (reason, is_guest) = (run.world.settle(), run.world.sites[1].was_seeded());
        let [source, target] = &run.world.sites;
        let expected = if is_guest || family == Family::Peer {
            ("Replicating", true)
        } else {
            ("NotEmpty", false)
        };
        assert_eq!(
            ((&*reason, source.data == target.data), run.world.writable()),
            (expected, [true; 2]),
            "seed {seed}"
        );
        run.delete_link();
        run.world.settle();
        assert_eq!(
            (run.world.round(), run.world.writable()),
            (true, [true, !is_guest]),
            "seed {seed}"
        );
    }
}

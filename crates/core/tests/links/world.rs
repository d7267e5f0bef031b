//! A hub and two sites around the real decisions. Every read, write and message is an event of its own.

use backlot_api::link::{
    DataLossConfirmation, DatabaseLink, Family, Flow, LinkGrantSpec, LinkRole, LocalDatabaseLink,
    Phase, Side,
};
use backlot_core::link::hub;
use backlot_core::link::site::{self, End, Facts, Member, Step};
use backlot_core::model::snapshot::Observed;
use backlot_member::view::may_follow;
use backlot_standard::link::{LinkOutput, LinkReport, LinkView, Seed};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, from_value, json};

pub const MEMBERS: usize = 2;

#[derive(Clone)]
pub struct Site {
    pub half: Option<LocalDatabaseLink>,
    pub grant: Option<LinkGrantSpec>,
    /// With the record, and what the operator has heard last of each member.
    pub end: End,
    pub is_away: bool,
    pub views: [Option<LinkView>; MEMBERS],
    seeded: [Option<Seed>; MEMBERS],
    pub data: Vec<u64>,
}

#[derive(Clone)]
pub struct World {
    pub now: Timestamp,
    pub link: DatabaseLink,
    pub sites: [Site; 2],
    /// Whether data moves between the sites.
    pub flows: bool,
    numbers: u64,
}

fn address(side: usize) -> Value {
    json!({"site": (["east", "west"][side]), "namespace": "shop", "name": "orders"})
}

pub fn grant(side: usize) -> LinkGrantSpec {
    from_value(json!({"databaseName": "orders", "peer": address(1 - side), "send": true, "receive": true, "endpoint": {"type": "ClusterIP"}})).unwrap()
}

fn token(data: &[u64]) -> String {
    data.last().unwrap_or(&0).to_string()
}

impl Site {
    pub fn new(side: usize) -> Self {
        let member = |number| Member {
            name: format!("orders-{number}"),
            has_data: true,
            is_ready: true,
            ..Member::default()
        };
        let links = json!({"mirror": {"mechanism": "log", "port": 1, "lagUnit": "records"}, "instead": {"Stretch": "Mirror it"}});
        let end = End {
            cluster_uid: format!("uid-{side}"),
            engine: "acme".to_owned(),
            links: from_value(links).unwrap(),
            elects: true,
            is_available: true,
            addresses: vec![format!("door-{side}:7445")],
            members: (0..MEMBERS).map(member).collect(),
            ..End::default()
        };
        Self {
            half: None,
            grant: Some(grant(side)),
            end,
            is_away: false,
            views: Default::default(),
            seeded: Default::default(),
            data: vec![],
        }
    }

    /// Any member may be elected, with the view that it has.
    pub fn is_writable(&self) -> bool {
        self.views
            .iter()
            .any(|it| it.as_ref().is_none_or(|it| it.link.role.takes_writes()))
    }

    pub fn was_seeded(&self) -> bool {
        self.seeded.iter().any(Option::is_some)
    }

    pub fn observed(&self) -> Observed<LocalDatabaseLink> {
        match &self.half {
            _ if self.is_away => Observed::Unknown("its site is not connected".to_owned()),
            half => half.clone().map_or(Observed::Absent, Observed::Known),
        }
    }
}

impl World {
    pub fn new() -> Self {
        let mut link = DatabaseLink::new(
            "geo",
            from_value(json!({"source": address(0), "target": address(1)})).unwrap(),
        );
        (link.metadata.uid, link.metadata.generation) = (Some("link".to_owned()), Some(1));
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        let mut world = Self {
            now,
            link,
            sites: [0, 1].map(Site::new),
            flows: true,
            numbers: 0,
        };
        world.write(0);
        world
    }

    /// Of a type that has this family.
    pub fn of(family: Family) -> Self {
        let mut world = Self::new();
        world.link.spec.topology = family;
        for site in &mut world.sites {
            let links = json!({format!("{family:?}").to_lowercase(): site.end.links.mirror});
            site.end.links = from_value(links).unwrap();
        }
        world
    }

    pub fn linked() -> Self {
        let mut world = Self::new();
        assert_eq!(world.settle(), "Replicating");
        world
    }

    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    pub fn wait(&mut self, seconds: i64) {
        self.now += SignedDuration::from_secs(seconds);
    }

    /// A client's write; answers whether it was taken.
    pub fn write(&mut self, side: usize) -> bool {
        let record = Some(self.number()).filter(|_| self.sites[side].is_writable());
        self.sites[side].data.extend(record);
        record.is_some()
    }

    pub fn ask_for(&mut self, writer: Side) {
        self.link.spec.writer = writer;
        self.link.metadata.generation = self.number().try_into().ok();
    }

    pub fn confirmation(&self) -> Option<DataLossConfirmation> {
        let token = &self.link.status.as_ref()?.confirmation_token;
        Some(DataLossConfirmation::accept(token))
    }

    pub fn phase(&self) -> Option<Phase> {
        Some(self.link.status.as_ref()?.decision.as_ref()?.phase)
    }

    pub fn writable(&self) -> [bool; 2] {
        self.sites.each_ref().map(Site::is_writable)
    }

    pub fn reason(&self, condition: &str) -> String {
        let mut conditions = self.link.status.iter().flat_map(|it| &it.conditions);
        conditions
            .find(|it| it.type_ == condition)
            .map(|it| it.reason.clone())
            .unwrap_or_default()
    }

    /// The hub decides on what it has read, and stores that.
    pub fn decide(&mut self, read: &[Observed<LocalDatabaseLink>; 2]) -> hub::Step {
        let step = hub::step(&self.link, read, self.now);
        self.link.status = Some(step.status.clone());
        step
    }

    /// A write arrives at a site's API server.
    pub fn store(&mut self, mut half: LocalDatabaseLink) {
        let version = Some(self.number().to_string());
        let present = &mut self.sites[half.spec.side.index()].half;
        if present
            .as_ref()
            .and_then(|it| it.metadata.resource_version.clone())
            == half.metadata.resource_version
        {
            half.metadata.resource_version = version;
            *present = Some(half);
        }
    }

    /// A site's operator makes one write, by the half in its cache.
    pub fn operate(&mut self, side: usize, half: Option<LocalDatabaseLink>) {
        let Some(half) = half else { return };
        let mut random = [7; 32];
        random[8..16].copy_from_slice(&self.number().to_le_bytes());
        let site = &mut self.sites[side];
        match site::step(&Facts {
            now: self.now,
            half: &half,
            grant: site.grant.as_ref(),
            end: Some(&site.end),
            random,
        }) {
            Step::Store(record) => site.end.record = Some(*record),
            Step::Tell(status) => self.store(LocalDatabaseLink {
                status: Some(*status),
                ..half
            }),
            Step::Remove => drop(site.half.take_if(|it| *it == half)),
            Step::Rest => {}
        }
    }

    /// A member is given the view.
    pub fn tell(&mut self, side: usize, member: usize) {
        let site = &mut self.sites[side];
        let (new, held) = (
            site.end.record.as_ref().map(|it| &it.view),
            &mut site.views[member],
        );
        if held.as_ref().is_none_or(|held| may_follow(new, held)) {
            *held = new.cloned();
        }
    }

    /// The peer's data, if the tunnel leads there.
    fn peers_data(&self, side: usize, own: &LinkView) -> Option<Vec<u64>> {
        let peer = &self.sites[1 - side];
        let lets_in = |it: &LinkView| {
            it.link.serves
                && own
                    .trusted
                    .get(1)
                    .is_some_and(|key| it.trusted.contains(key))
        };
        (own.link.dials() && peer.views.iter().flatten().any(lets_in)).then(|| peer.data.clone())
    }

    /// A member copies what it may.
    pub fn copy(&mut self, side: usize, member: usize) {
        let Some(view) = self.sites[side].views[member].clone() else {
            return;
        };
        if view.link.family != Family::Mirror {
            return self.exchange(side, member, view);
        }
        let Some(theirs) = self.peers_data(side, &view).filter(|_| self.flows) else {
            return;
        };
        let site = &mut self.sites[side];
        let seed = view
            .seed
            .filter(|it| it.is_for(&site.end.members[member].name));
        if view.link.role == LinkRole::Seeding && seed.is_some() && seed != site.seeded[member] {
            (site.data, site.seeded[member]) = (theirs, seed);
        } else if view.link.role == LinkRole::Mirror && theirs.starts_with(&site.data) {
            site.data
                .extend(theirs.iter().skip(site.data.len()).take(8));
        }
    }

    /// The same where both write.
    fn exchange(&mut self, side: usize, member: usize, view: LinkView) {
        let (theirs, site) = (
            self.peers_data(side, &view).filter(|_| self.flows),
            &mut self.sites[side],
        );
        if view.link.role == LinkRole::Seeding && view.seed != site.seeded[member] {
            assert!(site.data.is_empty(), "a seed discards {:?}", site.data);
            site.seeded[member] = view.seed;
        }
        site.data.extend(theirs.unwrap_or_default());
        site.data.sort_unstable();
        site.data.dedup();
    }

    /// The operator hears a member.
    pub fn hear(&mut self, side: usize, member: usize) {
        let site = &self.sites[side];
        let report = site.views[member].as_ref().map(|view| {
            let theirs = self.peers_data(side, view);
            let flow = match &theirs {
                None => Flow::Connecting,
                Some(_) if view.link.family != Family::Mirror => {
                    if self.flows {
                        Flow::Replicating
                    } else {
                        Flow::Stalled
                    }
                }
                Some(theirs) if theirs.starts_with(&site.data) => Flow::Replicating,
                Some(_) => Flow::Diverged,
            };
            let output = LinkOutput {
                empty: Some(site.data.is_empty()),
                token: Some(token(&site.data)),
                reached: view
                    .link
                    .token
                    .as_ref()
                    .map(|it| site.data.iter().any(|own| own.to_string() == *it)),
                flow: Some(flow),
                lag_seconds: theirs.map(|it| it.len().saturating_sub(site.data.len()) as u64),
                ..LinkOutput::default()
            };
            LinkReport {
                link: view.link.clone(),
                serial: view.serial,
                applied: true,
                seeded: site.seeded[member].clone(),
                output,
            }
        });
        self.sites[side].end.members[member].report = report;
    }

    /// Everybody at the sites does the next thing.
    pub fn round_without_hub(&mut self) {
        for side in 0..2 {
            self.operate(side, self.sites[side].half.clone());
            for member in 0..MEMBERS {
                self.tell(side, member);
                self.copy(side, member);
                self.hear(side, member);
            }
        }
    }

    /// And the hub before them; answers whether the link is over.
    pub fn round(&mut self) -> bool {
        let step = self.decide(&self.sites.each_ref().map(Site::observed));
        for half in step.halves {
            self.store(half);
        }
        self.round_without_hub();
        step.is_over
    }

    /// Goes on until nothing changes; answers the reason of `Ready`.
    pub fn settle(&mut self) -> String {
        let state = |it: &Self| {
            (
                it.link.clone(),
                it.sites
                    .clone()
                    .map(|it| (it.half, it.end.record, it.views, it.data)),
            )
        };
        let mut quiet = 0;
        for _ in 0..200 {
            let before = state(self);
            self.round();
            quiet = if before == state(self) { quiet + 1 } else { 0 };
            if quiet > 1 {
                return self.reason("Ready");
            }
        }
        panic!("it does not come to rest: {:?}", self.link.status);
    }
}

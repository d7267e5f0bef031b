//! Simulates a hub and two sites that run the real link logic. Every read, write and message is a
//! separate event.

use backlot_api::link::{
    DataLossConfirmation, DatabaseLink, LinkGrantSpec, LinkRole, LocalDatabaseLink, Phase,
    ReplicationState, Side, Topology,
};
use backlot_core::link::hub;
use backlot_core::link::site::{self, Facts, LinkedDatabase, Member, Step};
use backlot_core::model::snapshot::Observed;
use backlot_member::view::may_replace_link;
use backlot_standard::link::{LinkOutput, LinkReport, LinkView, Seed};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, from_value, json};

pub const MEMBERS: usize = 2;

#[derive(Clone)]
pub struct Site {
    pub local_link: Option<LocalDatabaseLink>,
    pub grant: Option<LinkGrantSpec>,
    /// The operator's state, including the link record and the last report of each member.
    pub end: LinkedDatabase,
    pub is_unreachable: bool,
    pub views: [Option<LinkView>; MEMBERS],
    seeded: [Option<Seed>; MEMBERS],
    pub data: Vec<u64>,
}

#[derive(Clone)]
pub struct World {
    pub now: Timestamp,
    pub link: DatabaseLink,
    pub sites: [Site; 2],
    /// Whether data can be transferred between the sites.
    pub can_replicate: bool,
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
        let links = json!({"mirror": {"mechanism": "log", "port": 1, "lagUnit": "records"}, "instead": {"Peer": "Mirror it"}});
        let end = LinkedDatabase {
            cluster_uid: format!("uid-{side}"),
            engine: "acme".to_owned(),
            links: from_value(links).unwrap(),
            elects: true,
            is_available: true,
            addresses: vec![format!("endpoint-{side}:7445")],
            members: (0..MEMBERS).map(member).collect(),
            ..LinkedDatabase::default()
        };
        Self {
            local_link: None,
            grant: Some(grant(side)),
            end,
            is_unreachable: false,
            views: Default::default(),
            seeded: Default::default(),
            data: vec![],
        }
    }

    /// Whether any member's configuration allows writes. One such member suffices, because any
    /// member can be elected leader.
    pub fn is_writable(&self) -> bool {
        self.views
            .iter()
            .any(|it| it.as_ref().is_none_or(|it| it.link.role.accepts_writes()))
    }

    pub fn was_seeded(&self) -> bool {
        self.seeded.iter().any(Option::is_some)
    }

    pub fn observed(&self) -> Observed<LocalDatabaseLink> {
        match &self.local_link {
            _ if self.is_unreachable => Observed::Unknown("the site is not connected".to_owned()),
            local_link => local_link.clone().map_or(Observed::Absent, Observed::Known),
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
            can_replicate: true,
            numbers: 0,
        };
        world.write(0);
        world
    }

    /// Creates a fixture whose link and image use the given topology.
    pub fn of(topology: Topology) -> Self {
        let mut world = Self::new();
        world.link.spec.topology = topology;
        for site in &mut world.sites {
            let links = json!({format!("{topology:?}").to_lowercase(): site.end.links.mirror});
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

    /// Attempts a client write and returns whether it was accepted.
    pub fn write(&mut self, side: usize) -> bool {
        let record = Some(self.number()).filter(|_| self.sites[side].is_writable());
        self.sites[side].data.extend(record);
        record.is_some()
    }

    pub fn request_writer(&mut self, writer: Side) {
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

    /// Runs the hub's logic on the given observations and stores the resulting status.
    pub fn decide(&mut self, read: &[Observed<LocalDatabaseLink>; 2]) -> hub::Step {
        let step = hub::step(&self.link, read, self.now);
        self.link.status = Some(step.status.clone());
        step
    }

    /// Delivers a write to a site's API server, which ignores it if the resource version differs.
    pub fn store(&mut self, mut local_link: LocalDatabaseLink) {
        let version = Some(self.number().to_string());
        let existing = &mut self.sites[local_link.spec.side.index()].local_link;
        if existing
            .as_ref()
            .and_then(|it| it.metadata.resource_version.clone())
            == local_link.metadata.resource_version
        {
            local_link.metadata.resource_version = version;
            *existing = Some(local_link);
        }
    }

    /// Lets a site's operator perform one write, based on the given cached LocalDatabaseLink.
    pub fn operate(&mut self, side: usize, local_link: Option<LocalDatabaseLink>) {
        let Some(local_link) = local_link else { return };
        let mut random = [7; 32];
        random[8..16].copy_from_slice(&self.number().to_le_bytes());
        let site = &mut self.sites[side];
        match site::step(&Facts {
            now: self.now,
            local_link: &local_link,
            grant: site.grant.as_ref(),
            end: Some(&site.end),
            random,
        }) {
            Step::StoreRecord(record) => site.end.record = Some(*record),
            Step::UpdateStatus(status) => self.store(LocalDatabaseLink {
                status: Some(*status),
                ..local_link
            }),
            Step::Remove => drop(site.local_link.take_if(|it| *it == local_link)),
            Step::Idle => {}
        }
    }

    /// Sends the site's current replication link configuration to a member.
    pub fn send_view(&mut self, side: usize, member: usize) {
        let site = &mut self.sites[side];
        let (new, held) = (
            site.end.record.as_ref().map(|it| &it.view),
            &mut site.views[member],
        );
        if held.as_ref().is_none_or(|held| may_replace_link(new, held)) {
            *held = new.cloned();
        }
    }

    /// Returns the other Database's data if this side connects to it and it accepts the connection.
    fn peers_data(&self, side: usize, own: &LinkView) -> Option<Vec<u64>> {
        let peer = &self.sites[1 - side];
        let accepts = |it: &LinkView| {
            it.link.serves
                && own
                    .trusted
                    .get(1)
                    .is_some_and(|key| it.trusted.contains(key))
        };
        (own.link.dials() && peer.views.iter().flatten().any(accepts)).then(|| peer.data.clone())
    }

    /// Lets a member replicate data if its replication link configuration allows it.
    pub fn copy(&mut self, side: usize, member: usize) {
        let Some(view) = self.sites[side].views[member].clone() else {
            return;
        };
        let Some(peer_records) = self.peers_data(side, &view).filter(|_| self.can_replicate) else {
            return;
        };
        let site = &mut self.sites[side];
        if view.link.family == Topology::Peer {
            site.data.extend(peer_records);
            site.data.sort_unstable();
            site.data.dedup();
            return;
        }
        let seed = view
            .seed
            .filter(|it| it.member == site.end.members[member].name);
        if view.link.role == LinkRole::Seeding && seed.is_some() && seed != site.seeded[member] {
            (site.data, site.seeded[member]) = (peer_records, seed);
        } else if view.link.role == LinkRole::Mirror && peer_records.starts_with(&site.data) {
            site.data
                .extend(peer_records.iter().skip(site.data.len()).take(8));
        }
    }

    /// Delivers a member's report to the operator.
    pub fn receive_report(&mut self, side: usize, member: usize) {
        let site = &self.sites[side];
        let report = site.views[member].as_ref().map(|view| {
            let peer_records = self.peers_data(side, view);
            let flow = match &peer_records {
                None => ReplicationState::Connecting,
                Some(_) if view.link.family != Topology::Mirror => {
                    if self.can_replicate {
                        ReplicationState::Replicating
                    } else {
                        ReplicationState::Stalled
                    }
                }
                Some(peer_records) if peer_records.starts_with(&site.data) => {
                    ReplicationState::Replicating
                }
                Some(_) => ReplicationState::Diverged,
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
                lag_seconds: peer_records.map(|it| it.len().saturating_sub(site.data.len()) as u64),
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

    /// Runs one step of every operator and member.
    pub fn round_without_hub(&mut self) {
        for side in 0..2 {
            self.operate(side, self.sites[side].local_link.clone());
            for member in 0..MEMBERS {
                self.send_view(side, member);
                self.copy(side, member);
                self.receive_report(side, member);
            }
        }
    }

    /// Runs one step of the hub and then of the sites. Returns whether the link can be removed.
    pub fn round(&mut self) -> bool {
        let step = self.decide(&self.sites.each_ref().map(Site::observed));
        for local_link in step.local_links {
            self.store(local_link);
        }
        self.round_without_hub();
        step.is_finished
    }

    /// Runs until the state stops changing. Returns the reason of the `Ready` condition.
    pub fn settle(&mut self) -> String {
        let state = |it: &Self| {
            (
                it.link.clone(),
                it.sites
                    .clone()
                    .map(|it| (it.local_link, it.end.record, it.views, it.data)),
            )
        };
        let mut unchanged_rounds = 0;
        for _ in 0..200 {
            let before = state(self);
            self.round();
            unchanged_rounds = if before == state(self) {
                unchanged_rounds + 1
            } else {
                0
            };
            if unchanged_rounds > 1 {
                return self.reason("Ready");
            }
        }
        panic!("the link did not converge: {:?}", self.link.status);
    }
}

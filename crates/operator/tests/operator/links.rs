//! Injects faults throughout the lifecycle of a link. The link must keep a single key, and its
//! mirror may accept writes only after a user confirms the promotion.

use std::collections::BTreeSet;
use std::sync::Arc;

use backlot_api::Database;
use backlot_api::labels::PROMOTE;
use backlot_api::link::{LinkGrant, LinkRole, LocalDatabaseLink, Topology};
use backlot_core::link::hub::new_local_link;
use backlot_core::model::names;
use backlot_core::records::link_record::LinkRecord;
use backlot_kubeio::cache::Key;
use backlot_kubeio::controller::Controller as _;
use backlot_operator::controllers::links::LinkController;
use backlot_standard::manifest::Elections;
use backlot_standard::verb::Verb;
use backlot_testkit::fake_agent::FakeImage;
use backlot_testkit::fault::{Fault, When};
use k8s_openapi::api::core::v1::{Secret, Service};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::world::{NAME, NAMESPACE, World, database, fill, from};

/// Name of the LinkGrant. It deliberately differs from the name of the Database.
const GRANT: &str = "to-west";

struct Site {
    world: World,
    topology: Topology,
    lists_grants: bool,
    lists_local_links: bool,
    /// Every public key that the current replication link has used.
    keys: BTreeSet<String>,
    /// If set, every test step asserts that the saved link state and the member both still show the
    /// replication link.
    must_stay_linked: bool,
}

fn decision(epoch: u64, phase: &str) -> Value {
    json!({"epoch": epoch, "writer": "Source", "phase": phase, "startTime": "2026-01-01T00:00:00Z"})
}

impl Site {
    async fn new(topology: Topology) -> Self {
        let mut image = FakeImage::new(Elections::Engine).unwrap();
        image.manifest.standard = from(json!("0.11"));
        let link_spec = json!({"mechanism": "log", "port": 4000, "lagUnit": "bytes"});
        image.manifest.links = from(json!({format!("{topology:?}").to_lowercase(): link_spec}));
        image
            .verbs
            .extend([Verb::LinkApply, Verb::LinkSeed, Verb::LinkStatus]);
        let mut world = World::of(image);
        world
            .server
            .create(&database(NAME, json!({"members": 1})))
            .unwrap();
        world.settle().await;
        world.assert_ready();
        Self {
            world,
            topology,
            lists_grants: true,
            lists_local_links: true,
            keys: BTreeSet::new(),
            must_stay_linked: false,
        }
    }

    fn local_link(&self) -> Option<LocalDatabaseLink> {
        self.world.server.get(NAMESPACE, NAME)
    }

    fn edit_local_link(&self, change: impl FnOnce(&mut LocalDatabaseLink)) {
        self.world
            .server
            .edit(NAMESPACE, NAME, change)
            .unwrap()
            .unwrap();
    }

    fn delete_local_link(&self) {
        self.world
            .server
            .delete::<LocalDatabaseLink>(NAMESPACE, NAME, None)
            .unwrap();
    }

    fn confirm_promotion(&self) {
        let link_uid = self.local_link().unwrap().spec.link_uid;
        let annotate = |it: &mut Database| {
            it.annotations_mut().insert(PROMOTE.to_owned(), link_uid);
        };
        self.world.server.edit(NAMESPACE, NAME, annotate).unwrap();
    }

    fn reports(&self, fragment: &str) -> bool {
        let status = self
            .local_link()
            .and_then(|it| it.status)
            .unwrap_or_default();
        status.confirmed && status.conditions[0].message.contains(fragment)
    }

    fn record(&self) -> Option<LinkRecord> {
        LinkRecord::of(self.world.server.get(NAMESPACE, "orders-cluster").as_ref())
    }

    /// The link role in the member's view.
    fn role(&self) -> LinkRole {
        let status = self.world.members.status(NAMESPACE, "orders-0").unwrap();
        status.link.unwrap().link.role
    }

    fn has_endpoint(&self) -> bool {
        self.world
            .server
            .get::<Service>(NAMESPACE, &names::link_service(NAME))
            .is_some()
    }

    async fn step(&mut self) {
        let epoch = self.world.epoch;
        self.world.step().await;
        let (world, caches) = (&self.world, &self.world.operator.caches);
        fill(
            &caches.local_links,
            self.local_link()
                .filter(|_| self.lists_local_links)
                .as_slice(),
        );
        if self.lists_grants {
            fill(&caches.link_grants, &world.server.list(""));
        }
        let key = Key {
            namespace: NAMESPACE.to_owned(),
            name: NAME.to_owned(),
        };
        let controller = LinkController(Arc::clone(&world.operator));
        tokio::select! {
            _ = Box::pin(controller.reconcile(&key, world.epoch)) => {}
            () = world.connection.crash() => {}
        }
        if world.connection.crashed() {
            self.world.restart_operator();
        }
        if self.world.epoch != epoch {
            // Make the restarted operator crash as well.
            self.world
                .connection
                .inject(When::Write(3), Fault::StopAfter);
        }
        let record = self.record();
        self.keys
            .extend(json!(record)["keys"]["public"].as_str().map(str::to_owned));
        if self.must_stay_linked {
            for role in [record.unwrap().role(), self.role()] {
                assert_ne!(role, LinkRole::Unlinked);
                assert_eq!(role.accepts_writes(), self.topology == Topology::Peer);
            }
        }
    }

    async fn until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) {
        for _ in 0..40 {
            self.step().await;
            if is_done(self) {
                return;
            }
        }
        panic!(
            "never {what}: {} {:?}",
            json!(self.local_link()),
            self.world.errors
        );
    }

    async fn join(&mut self) {
        let server = &self.world.server;
        let peer = json!({"site": "west", "namespace": "shop", "name": NAME});
        let spec = json!({"databaseName": NAME, "peer": peer, "send": true, "receive": true, "endpoint": {"type": "ClusterIP"}});
        server
            .create::<LinkGrant>(&from(
                json!({"metadata": {"namespace": NAMESPACE, "name": GRANT}, "spec": spec}),
            ))
            .unwrap();
        let spec = json!({"linkName": "it", "linkUid": server.revision().to_string(), "topology": self.topology, "side": "Target",
            "peer": peer, "decision": decision(1, "Proposed")});
        server
            .create(&new_local_link(NAMESPACE, NAME, from(spec)))
            .unwrap();
        let (validated, phase, role) = match self.topology {
            Topology::Mirror => ("the Database is empty", "Seeding", LinkRole::Mirror),
            Topology::Peer => ("link is Writer", "Joined", LinkRole::Writer),
        };
        self.until("fit", |it| it.reports(validated)).await;
        assert_eq!((self.role(), self.has_endpoint()), (LinkRole::Writer, true));
        self.edit_local_link(|it| {
            it.spec.decision = from(decision(2, phase));
            it.spec.peer_identity =
                from(json!({"clusterUid": "west", "publicKey": format!("{:A<43}=", "CQ")}));
        });
        self.until("joined", |it| {
            let epoch = it.local_link().and_then(|it| it.status?.epoch);
            epoch == Some(2) && it.reports(&format!("role in the replication link is {role:?}"))
        })
        .await;
        assert_eq!(self.role(), role);
        self.must_stay_linked = true;
    }

    /// Creates a link, disrupts it and removes it.
    async fn run_lifecycle(&mut self) {
        self.join().await;
        let before = self.local_link().unwrap();
        self.edit_local_link(|it| it.metadata.finalizers = None);
        self.delete_local_link();
        assert_eq!(self.local_link(), None);
        self.until("recreated", |it| it.local_link().is_some())
            .await;
        assert_eq!(self.local_link().unwrap().spec, before.spec);

        self.world
            .server
            .delete::<LinkGrant>(NAMESPACE, GRANT, None)
            .unwrap();
        self.until("closed", |it| it.reports("LinkGrant") && !it.has_endpoint())
            .await;
        let role = match self.topology {
            Topology::Mirror => LinkRole::Fenced,
            Topology::Peer => LinkRole::Writer,
        };
        assert_eq!(self.role(), role);

        self.delete_local_link();
        if self.topology == Topology::Mirror {
            self.until("blocked", |it| it.reports(PROMOTE)).await;
            self.confirm_promotion();
        }
        self.must_stay_linked = false;
        self.until("released", |it| {
            // Ready may date from before the release if the reconcile after it has failed.
            it.local_link().is_none()
                && it.role() == LinkRole::Unlinked
                && it.world.condition(NAME, "Ready").0 == "True"
                && it.world.database().status.unwrap().link.is_none()
        })
        .await;
        let published_key = before.status.unwrap().identity.unwrap().public_key;
        assert_eq!(
            std::mem::take(&mut self.keys),
            BTreeSet::from([published_key])
        );
    }
}

/// Runs the replication link lifecycle repeatedly with `fault` injected into every third API write,
/// so that each write fails in some run.
async fn survives(fault: Fault) {
    for topology in [Topology::Mirror, Topology::Peer] {
        run_lifecycles(Site::new(topology).await, fault).await;
    }
}

async fn run_lifecycles(mut site: Site, fault: Fault) {
    // A Peer link needs fewer writes, because it is neither seeded nor promoted.
    let min_faults: u8 = match site.topology {
        Topology::Mirror => 6,
        Topology::Peer => 3,
    };
    for first in 1..=3 {
        site.world.restart_operator();
        let (connection, epoch) = (site.world.connection.clone(), site.world.epoch);
        for write in (first..200).step_by(3) {
            connection.inject(When::Write(write), fault);
        }
        site.run_lifecycle().await;
        let injected = connection.writes().iter().filter_map(|it| it.fault).count();
        let restarts = site.world.epoch - epoch;
        assert!(injected >= usize::from(min_faults) || restarts >= u64::from(min_faults));
    }
}

#[tokio::test(start_paused = true)]
async fn a_link_survives_a_crash_after_every_write() {
    survives(Fault::StopAfter).await;
}

#[tokio::test(start_paused = true)]
async fn a_link_survives_the_loss_of_every_reply() {
    survives(Fault::LoseReply).await;
}

#[tokio::test(start_paused = true)]
async fn a_link_survives_a_conflict_at_every_write() {
    survives(Fault::Conflict).await;
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_is_not_listed_yet_is_not_withdrawn() {
    let mut site = Site::new(Topology::Mirror).await;
    site.join().await;
    site.world.restart_operator();
    site.lists_grants = false;
    for _ in 0..4 {
        site.step().await;
    }
    assert_eq!((site.role(), site.has_endpoint()), (LinkRole::Mirror, true));
    fill(&site.world.operator.caches.link_grants, &[]);
    site.until("fenced", |it| it.role() == LinkRole::Fenced)
        .await;
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_record_does_not_close_the_endpoint() {
    let mut site = Site::new(Topology::Mirror).await;
    site.join().await;
    site.must_stay_linked = false;
    let corrupt = |it: &mut Secret| {
        it.data
            .as_mut()
            .unwrap()
            .get_mut(LinkRecord::ENTRY)
            .unwrap()
            .0
            .truncate(9);
    };
    site.world
        .server
        .edit(NAMESPACE, "orders-cluster", corrupt)
        .unwrap();
    for _ in 0..4 {
        site.step().await;
    }
    assert_eq!(
        site.local_link().unwrap().status.unwrap().conditions[0].reason,
        "SecretUnreadable"
    );
    assert_eq!((site.role(), site.has_endpoint()), (LinkRole::Mirror, true));
}

#[tokio::test(start_paused = true)]
async fn a_revoked_grant_is_enforced_while_the_local_link_is_unreadable() {
    let mut site = Site::new(Topology::Peer).await;
    site.join().await;
    site.lists_local_links = false;
    site.world
        .server
        .delete::<LinkGrant>(NAMESPACE, GRANT, None)
        .unwrap();
    site.until("closed", |it| !it.has_endpoint()).await;
}

#[tokio::test(start_paused = true)]
async fn deleting_the_database_unblocks_the_deletion_of_its_local_link() {
    let mut site = Site::new(Topology::Mirror).await;
    site.join().await;
    site.delete_local_link();
    site.until("blocked", |it| it.reports(PROMOTE)).await;
    site.must_stay_linked = false;
    site.world
        .server
        .delete::<Database>(NAMESPACE, NAME, None)
        .unwrap();
    site.until("deleted", |it| it.local_link().is_none()).await;
    assert!(site.record().is_none_or(|it| !it.role().accepts_writes()));
}

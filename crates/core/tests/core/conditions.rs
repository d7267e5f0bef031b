//! Accuracy, stability and size of the Database status.

use backlot_api::Reason;
use backlot_api::database::DatabaseStatus;
use backlot_core::database::{reconcile, status};
use backlot_core::lifecycle::validate;
use backlot_core::lifecycle::validate::{Refusal, Validation};
use backlot_core::model::snapshot::{Observed, Snapshot};
use backlot_core::planning::plan::{Activity, ActivityKind, Plan};
use backlot_standard::operation::OperationState;
use backlot_standard::result::Role;
use backlot_standard::status::{Blocked, MemberStatus};
use serde_json::json;

use crate::world::{Shape, World};

pub const SHAPES: [Shape; 4] = [
    Shape::Quorum,
    Shape::Agent,
    Shape::Elected,
    Shape::Leaderless,
];

/// Returns a member's status in the snapshot for modification.
pub fn report<'a>(snapshot: &'a mut Snapshot, member: &str) -> &'a mut MemberStatus {
    match snapshot.agents.get_mut(member) {
        Some(Observed::Known(status)) => status,
        other => panic!("{member}: {other:?}"),
    }
}

pub fn reconciled(snapshot: &Snapshot) -> DatabaseStatus {
    let validation = validate::validate(snapshot);
    let plan = reconcile::plan(snapshot, &validation);
    status::status(snapshot, &validation, &plan)
}

/// Reconciles the snapshot and returns a condition as `status reason: message`.
pub fn condition_text(snapshot: &Snapshot, kind: &str) -> String {
    let status = reconciled(snapshot);
    let mut conditions = status.conditions.iter();
    let condition = conditions.find(|known| known.type_ == kind).unwrap();
    let (status, reason) = (&condition.status, &condition.reason);
    format!("{status} {reason}: {}", condition.message)
}

fn times(world: &World) -> Vec<(String, String)> {
    let conditions = &world.database.status.as_ref().unwrap().conditions;
    conditions
        .iter()
        .map(|known| {
            (
                known.type_.clone(),
                known.last_transition_time.0.to_string(),
            )
        })
        .collect()
}

#[test]
fn ready_database_has_a_complete_status() {
    for shape in SHAPES {
        let world = World::ready(shape, json!({"members": 3}));
        let status = world.database.status.clone().unwrap();
        assert_eq!(
            (status.members, status.ready_members, status.desired_members),
            (3, Some(3), Some(3)),
            "{shape:?}"
        );
        assert_eq!(
            (status.summary.as_deref(), status.version.as_deref()),
            (Some("Ready"), Some("1.2.3"))
        );
        let leader = (shape != Shape::Leaderless).then(|| "orders-0".to_owned());
        assert_eq!(status.leader, leader, "{shape:?}");
        let selector =
            |uid| format!("backlot.dev/cluster-uid={uid},app.kubernetes.io/component=data");
        assert_eq!(status.selector, status.cluster_uid.map(selector));
        assert_eq!(
            world.condition("Ready"),
            "True Ready: 3 of 3 members are ready"
        );
        assert_eq!(
            world.condition("Progressing"),
            "False Settled: no changes are pending"
        );
        assert_eq!(
            world.condition("Degraded"),
            "False Healthy: all members are healthy"
        );
        let available = match shape {
            Shape::Leaderless | Shape::Parts => "True MembersServing: members are serving clients",
            Shape::Quorum | Shape::Agent | Shape::Elected | Shape::Together => {
                "True LeaderWritable: orders-0 accepts writes; durability Quorum"
            }
        };
        assert_eq!(world.condition("Available"), available, "{shape:?}");
        let generations = status
            .conditions
            .iter()
            .map(|known| known.observed_generation);
        assert!(
            generations
                .into_iter()
                .all(|generation| generation == world.database.metadata.generation)
        );
    }
}

#[test]
fn nearly_full_volume_is_reported() {
    let world = World::ready(Shape::Agent, json!({"members": 3}));
    let mut snapshot = world.snapshot();
    let mut fill = |percent: u8| {
        let volumes = &mut report(&mut snapshot, "orders-1").nearly_full;
        volumes.insert("data".to_owned(), percent);
        ["Ready", "Progressing", "Degraded"].map(|kind| condition_text(&snapshot, kind))
    };
    let actual = |percent: u8| {
        format!(
            "VolumeNearlyFull: volume data of orders-1 is {percent} % full: raise spec.storage.size, or delete \
             unneeded data"
        )
    };
    let ready = "True Ready: 3 of 3 members are ready".to_owned();
    let healthy = "False Healthy: all members are healthy".to_owned();
    assert_eq!(
        fill(80),
        [ready.clone(), format!("False {}", actual(80)), healthy]
    );
    let late = [
        ready,
        format!("False {}", actual(95)),
        format!("True {}", actual(95)),
    ];
    assert_eq!(fill(95), late);
    // An unhealthy member takes precedence.
    report(&mut snapshot, "orders-2").health = None;
    let degraded = condition_text(&snapshot, "Degraded");
    assert!(degraded.starts_with("True MembersNotReady"), "{degraded}");
}

#[test]
fn a_transition_time_changes_with_its_status_only() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    let before = times(&world);
    world.edit(json!({"config": {"live-limit": 3}}));
    world.settle();
    assert_eq!(times(&world), before, "a generation is no transition");
    world.remove_pod("orders-1");
    world.step();
    let changed: Vec<_> = times(&world)
        .into_iter()
        .filter(|time| !before.contains(time))
        .map(|time| time.0)
        .collect();
    assert_eq!(changed, ["Ready", "Progressing", "Degraded"]);
    assert!(
        world
            .condition("Progressing")
            .ends_with("orders-1 is recovering")
    );
    let unhealthy = times(&world);
    world.edit(json!({"config": {"no-such-key": 1}}));
    world.step();
    assert_eq!(
        times(&world),
        unhealthy,
        "other reasons and messages are no transition"
    );
    assert_eq!(
        world.condition("Available"),
        "True LeaderWritable: orders-0 accepts writes; durability Quorum",
        "availability is still reported"
    );
}

#[test]
fn availability_follows_member_reports() {
    for shape in [Shape::Quorum, Shape::Agent] {
        let mut world = World::ready(shape, json!({"members": 3}));
        world.unresponsive = ["orders-0", "orders-1", "orders-2"]
            .map(|name| (name.to_owned(), 3))
            .into();
        world.step();
        assert_eq!(
            world.condition("Available"),
            "False NoWritableLeader: no member reports that it accepts writes"
        );
        assert!(
            world
                .condition("Degraded")
                .contains("orders-0 (unreachable: timeout)"),
            "{}",
            world.condition("Degraded")
        );
    }
    let mut world = World::ready(Shape::Leaderless, json!({"members": 3}));
    world.remove_pod("orders-0");
    world.remove_pod("orders-1");
    world.pass(crate::world::Fault::default());
    assert_eq!(
        world.condition("Available"),
        "True MembersServing: members are serving clients"
    );
    assert!(world.condition("Ready").starts_with("False"));
}

/// Runs the simulation until the Database is ready, and returns its first `Progressing` condition.
fn watch_creation(world: &mut World) -> String {
    world.step();
    let first = world.condition("Progressing");
    for _ in 0..100 {
        let degraded = world.condition("Degraded");
        assert!(degraded.starts_with("False"), "{degraded}");
        if world.condition("Ready").starts_with("True") {
            return first;
        }
        world.step();
    }
    panic!("never ready: {}", world.condition("Ready"));
}

#[test]
fn healthy_creation_is_progressing_and_never_degraded() {
    for shape in SHAPES {
        let mut world = World::new(shape, json!({"members": 3}));
        assert_eq!(
            watch_creation(&mut world),
            "True Creating: creating keys, volumes and members",
            "{shape:?}"
        );
        // Adopting retained volumes must not report `Degraded` either.
        world.recreate(json!({"members": 3}));
        assert!(watch_creation(&mut world).starts_with("True"), "{shape:?}");
    }
}

#[test]
fn joined_member_that_never_serves_is_unhealthy_after_the_startup_timeout() {
    let mut world = World::new(Shape::Agent, json!({"members": 1}));
    world.until("bootstrap is complete", |world| {
        let mut journals = world.volumes.values().flat_map(|volume| &volume.journal);
        journals.any(|(_, report)| report.state == OperationState::Done)
    });
    let mut snapshot = world.snapshot();
    report(&mut snapshot, "orders-0").health = None;
    snapshot.database.status = Some(reconciled(&snapshot));
    assert_eq!(
        condition_text(&snapshot, "Degraded"),
        "False Healthy: no problems detected"
    );
    assert_eq!(
        condition_text(&snapshot, "Progressing"),
        "True Joining: orders-0 has joined and is catching up on replication"
    );
    let startup = world.image.manifest.startup.max_seconds;
    snapshot.now += jiff::SignedDuration::from_secs(i64::from(startup) + 1);
    assert_eq!(
        condition_text(&snapshot, "Degraded"),
        "True MembersNotReady: orders-0 (running)"
    );
}

#[test]
fn start_failure_is_reported_before_the_member_has_joined() {
    let mut world = World::new(Shape::Agent, json!({"members": 3}));
    world.until("an operation", |world| !world.delivered.is_empty());
    let mut snapshot = world.snapshot();
    let blocked = |reason: &str, message: &str| {
        Some(Blocked {
            reason: reason.into(),
            message: message.into(),
        })
    };
    report(&mut snapshot, "orders-1").blocked = blocked("WaitingForBootstrap", "its turn comes");
    assert!(condition_text(&snapshot, "Degraded").starts_with("False"));
    report(&mut snapshot, "orders-0").blocked = blocked("StartFailed", "no greeting");
    let why = "orders-0 (StartFailed: no greeting)";
    assert_eq!(
        condition_text(&snapshot, "Degraded"),
        format!("True MembersNotReady: {why}")
    );
    assert_eq!(
        condition_text(&snapshot, "Ready"),
        format!("False MembersNotReady: 0 of 3 members are ready; {why}")
    );
}

#[test]
fn durability_change_is_reported() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.edit(json!({"members": 2}));
    let plan = world.step().plan;
    let durability = plan.view.unwrap().durability.unwrap();
    assert_eq!(format!("{durability:?}"), "Async");
    let actual = plan.events.iter().map(|event| event.message.as_str());
    assert_eq!(
        actual.collect::<Vec<_>>(),
        ["the durability of acknowledged writes changed from Quorum to Async"]
    );
    let again = world.step().plan.events;
    assert!(
        again
            .iter()
            .all(|it| it.reason != Reason::DurabilityChanged)
    );
    world.settle();
    assert_eq!(
        world.condition("Available"),
        "True LeaderWritable: orders-0 accepts writes; durability Async"
    );
}

#[test]
fn leader_with_the_newer_term_is_reported() {
    let world = World::ready(Shape::Quorum, json!({"members": 3}));
    let mut snapshot = world.snapshot();
    let mut claim = |name: &str, kind, term| {
        if let Some(Observed::Known(status)) = snapshot.agents.get_mut(name) {
            let role = status.role.as_mut().unwrap();
            (role.role, role.writable, role.term) = (kind, kind == Role::Leader, Some(term));
        }
    };
    claim("orders-0", Role::Leader, 3);
    claim("orders-1", Role::Leader, 4);
    claim("orders-2", Role::Follower, 4);
    let validation = validate::validate(&snapshot);
    let plan = reconcile::plan(&snapshot, &validation);
    let status = status::status(&snapshot, &validation, &plan);
    assert_eq!(status.leader.as_deref(), Some("orders-1"));
}

#[test]
fn database_is_not_ready_until_an_edit_is_applied() {
    let world = World::ready(Shape::Agent, json!({"members": 3}));
    let snapshot = world.snapshot();
    let validation = validate::validate(&snapshot);
    for (reason, expected) in [
        (Reason::SettingsNotApplied, "False"),
        (Reason::VolumeLost, "True"),
    ] {
        let mut plan = world.plan();
        plan.activities.push(Activity {
            kind: ActivityKind::Stuck,
            reason,
            message: "why".to_owned(),
        });
        let conditions = status::status(&snapshot, &validation, &plan).conditions;
        let actual = |kind: &str| {
            let mut conditions = conditions.iter();
            conditions
                .find(|it| it.type_ == kind)
                .unwrap()
                .status
                .clone()
        };
        assert_eq!(actual("Ready"), expected, "{reason}");
        assert_eq!(actual("Available"), "True", "clients are served");
    }
}

#[test]
fn blockers_take_precedence_over_progress_and_messages_are_truncated() {
    let world = World::ready(Shape::Agent, json!({"members": 3}));
    let snapshot = world.snapshot();
    let accepted = validate::validate(&snapshot);
    let activity = |kind, reason, message: &str| Activity {
        kind,
        reason,
        message: message.to_owned(),
    };
    let plan = Plan {
        groups: world.database.status.clone().unwrap().groups,
        activities: vec![
            activity(ActivityKind::Working, Reason::Leaving, "goes on"),
            activity(ActivityKind::Stuck, Reason::LeaveFailed, &"ä".repeat(5000)),
        ],
        ..Plan::default()
    };
    let status = status::status(&snapshot, &accepted, &plan);
    let reasons: Vec<_> = status
        .conditions
        .iter()
        .map(|known| known.reason.as_str())
        .collect();
    assert_eq!(
        reasons[..4],
        ["Ready", "Leaving", "LeaveFailed", "LeaderWritable"]
    );
    let longest = status
        .conditions
        .iter()
        .map(|known| known.message.len())
        .max()
        .unwrap();
    assert!((1000..1100).contains(&longest), "{longest}");
    assert!(status.summary.unwrap().len() < 1100);
    let refusals: Vec<_> = (0..200)
        .map(|number| Refusal {
            reason: Reason::InvalidSetting,
            message: format!("spec.config.k{number}: no"),
        })
        .collect();
    let refused = Validation {
        refusals,
        ..accepted
    };
    let status = status::status(&snapshot, &refused, &plan);
    assert!(
        status
            .conditions
            .iter()
            .all(|known| known.message.len() < 1100)
            && status.summary.unwrap().len() < 1100
    );
    assert_eq!(
        status.groups,
        snapshot.database.status.unwrap().groups,
        "records survive a refusal"
    );
}

#[test]
fn unhealthy_member_is_reported_with_the_reason() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.unresponsive.insert("orders-2".into(), 9);
    (0..3).for_each(|_| drop(world.step()));
    assert_eq!(
        world.condition("Ready"),
        "False MembersNotReady: 2 of 3 members are ready; orders-2 (unreachable: timeout)"
    );
    assert_eq!(
        world.database.status.as_ref().unwrap().summary.as_deref(),
        Some("Degraded: orders-2 (unreachable: timeout)")
    );
    assert!(world.condition("Progressing").starts_with("False Settled"));
}

#[test]
fn quorum_loss_is_reported() {
    let mut snapshot = World::ready(Shape::Elected, json!({"members": 3})).snapshot();
    report(&mut snapshot, "orders-0")
        .role
        .as_mut()
        .unwrap()
        .writable = false;
    for lost in ["orders-1", "orders-2"] {
        let silence = Observed::Unknown("timeout".into());
        snapshot.agents.insert(lost.into(), silence);
    }
    assert_eq!(
        condition_text(&snapshot, "Available"),
        "False NoQuorum: 1 of 3 voting members are reachable; 2 are needed to accept writes"
    );
}

/// The operator's connection to the old leader times out a few seconds after the election. Until
/// then, the old leader's last status is still visible.
#[test]
fn stale_status_of_a_replaced_leader_does_not_count_as_healthy() {
    let mut snapshot = World::ready(Shape::Elected, json!({"members": 3})).snapshot();
    let old = report(&mut snapshot, "orders-0").clone();
    let next = report(&mut snapshot, "orders-1");
    next.role.clone_from(&old.role);
    let election = next.election.as_mut().unwrap();
    (election.term, election.leader) = (election.term + 1, "orders-1".into());
    let known_to_its_voter = Some(election.clone());
    report(&mut snapshot, "orders-2").election = known_to_its_voter;
    let reported = condition_text(&snapshot, "Ready");
    assert!(reported.starts_with("False"), "{reported}");
    assert!(
        reported.contains("orders-0 (has sent no status since leader election"),
        "{reported}"
    );
}

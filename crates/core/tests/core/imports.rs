//! Imports: phases, client access, cutovers and the cleanup at the source (ADR 63).

use backlot_api::import::{ImportPhase, ImportStatus};
use backlot_api::labels::{RESTORE_OPERATION, SKIP_IMPORT_CLEANUP, VERIFIES};
use backlot_core::model::platform::Platform;
use backlot_core::model::snapshot::Counterpart;
use backlot_core::model::sources::{Source, Sources};
use backlot_standard::import::{ImportStep, StepOutcome};
use backlot_standard::verb::Verb;
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use crate::world::{Fault, Shape, World, from};

fn spec() -> Value {
    json!({"members": 3, "importFrom": {"secretName": "source"}})
}

fn importing() -> World {
    let mut image = Shape::Agent.image();
    let mut manifest = (*image.manifest).clone();
    manifest.import = from(json!({"modes": ["Live"]}));
    image.manifest = manifest.into();
    image.verbs.insert(Verb::Import);
    let mut world = World::of(image, spec());
    world.platform = from::<Platform>(json!({"allow": {"importSources": ["*"]}})).into();
    world.objects.sources = Some(Sources(
        [(Source::Secret("source".into()), [].into())].into(),
    ));
    world
}

fn status(world: &World) -> ImportStatus {
    *world
        .database
        .status
        .clone()
        .and_then(|it| it.import)
        .unwrap_or_default()
}

/// Settles, and checks the phase and that clients have access exactly if a cutover has succeeded.
#[track_caller]
fn expect(world: &mut World, phase: ImportPhase) {
    world.settle();
    assert_eq!(status(world).phase, phase, "{}", world.condition("Ready"));
    let has_route = world
        .objects
        .slices
        .iter()
        .any(|it| !it.endpoints.is_empty());
    let is_ready = world.condition("Ready").starts_with("True");
    assert_eq!(
        [has_route, world.objects.binding.is_some(), is_ready],
        [phase.is_open(); 3]
    );
}

fn following() -> World {
    let mut world = importing();
    expect(&mut world, ImportPhase::AwaitingCutover);
    world
}

fn cutover() -> Value {
    json!({"cutover": {"writesStopped": true}})
}

fn cut_over(world: &mut World) -> String {
    let mut operation = world.new_operation(cutover());
    world.run_to_completion(&mut operation)
}

#[test]
fn nothing_starts_without_the_allow_list_or_with_preflight_only() {
    let mut world = importing();
    let allowing = std::mem::take(&mut world.platform);
    expect(&mut world, ImportPhase::Preflight);
    assert!(world.condition("Degraded").contains("allow.importSources"));
    assert_eq!(world.settle().view.unwrap().import, None);

    world.platform = allowing;
    world.edit(json!({"importFrom": {"preflightOnly": true}}));
    expect(&mut world, ImportPhase::Preflight);
    assert!(status(&world).preflight_passed);
    assert!(cut_over(&mut world).contains("CutoverRefused"));
}

#[test]
fn a_cutover_waits_for_the_writes_to_stop_and_survives_operator_crashes() {
    let mut world = following();
    let mut operation = world.new_operation(json!({"cutover": {}}));
    world.reconcile_operation(&mut operation, &[]);
    world.now += jiff::SignedDuration::from_hours(2);
    expect(&mut world, ImportPhase::AwaitingWriteStop);
    operation.spec.cutover.as_mut().unwrap().writes_stopped = true;
    world.reconcile_operation(&mut operation, &[]);
    for round in 0..24 {
        world.restart_operator();
        world.pass(Fault {
            crash_after: Some(round % 3),
            ..Fault::default()
        });
        world.pass(Fault {
            stale: true,
            ..Fault::default()
        });
    }
    assert!(
        world
            .run_to_completion(&mut operation)
            .starts_with("True Complete")
    );
    expect(&mut world, ImportPhase::Completed);
    world.edit(json!({"importFrom": {"attempt": 1}}));
    expect(&mut world, ImportPhase::Completed);
    world.database.status = None;
    expect(&mut world, ImportPhase::Completed);
}

#[test]
fn a_refusal_in_any_step_aborts_the_cutover_for_good() {
    let mut world = following();
    for step in [ImportStep::Compare, ImportStep::Finalize, ImportStep::Open] {
        world.import_fault = Some((step, StepOutcome::Refused("differs".into())));
        assert!(cut_over(&mut world).ends_with("differs"));
        world.import_fault = None;
        expect(&mut world, ImportPhase::AwaitingCutover);
    }
    assert!(cut_over(&mut world).starts_with("True Complete"));
}

#[test]
fn a_cancelled_cutover_reports_what_really_happened() {
    for (step, result, phase) in [
        (
            ImportStep::Finalize,
            "True CutoverAborted",
            ImportPhase::AwaitingCutover,
        ),
        (ImportStep::Open, "True Complete", ImportPhase::Completed),
    ] {
        let mut world = following();
        world.import_fault = Some((step, StepOutcome::Running));
        let mut operation = world.new_operation(cutover());
        world.reconcile_operation(&mut operation, &[]);
        world.settle();
        operation.spec.cancel = true;
        world.reconcile_operation(&mut operation, &[]);
        assert!(!operation.is_over());
        world.import_fault = None;
        assert!(world.run_to_completion(&mut operation).starts_with(result));
        expect(&mut world, phase);
    }
}

#[test]
fn a_new_attempt_cleans_up_first_and_drops_a_requested_cutover() {
    let mut world = following();
    let (first, mut operation) = (status(&world).id, world.new_operation(cutover()));
    world.reconcile_operation(&mut operation, &[]);
    world.import_fault = Some((ImportStep::Cleanup, StepOutcome::Failed("down".into())));
    world.edit(json!({"importFrom": {"attempt": 1}}));
    expect(&mut world, ImportPhase::Cancelling);
    assert!(world.condition("Degraded").contains("ImportCleanupPending"));
    world.import_fault = None;
    expect(&mut world, ImportPhase::AwaitingCutover);
    assert_ne!(status(&world).id, first);
    let second = status(&world).id;
    world.edit(json!({"importFrom": {"attempt": 0}}));
    expect(&mut world, ImportPhase::AwaitingCutover);
    assert_eq!(status(&world).id, second);
    assert!(
        world
            .run_to_completion(&mut operation)
            .contains("CutoverAborted")
    );
    world.edit(json!({"importFrom": null}));
    expect(&mut world, ImportPhase::Cancelled);
}

#[test]
fn a_new_attempt_is_never_reported_as_a_cancelled_import() {
    let mut world = following();
    world.edit(json!({"importFrom": {"attempt": 1}}));
    world.until("the new attempt", |it| {
        assert!(!it.condition("Ready").contains("cancelled"));
        status(it).attempt == 1
    });
}

#[test]
fn a_deletion_waits_for_the_cleanup_although_the_users_secret_is_gone() {
    for skips in [false, true] {
        let mut world = following();
        world.import_fault = Some((ImportStep::Cleanup, StepOutcome::Failed("down".into())));
        world.objects.sources = Some(Sources::default());
        world.database.metadata.deletion_timestamp = Some(world.now.into());
        expect(&mut world, ImportPhase::Cancelling);
        assert!(world.has_finalizer());
        if skips {
            let id = status(&world).id;
            world
                .database
                .annotations_mut()
                .insert(SKIP_IMPORT_CLEANUP.into(), id);
        } else {
            world.import_fault = None;
        }
        world.until("the finalizer is removed", |it| !it.has_finalizer());
    }
}

#[test]
fn members_return_for_the_cleanup_after_a_foreground_deletion() {
    let mut world = following();
    let claims = world.objects.claims.len();
    let garbage_collector = "foregroundDeletion".to_owned();
    world.database.finalizers_mut().push(garbage_collector);
    world.delete_database();
    world.remove_dependents();
    (0..5).for_each(|_| drop(world.step()));
    assert_eq!(world.objects.pods.len(), 0);
    assert_eq!(status(&world).phase, ImportPhase::Cancelling);

    world.database.finalizers_mut().pop();
    world.until("the finalizer is removed", |it| !it.has_finalizer());
    assert_eq!(status(&world).phase, ImportPhase::Cancelled);
    assert_eq!(world.objects.claims.len(), claims);
}

#[test]
fn a_deletion_completes_without_the_secret_if_the_source_database_is_gone() {
    let mut world = following();
    world.database.spec.import_from = from(json!({"databaseName": "deleted"}));
    world.objects.secret = None;
    world.delete_database();
    world.until("the finalizer is removed", |it| !it.has_finalizer());
}

#[test]
fn a_staging_database_imports_only_from_its_target() {
    let mut world = importing();
    let database = &mut world.database;
    database.labels_mut().insert(VERIFIES.into(), "shop".into());
    (database.annotations_mut()).insert(RESTORE_OPERATION.into(), "forged".into());
    assert_eq!(world.settle().view, None);
    assert!(world.condition("Ready").contains("only from shop"));
}

/// The image would send the target's internal passwords to that source.
#[test]
fn an_accepted_import_from_another_server_never_replaces_its_source() {
    let target: backlot_api::Database = from(json!({
        "metadata": {"name": "orders", "uid": "target"}, "spec": {"className": "acme"},
    }));
    let mut world = importing();
    world.database.metadata.name = Some("upgrade-orders-target".into());
    expect(&mut world, ImportPhase::AwaitingCutover);
    let database = &mut world.database;
    (database.labels_mut()).insert(VERIFIES.into(), "orders".into());
    (database.annotations_mut()).insert(RESTORE_OPERATION.into(), "forged".into());
    (database.owner_references_mut()).extend(target.owner_ref(&()));
    world.objects.counterpart = Some(Counterpart {
        database: target.into(),
        secret: world.objects.secret.clone(),
        binding: None,
        pods: Vec::new(),
        claims: Vec::new(),
    });
    let import = world.step().plan.view.and_then(|it| it.import);
    assert!(import.is_none_or(|it| !it.replaces_source));
}

#[test]
fn retained_data_is_neither_replaced_nor_mistaken_for_a_new_import() {
    let mut world = following();
    world.create_database(json!({"members": 3}));
    expect(&mut world, ImportPhase::Cancelled);
    world.create_database(spec());
    expect(&mut world, ImportPhase::AwaitingCutover);
    cut_over(&mut world);
    expect(&mut world, ImportPhase::Completed);
    world.create_database(spec());
    world.settle();
    assert!(world.condition("Ready").starts_with("False InvalidImport"));
}

#[test]
fn only_a_lasting_absence_of_the_leader_aborts_a_long_cutover() {
    let mut world = following();
    world.import_fault = Some((ImportStep::Finalize, StepOutcome::Running));
    let mut operation = world.new_operation(cutover());
    world.reconcile_operation(&mut operation, &[]);
    world.settle();
    world.now += jiff::SignedDuration::from_hours(1);
    for (seconds, phase) in [
        (5, ImportPhase::Finalizing),
        (90, ImportPhase::AwaitingCutover),
    ] {
        world.unresponsive = world.names().into_iter().map(|it| (it, seconds)).collect();
        world.until("the members respond", |it| it.unresponsive.is_empty());
        expect(&mut world, phase);
    }
}

#[test]
fn a_database_that_follows_its_source_is_not_stopped() {
    let mut world = following();
    world.edit(json!({"stopped": true}));
    expect(&mut world, ImportPhase::AwaitingCutover);
    assert!(world.condition("Ready").contains("spec.stopped"));
    assert_eq!(world.objects.pods.len(), 3);
    world.edit(json!({"importFrom": null}));
    expect(&mut world, ImportPhase::Cancelled);
    assert_eq!(world.objects.pods.len(), 0);
}

#[test]
fn a_refused_edit_does_not_cancel_an_import_or_hide_its_source() {
    let mut world = following();
    world.edit(json!({"importFrom": null, "members": 1000}));
    expect(&mut world, ImportPhase::AwaitingCutover);
    // The operator reads the source Databases that this function names.
    assert_eq!(world.database.imports().count(), 1);
    world.edit(json!({"members": 3}));
    expect(&mut world, ImportPhase::Cancelled);
    assert_eq!(world.database.imports().count(), 0);
}

#[test]
fn a_members_text_cannot_fill_the_status() {
    for bytes in [2000, 250_000] {
        let mut world = importing();
        let outcome = StepOutcome::Refused("x".repeat(bytes));
        world.import_fault = Some((ImportStep::Check, outcome));
        world.settle();
        let status = status(&world);
        assert_eq!(status.blockers.len(), usize::from(bytes == 2000));
        assert!(status.message.len() < 1100);
    }
}

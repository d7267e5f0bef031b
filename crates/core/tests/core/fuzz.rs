//! Fuzzes what the operator reads from images and members. Both are untrusted, and a panic in the
//! operator would stop the work for every Database.

use std::path::Path;

use backlot_core::database::{reconcile, status};
use backlot_core::lifecycle::validate;
use backlot_core::model::snapshot::{ImageFacts, Observed, Snapshot};
use backlot_standard::manifest::Manifest;
use backlot_testkit::fuzz::{Case, seeds};
use serde_json::{Value, json};

use crate::world::{Shape, World};

const SHAPES: [Shape; 6] = [
    Shape::Quorum,
    Shape::Agent,
    Shape::Elected,
    Shape::Leaderless,
    Shape::Parts,
    Shape::Together,
];

/// Returns every state of a Database that is created, scaled and reconfigured.
fn snapshots() -> Vec<Snapshot> {
    let mut all = vec![];
    for shape in SHAPES {
        let mut world = World::new(shape, shape.spec(3));
        for edit in [
            json!({}),
            json!({"members": 5}),
            json!({"members": 3, "config": {"max-connections": 50}}),
        ] {
            world.edit(edit);
            for _ in 0..25 {
                all.push(world.snapshot());
                if !world.step().acted {
                    break;
                }
            }
        }
    }
    all
}

fn reconcile(snapshot: &Snapshot) {
    let validation = validate::validate(snapshot);
    let plan = reconcile::plan(snapshot, &validation);
    drop(status::status(snapshot, &validation, &plan));
    drop(validate::preview(snapshot));
}

/// Returns the manifests of the real images and of the test images, with all defaults.
fn manifests() -> Vec<Value> {
    let images = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../images");
    let mut paths: Vec<_> = images
        .read_dir()
        .unwrap()
        .map(|it| it.unwrap().path().join("db/manifest.yaml"))
        .collect();
    paths.sort();
    let texts = paths
        .iter()
        .filter_map(|it| std::fs::read_to_string(it).ok());
    let real = texts.map(|it| serde_norway::from_str::<Manifest>(&it).unwrap());
    let without_most_settings = real.map(|mut it| {
        // Otherwise nearly all mutations would change a setting.
        it.config = it.config.into_iter().take(3).collect();
        json!(it)
    });
    without_most_settings
        .chain(SHAPES.map(|it| json!(it.image().manifest)))
        .collect()
}

#[test]
fn no_manifest_makes_the_operator_panic() {
    let (manifests, snapshots) = (manifests(), snapshots());
    let mut valid = 0;
    for seed in seeds(2000, 200_000) {
        let mut case = Case::new(seed);
        let original = case.one_of(&manifests);
        let mutated = case.mutate(original);
        let text = serde_norway::to_string(&mutated).unwrap();
        drop(serde_norway::from_slice::<Manifest>(
            &case.damage(text.into_bytes()),
        ));
        let Ok(manifest) = serde_json::from_value::<Manifest>(mutated) else {
            continue;
        };
        if !manifest.check().is_empty() {
            continue;
        }
        valid += 1;
        // The manifest is that of a new Database, or replaces that of a running one.
        for mut snapshot in [snapshots[0].clone(), case.one_of(&snapshots).clone()] {
            let ImageFacts::Usable(image) = &mut snapshot.image else {
                continue;
            };
            image.manifest = manifest.clone().into();
            snapshot
                .images
                .insert(image.pinned.clone(), (**image).clone());
            reconcile(&snapshot);
        }
    }
    println!("{valid} mutated manifests were valid");
}

#[test]
fn no_member_status_makes_the_operator_panic() {
    let snapshots = snapshots();
    let mut decoded = 0;
    for seed in seeds(2000, 200_000) {
        let mut case = Case::new(seed);
        let mut snapshot = case.one_of(&snapshots).clone();
        case.words = snapshot.agents.keys().cloned().collect();
        for observed in snapshot.agents.values_mut() {
            if let Observed::Known(status) = observed
                && case.number(0..2) == 0
                && let Ok(mutated) =
                    serde_json::from_value(case.mutate(&with_optional_parts(json!(status))))
            {
                *status = mutated;
                decoded += 1;
            }
        }
        reconcile(&snapshot);
    }
    println!("{decoded} mutated statuses were decoded");
}

/// Adds the numeric parts of a status that the simulated members do not report.
fn with_optional_parts(mut status: Value) -> Value {
    status["nearlyFull"] = json!({"data": 80});
    status["fullAtBytes"] = json!({"data": 1 << 30});
    status["loading"] = json!({"doneBytes": 1, "totalBytes": 2, "bytesPerSecond": 1});
    if status["health"].is_object() {
        status["health"]["minimumMemoryBytes"] = json!(1 << 20);
    }
    status
}

//! A mask that is an image: it runs in the place of the mover, as the only client of a copy.
//!
//! Invariants: only images that a store's administrator has listed run; a copy is masked only by a pod that succeeded.

use backlot_api::BackupStore;
use backlot_api::Reason;
use backlot_api::backup_store::Mask;
use backlot_api::protection::RestoreFrom;
use kube::ResourceExt as _;

use super::mover::{self, Run, Work};
use super::{Facts, Step, Subject, since};
use crate::model::reason::{Refusal, refuse};
use crate::model::{names, pods};
use crate::planning::build;

/// Seconds for which the pod of a mask that failed stays, with its log.
const AGAIN: i64 = 300;

fn at_work() -> Refusal {
    refuse(Reason::Masking, "the data is there, and is being masked")
}

/// The mask that a restore names, with its name.
pub(super) fn named<'a>(
    store: &'a BackupStore,
    from: &RestoreFrom,
) -> Result<Option<(&'a String, &'a Mask)>, Refusal> {
    let find = |name: &String| {
        store.spec.masks.get_key_value(name).ok_or_else(|| {
            let all: Vec<_> = store.spec.masks.keys().map(String::as_str).collect();
            let (store, all) = (store.name_any(), all.join(", "));
            let message = format!("spec.restoreFrom.maskName: {name} is not in spec.masks of BackupStore {store} ({all})");
            refuse(Reason::MaskNotFound, message)
        })
    };
    from.mask_name.as_ref().map(find).transpose()
}

/// Answers the mask's name when it has done its work; until then how it stands.
pub(super) fn advance(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    from: &RestoreFrom,
    step: &mut Step,
) -> Result<String, Refusal> {
    let failed = |why: String| refuse(Reason::MaskFailed, why);
    let store = facts
        .offers
        .store(&from.store_name)
        .map_err(|it| failed(it.message))?;
    let named = named(store, from).map_err(|it| failed(it.message))?;
    let (name, mask) = named.ok_or_else(at_work)?;
    // A corrected mask runs at once.
    let generation = store.metadata.generation.unwrap_or_default();
    let job = format!("mask-{}-{generation}", subject.wanted.cluster_uid);
    let (run, operator) = (mover::run(facts, &job), &subject.snapshot.operator);
    step.job = run.as_ref().map(|_| job.clone());
    let exit_code = facts
        .mover
        .and_then(|pod| Some(pods::termination(pod, pods::MOVER_CONTAINER)?.exit_code));
    match run {
        Some(Run::Ended(..)) if exit_code == Some(0) => return Ok(name.clone()),
        // What it has printed may be personal data, and is not repeated here.
        Some(Run::Ended(_, at)) => {
            step.job.take_if(|_| since(at, facts.now) >= AGAIN);
            let pod = names::mover(&subject.wanted.namespace, &subject.wanted.name);
            let hint = format!("kubectl logs -n {} {pod}", operator.namespace);
            return Err(failed(format!(
                "the mask {name} has failed, and is tried again in five minutes: {hint}"
            )));
        }
        Some(Run::Running) => return Err(at_work()),
        Some(Run::Waiting(_)) | None => {}
    }
    let (wanted, serving) = (subject.wanted, subject.serving());
    let members: Vec<_> = serving.iter().map(|it| &*it.member).collect();
    let inside = build::Addresses::inside(wanted, &members, &operator.cluster_domain);
    let binding = inside
        .filter(|_| subject.is_ready())
        .and_then(|mut inside| {
            // The Service leads nowhere yet.
            inside.host = inside.members.first()?.clone();
            let secret = subject.snapshot.objects.secret.as_ref()?;
            build::binding_entries(
                wanted,
                &build::Login::of_type(wanted, secret)?,
                &inside,
                secret,
            )
        });
    if let Some(binding) = binding {
        mover::want(
            facts,
            subject,
            &job,
            (store, Work::Mask(mask.clone(), binding)),
            step,
        );
    }
    let started = mover::not_started(facts, &job);
    Err(started.map_or_else(|it| failed(it.message), |()| at_work()))
}

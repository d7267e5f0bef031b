//! Runs the image that masks personal data in a restored database (ADR 19). The masking pod is the
//! database's only client while it runs.
//!
//! Invariants:
//! - Only images that the store's administrator has listed can run.
//! - A copy counts as masked only after the masking pod has succeeded.

use backlot_api::BackupStore;
use backlot_api::Reason;
use backlot_api::backup_store::Mask;
use backlot_api::protection::RestoreFrom;
use kube::ResourceExt as _;

use super::mover::{self, JobState, Work};
use super::{Facts, Step, Subject, seconds_between};
use crate::model::reason::{Refusal, refuse};
use crate::model::{names, pods};
use crate::planning::build;

/// Seconds for which a failed masking pod and its log are kept before a retry.
const RETRY_SECONDS: i64 = 300;

fn in_progress() -> Refusal {
    refuse(
        Reason::Masking,
        "the data is restored and is being masked before clients can connect",
    )
}

/// Looks up the data masking image `from.mask_name` in the BackupStore, and returns its name and
/// definition.
pub(super) fn named<'a>(
    store: &'a BackupStore,
    from: &RestoreFrom,
) -> Result<Option<(&'a String, &'a Mask)>, Refusal> {
    let find = |name: &String| {
        store.spec.masks.get_key_value(name).ok_or_else(|| {
            let all: Vec<_> = store.spec.masks.keys().map(String::as_str).collect();
            let (store, all) = (store.name_any(), all.join(", "));
            let message = format!("spec.restoreFrom.maskName: {name} is not in spec.masks of BackupStore {store} (available masks: [{all}])");
            refuse(Reason::MaskNotFound, message)
        })
    };
    from.mask_name.as_ref().map(find).transpose()
}

/// Advances the masking of personal data in a restored Database. Returns the mask's name on
/// success. Until then, the error describes the progress or the failure.
pub(super) fn advance(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    from: &RestoreFrom,
    step: &mut Step,
) -> Result<String, Refusal> {
    let failed = |why: String| refuse(Reason::MaskFailed, why);
    let store = facts
        .store_access
        .store(&from.store_name)
        .map_err(|it| failed(it.message))?;
    let named = named(store, from).map_err(|it| failed(it.message))?;
    let (name, mask) = named.ok_or_else(in_progress)?;
    // The generation is part of the job name, so that a corrected mask runs immediately.
    let generation = store.metadata.generation.unwrap_or_default();
    let job = format!("mask-{}-{generation}", subject.desired.cluster_uid);
    let (run, operator) = (mover::run(facts, &job), &subject.snapshot.operator);
    step.job = run.as_ref().map(|_| job.clone());
    let exit_code = facts
        .mover
        .and_then(|pod| Some(pods::termination(pod, pods::MOVER_CONTAINER)?.exit_code));
    match run {
        Some(JobState::Ended(..)) if exit_code == Some(0) => return Ok(name.clone()),
        // The pod's output may contain personal data, so it is not copied into the status.
        Some(JobState::Ended(_, at)) => {
            step.job
                .take_if(|_| seconds_between(at, facts.now) >= RETRY_SECONDS);
            let pod = names::mover(&subject.desired.namespace, &subject.desired.name);
            let hint = format!("kubectl logs -n {} {pod}", operator.namespace);
            return Err(failed(format!(
                "the mask {name} has failed and will be retried in five minutes. See {hint}"
            )));
        }
        Some(JobState::Running) => return Err(in_progress()),
        Some(JobState::Waiting(_)) | None => {}
    }
    let (desired, serving) = (subject.desired, subject.serving());
    let members: Vec<_> = serving.iter().map(|it| &*it.member).collect();
    let inside = build::Addresses::inside(desired, &members, &operator.cluster_domain);
    let binding = inside
        .filter(|_| subject.is_ready())
        .and_then(|mut inside| {
            // The Service has no endpoints yet.
            inside.host = inside.members.first()?.clone();
            let secret = subject.snapshot.objects.secret.as_ref()?;
            let login = build::Login::of_type(desired, secret)?;
            Some(build::binding_entries(desired, &login, &inside, secret))
        });
    if binding == Some(Err(build::BindingError::TooLarge)) {
        return Err(failed(format!(
            "the connection details for the mask {name} are too large. Use a database image with \
             shorter binding templates"
        )));
    }
    if let Some(Ok(binding)) = binding {
        mover::request_job(
            facts,
            subject,
            &job,
            (store, Work::Mask(mask.clone(), binding)),
            step,
        );
    }
    let started = mover::check_startup(facts, &job);
    Err(started.map_or_else(|it| failed(it.message), |()| in_progress()))
}

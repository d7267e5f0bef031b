//! Validates a spec and converts it to the desired state that planning uses.
//!
//! The spec is parsed into a [`Draft`] and checked against a list of rules. A refused edit changes
//! nothing: the last accepted spec stays in effect, unless the identity of the data is ambiguous.

mod admission;
mod bootstrap_member;
mod draft;
mod exposure;
mod files;
mod import;
mod members;
mod placement;
mod quota;
mod restore;
mod settings;
mod sizes;
mod tls;
mod version;

use backlot_api::{DatabaseSpec, Reason};
use backlot_standard::manifest::{DurabilityLevel, Leadership};
use kube::ResourceExt;

use crate::lifecycle::adoption;
use crate::lifecycle::preview::Preview;
pub use crate::model::reason::Refusal;
use crate::model::snapshot::{Snapshot, UsableImage};
use crate::model::{gates, names};
use crate::planning::desired::{Desired, Schedule};
use crate::records::{backup_settings, bootstrap_record, origin, staging};
pub use admission::HeldPlan;
use draft::Draft;
pub(crate) use version::blue_green_target;

/// Maximum number of validation errors reported at once. Further errors appear once these are
/// fixed.
const MAX_REFUSALS: usize = 20;

/// The validation rules, in the order in which their errors are reported.
const RULES: &[fn(&Draft<'_>) -> Vec<Refusal>] = &[
    members::name_fits,
    members::components_are_known,
    members::numbers_are_allowed,
    members::settings_have_room,
    settings::are_known_and_valid,
    settings::proxies_have_only_their_own,
    settings::immutable_are_unchanged,
    files::are_readable,
    files::settings_name_listed_files,
    sizes::are_quantities,
    sizes::memory_is_enough,
    sizes::lower_memory_holds_the_data,
    sizes::memory_request_equals_limit,
    sizes::cpu_request_is_in_range,
    bootstrap_member::is_unchanged,
    restore::is_possible,
    restore::masking_keeps_settings,
    import::is_possible,
    import::keeps_running,
    members::durability_is_offered,
    members::conversion_keeps_durability,
    members::lease_applies,
    tls::is_offered,
    tls::certificate_secret_is_usable,
    tls::rotation_is_possible,
    exposure::is_possible,
    placement::is_allowed,
    placement::has_valid_label_syntax,
    placement::priority_class_is_allowed,
    placement::pod_metadata_is_allowed,
    placement::inherited_metadata_is_allowed,
    sizes::growth_is_possible,
    quota::is_within_limits,
    |draft| gates::check(&draft.spec.changes, draft.snapshot.now),
];

/// The result of validating the spec of a Database.
#[derive(Clone, Debug, PartialEq)]
pub struct Validation {
    /// The desired state in effect: the current spec or, while the current spec is refused or
    /// awaits approval, the last accepted spec. `None` if neither is usable, in which case members
    /// are left unchanged.
    pub effective: Option<Desired>,
    /// Why the spec is refused; empty when it is accepted.
    pub refusals: Vec<Refusal>,
    /// Set if the spec is valid but must wait, for example for approval. The last accepted spec
    /// stays in effect.
    pub held: Option<HeldPlan>,
    /// Hash of the pending change that the user approved and that this reconcile starts to apply.
    pub approved: Option<String>,
}

impl Validation {
    /// Returns the value for `status.acceptedSpec`, or `None` if no spec has been accepted yet.
    pub(crate) fn spec_to_record(&self, snapshot: &Snapshot) -> Option<DatabaseSpec> {
        let database = &snapshot.database;
        if self.refusals.is_empty() && self.held.as_ref().is_none_or(|it| !it.is_edit) {
            // Without the restore, the first clients would get empty or partial data. A verification
            // in progress also completes, but one that cannot run must not keep the field forever.
            let keeps_restore = origin::is_loading(database)
                || origin::restored_condition(database)
                    .is_some_and(|it| it.reason == Reason::Restoring)
                || (self.effective.iter())
                    .any(|it| bootstrap_record::was_never_open(snapshot, &it.manifest));
            let mut spec = database.spec.clone();
            if keeps_restore {
                spec.restore_from = origin::of(database).cloned();
            }
            return Some(spec);
        }
        let mut spec = database.accepted_spec()?.clone();
        if self.approved.is_some() || !backup_settings::is_edit_held(database) {
            spec.backup.clone_from(&database.spec.backup);
        }
        Some(spec)
    }
}

/// Validates the spec. A refused edit changes nothing, and the operator keeps repairing the
/// Database according to the last accepted spec.
pub fn validate(snapshot: &Snapshot) -> Validation {
    let refused = |refusals| Validation {
        // Removing external access takes effect even if another field is invalid.
        effective: accepted(snapshot).map(|mut it| {
            it.exposure.take_if(|_| {
                snapshot.database.spec.exposure.is_none() || exposure::was_closed(snapshot)
            });
            it
        }),
        refusals,
        held: None,
        approved: None,
    };
    let desired = match check(snapshot) {
        Ok(desired) => desired,
        Err(refusals) => return refused(refusals),
    };
    let (mut followed, mut held, mut approved) = (desired, None, None);
    if let Some(before) = admission::has_changes(snapshot, &followed)
        .then(|| accepted(snapshot))
        .flatten()
    {
        let preview = match admission::judge(snapshot, Some(&before), &followed) {
            Ok(preview) => preview,
            Err(refusal) => return refused(vec![refusal]),
        };
        approved.clone_from(&preview.approval);
        held = admission::hold(snapshot, &followed, preview);
        if let Some(held) = &held {
            // An approved plan that waits for a backup may need its own backup settings to get one.
            // Applying them consumes the approval.
            let awaits_backup = (held.why.iter()).any(|it| it.reason == Reason::WaitingForBackup);
            approved = approved
                .filter(|_| awaits_backup && backup_settings::is_edit_held(&snapshot.database));
            followed = Desired {
                is_superseded: before.image != followed.image,
                policy: followed.policy,
                exposure: before.exposure.filter(|_| !exposure::was_closed(snapshot)),
                ..before
            };
        }
    }
    Validation {
        effective: Some(followed),
        refusals: vec![],
        held,
        approved,
    }
}

/// Predicts what the operator will do with the Database's spec.
///
/// # Errors
/// Returns at least one refusal if the operator would refuse the spec.
pub fn preview(snapshot: &Snapshot) -> Result<Preview, Vec<Refusal>> {
    let desired = check(snapshot)?;
    let before = accepted(snapshot);
    // A client that cannot read the bootstrap record or query agents uses the last accepted spec
    // instead.
    if let (None, Some(before), Some(image)) = (
        &snapshot.objects.secret,
        &before,
        snapshot.images.get(&desired.image),
    ) {
        let chosen = before
            .components
            .iter()
            .map(|it| (it.declared.name.clone(), it.config.clone()));
        let refusals = settings::check_immutable(
            &Draft::parse(snapshot, &snapshot.database.spec, image),
            &chosen.collect(),
        );
        if !refusals.is_empty() {
            return Err(refusals);
        }
    }
    let mut preview =
        admission::judge(snapshot, before.as_ref(), &desired).map_err(|refusal| vec![refusal])?;
    preview
        .kept
        .extend(blue_green_target(snapshot).map(|target| {
            format!(
                "a staging Database of the same size imports the data into version {}. Clients are \
             switched to it after an approval",
                target.manifest.version
            )
        }));
    Ok(preview)
}

/// Checks the Database's spec against its image and the existing objects.
///
/// # Errors
/// Returns 1 to 20 distinct refusals if the spec, the image or the identity of the data is invalid.
pub fn check(snapshot: &Snapshot) -> Result<Desired, Vec<Refusal>> {
    let (image, kept) = version::choose(snapshot).map_err(|refusal| vec![refusal])?;
    let draft = Draft::parse(snapshot, &snapshot.database.spec, image);
    let violations = RULES.iter().flat_map(|rule| rule(&draft));
    let mut refusals: Vec<Refusal> = vec![];
    for refusal in draft.identity_errors.iter().cloned().chain(violations) {
        // Components share settings, so deduplicate their errors.
        if refusals.len() < MAX_REFUSALS && !refusals.contains(&refusal) {
            refusals.push(refusal);
        }
    }
    if !refusals.is_empty() {
        return Err(refusals);
    }
    let mut desired = draft.accept();
    desired.unapplied_changes.extend(kept);
    Ok(desired)
}

/// Returns the desired state of the last accepted spec, which is used to route clients even if the
/// current spec is invalid. `None` if no spec was accepted, or if the cluster identity or the
/// running image is unknown.
pub fn routed(snapshot: &Snapshot) -> Option<Desired> {
    adoption::identity(snapshot).ok()?;
    accepted(snapshot)
}

/// Returns the durability of the last accepted spec, if that spec differs from the current one.
pub(crate) fn accepted_durability(snapshot: &Snapshot) -> Option<DurabilityLevel> {
    let is_other = snapshot.database.accepted_spec()? != &snapshot.database.spec;
    accepted(snapshot).filter(|_| is_other)?.durability
}

/// Returns the desired state for the last accepted spec and its image. `paused`, `stopped` and
/// `deletionPolicy` come from the current spec.
fn accepted(snapshot: &Snapshot) -> Option<Desired> {
    let image = version::accepted(snapshot)?;
    let accepted = snapshot.database.accepted_spec()?;
    let now = &snapshot.database.spec;
    let spec = DatabaseSpec {
        paused: now.paused,
        stopped: now.stopped,
        deletion_policy: now.deletion_policy,
        ..accepted.clone()
    };
    let draft = Draft::parse(snapshot, &spec, image);
    draft.identity_errors.is_empty().then(|| draft.accept())
}

impl Draft<'_> {
    fn accept(self) -> Desired {
        let database = &self.snapshot.database;
        let cluster_name = staging::cluster_name(database);
        let durability = members::durability(&self);
        let (tls, exposure) = (tls::desired(&self), exposure::desired(&self));
        let mut components: Vec<_> = self
            .parts
            .iter()
            .map(|part| settings::component(&self, part))
            .collect();
        // Restore with the minimum number of members and add the others afterwards, so that no
        // follower holds unmasked data and no failover loses part of the masking.
        let mut declared = self.image.manifest.components.iter();
        let has_followers = declared.any(|it| it.leader == Leadership::One)
            && !self.image.manifest.restores_running();
        if has_followers && bootstrap_record::was_never_open(self.snapshot, &self.image.manifest) {
            for component in &mut components {
                component.members = component.members.min(component.declared.members.min.max(1));
            }
        }
        if staging::target(database).is_some() {
            let proxies = components
                .iter_mut()
                .filter(|it| it.declared.proxy.is_some());
            proxies.for_each(|it| it.members = 0);
        }
        let UsableImage {
            class_version,
            pinned,
            manifest,
            verbs,
            pull_secrets,
            settings_policy: _,
        } = self.image.clone();
        Desired {
            footprint: quota::footprint(&self),
            files: files::desired(&self),
            import_from: import::desired(&self),
            engine_name: names::engine_name(&cluster_name, &self.identity.cluster_uid),
            name: database.name_any(),
            cluster_name,
            namespace: database.namespace().unwrap_or_default(),
            class: self.spec.class_name.clone(),
            owner_uid: database.uid().unwrap_or_default(),
            cluster_uid: self.identity.cluster_uid,
            class_version,
            image: pinned,
            pull_secrets,
            manifest,
            verbs,
            components,
            durability,
            tls,
            rotation: Schedule::read(&self.spec.rotation).unwrap_or_default(),
            exposure,
            pod_metadata: self.spec.pod_metadata.clone(),
            inherited_metadata: self.spec.inherited_metadata.clone(),
            growth: sizes::growth(self.spec),
            policy: self.spec.changes.clone(),
            failover: self.spec.failover,
            access_mode: self.spec.storage.access_mode,
            deletion_policy: self.spec.deletion_policy,
            paused: self.spec.paused && !version::is_in_downtime(database),
            is_superseded: false,
            // Defer a stop while data is loading: a restore from a snapshot cannot be restarted.
            stopped: self.spec.stopped
                && !origin::is_loading(database)
                && !import::holds_source(self.snapshot)
                || staging::is_verified(database),
            restart_request_time: database
                .status
                .as_ref()
                .and_then(|it| it.restart_request_time.clone()),
            adopted: self.identity.adopted,
            unapplied_changes: vec![],
        }
    }
}

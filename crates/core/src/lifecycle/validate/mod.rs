//! From what was typed to what is meant, or every reason why not. Raw resources stop here.
//!
//! First the spec is parsed into a [`Draft`], then a list of rules judges it. A refused edit changes
//! nothing: members follow the spec that was accepted last, and only doubt about identity can take
//! that away from them.

mod admission;
mod bootstrap_member;
mod draft;
mod exposure;
mod members;
mod placement;
mod quota;
mod restore;
mod settings;
mod sizes;
mod tls;
mod version;

use backlot_api::DatabaseSpec;
use backlot_standard::manifest::{DurabilityLevel, Leadership};
use kube::ResourceExt;

use crate::lifecycle::adoption;
use crate::lifecycle::preview::Preview;
pub use crate::model::reason::Refusal;
use crate::model::snapshot::{Snapshot, UsableImage};
use crate::model::{gates, names};
use crate::planning::desired::{Schedule, Wanted};
use crate::records::staging;
pub use admission::Held;
use draft::Draft;

/// Refusals that are told at once; who made more mistakes sees the others afterwards.
const MOST_REFUSALS: usize = 20;

/// Checks of a spec, in the order in which people should read them.
const RULES: &[fn(&Draft<'_>) -> Vec<Refusal>] = &[
    members::name_fits,
    members::components_are_known,
    members::numbers_are_allowed,
    settings::are_known_and_valid,
    settings::immutable_ones_stay,
    sizes::are_quantities,
    sizes::memory_is_enough,
    sizes::memory_request_equals_limit,
    sizes::cpu_request_is_in_range,
    bootstrap_member::stays,
    restore::is_possible,
    members::durability_is_offered,
    members::lease_applies,
    tls::is_offered,
    tls::rotation_is_possible,
    exposure::is_possible,
    placement::is_allowed,
    placement::is_made_of_labels,
    placement::takes_no_privileges,
    placement::inherited_metadata_is_allowed,
    sizes::growth_is_possible,
    quota::is_kept,
    |draft| gates::check(&draft.spec.changes, draft.snapshot.now),
];

/// What the spec of a Database comes to.
#[derive(Clone, Debug, PartialEq)]
pub struct Validation {
    /// What members follow: the spec or, while that is refused, the one accepted last. `None` when
    /// there is none that holds: then nothing is touched.
    pub followed: Option<Wanted>,
    /// Why the spec is refused; empty when it is accepted.
    pub refusals: Vec<Refusal>,
    /// The spec is valid and waits; members follow the one accepted last.
    pub held: Option<Held>,
    /// Hash of the plan that is accepted now by its approval.
    pub approved: Option<String>,
}

/// Validates the spec: a refused edit changes nothing, and keeps nobody from healing what it would have
/// changed.
pub fn validate(snapshot: &Snapshot) -> Validation {
    let refused = |refusals| Validation {
        // Who closes a door is not held up by a mistake elsewhere.
        followed: accepted(snapshot).map(|mut it| {
            it.exposure.take_if(|_| {
                snapshot.database.spec.exposure.is_none() || exposure::was_closed(snapshot)
            });
            it
        }),
        refusals,
        held: None,
        approved: None,
    };
    let wanted = match check(snapshot) {
        Ok(wanted) => wanted,
        Err(refusals) => return refused(refusals),
    };
    let (mut followed, mut held, mut approved) = (wanted, None, None);
    if let Some(before) = admission::is_news(snapshot, &followed)
        .then(|| accepted(snapshot))
        .flatten()
    {
        let preview = match admission::judge(snapshot, Some(&before), &followed) {
            Ok(preview) => preview,
            Err(refusal) => return refused(vec![refusal]),
        };
        approved.clone_from(&preview.approval);
        held = admission::hold(snapshot, &followed, preview);
        if held.is_some() {
            approved = None;
            followed = Wanted {
                is_superseded: before.image != followed.image,
                policy: followed.policy,
                exposure: before.exposure.filter(|_| !exposure::was_closed(snapshot)),
                ..before
            };
        }
    }
    Validation {
        followed: Some(followed),
        refusals: vec![],
        held,
        approved,
    }
}

/// What the operator does when it sees this spec.
///
/// # Errors
/// Every refusal, at least one.
pub fn preview(snapshot: &Snapshot) -> Result<Preview, Vec<Refusal>> {
    let mut wanted = check(snapshot)?;
    let before = accepted(snapshot);
    // Who cannot read the founding record, or ask members, goes by the spec that they follow.
    if let (None, Some(before), Some(image)) = (
        &snapshot.objects.secret,
        &before,
        snapshot.images.get(&wanted.image),
    ) {
        let chosen = before
            .components
            .iter()
            .map(|it| (it.declared.name.clone(), it.config.clone()));
        let refusals = settings::immutable_ones_are(
            &Draft::parse(snapshot, &snapshot.database.spec, image),
            &chosen.collect(),
        );
        if !refusals.is_empty() {
            return Err(refusals);
        }
    }
    if let Some(before) = before.as_ref().filter(|_| snapshot.agents.is_empty()) {
        let applied: Vec<_> = before.components.iter().map(|it| &it.config).collect();
        for (key, activity) in
            settings::keep_as_applied(&wanted.manifest, &applied, &mut wanted.components)
        {
            wanted.unapplied_settings.push(key);
            wanted.kept.push(activity);
        }
    }
    admission::judge(snapshot, before.as_ref(), &wanted).map_err(|refusal| vec![refusal])
}

/// Checks a snapshot's spec against its image and what exists.
///
/// # Errors
/// Every refusal, at least one.
pub fn check(snapshot: &Snapshot) -> Result<Wanted, Vec<Refusal>> {
    let (image, kept) = version::choose(snapshot).map_err(|refusal| vec![refusal])?;
    let draft = Draft::parse(snapshot, &snapshot.database.spec, image);
    let judged = RULES.iter().flat_map(|rule| rule(&draft));
    let mut refusals: Vec<Refusal> = vec![];
    for refusal in draft.doubts.iter().cloned().chain(judged) {
        // Components share settings: one mistake is told once.
        if refusals.len() < MOST_REFUSALS && !refusals.contains(&refusal) {
            refusals.push(refusal);
        }
    }
    if !refusals.is_empty() {
        return Err(refusals);
    }
    let mut wanted = draft.accept();
    wanted.kept.extend(kept);
    Ok(wanted)
}

/// What routes need to know of a Database that was accepted once, whatever its spec says now. `None`
/// when its identity or what it runs is in doubt.
pub fn routed(snapshot: &Snapshot) -> Option<Wanted> {
    adoption::identity(snapshot).ok()?;
    accepted(snapshot)
}

/// What an acknowledged write survived by the spec that was accepted last, when it was another one.
pub(crate) fn accepted_durability(snapshot: &Snapshot) -> Option<DurabilityLevel> {
    let status = snapshot.database.status.as_ref()?;
    let is_other = status.accepted_spec.as_deref() != Some(&snapshot.database.spec);
    accepted(snapshot).filter(|_| is_other)?.durability
}

/// The spec that was accepted last, on the image that runs. Whether the Database is paused or stopped and what
/// becomes of the volumes are as the present spec says.
fn accepted(snapshot: &Snapshot) -> Option<Wanted> {
    let image = version::accepted(snapshot)?;
    let accepted = snapshot.database.status.as_ref()?.accepted_spec.clone()?;
    let now = &snapshot.database.spec;
    let spec = DatabaseSpec {
        paused: now.paused,
        stopped: now.stopped,
        deletion_policy: now.deletion_policy,
        ..*accepted
    };
    let draft = Draft::parse(snapshot, &spec, image);
    draft.doubts.is_empty().then(|| draft.accept())
}

impl Draft<'_> {
    fn accept(self) -> Wanted {
        let database = &self.snapshot.database;
        let cluster_name = staging::cluster_name(database);
        let durability = members::durability(&self);
        let (tls, exposure) = (tls::wanted(&self), exposure::wanted(&self));
        let mut components: Vec<_> = self
            .parts
            .iter()
            .map(|part| settings::component(&self, part))
            .collect();
        let (unapplied_settings, kept) =
            settings::keep_what_cannot_be_lowered(&self, &mut components)
                .into_iter()
                .unzip();
        // Others join afterwards: no follower lags behind the mask, and no failover loses a part of it.
        let mut declared = self.image.manifest.components.iter();
        let has_followers = declared.any(|it| it.leader == Leadership::One)
            && !self.image.manifest.restores_running();
        if has_followers
            && crate::records::bootstrap_record::was_never_open(self.snapshot, &self.image.manifest)
        {
            for component in &mut components {
                component.members = component.members.min(component.declared.members.min.max(1));
            }
        }
        let UsableImage {
            class_version,
            pinned,
            manifest,
            verbs,
            pull_secrets,
        } = self.image.clone();
        Wanted {
            footprint: quota::footprint(&self),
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
            placement: self.spec.placement.clone(),
            pod_metadata: self.spec.pod_metadata.clone(),
            inherited_metadata: self.spec.inherited_metadata.clone(),
            storage_class: self.spec.storage.storage_class_name.clone(),
            growth: sizes::growth(self.spec),
            policy: self.spec.changes.clone(),
            failover: self.spec.failover,
            access_mode: self.spec.storage.access_mode,
            deletion_policy: self.spec.deletion_policy,
            paused: self.spec.paused,
            is_superseded: false,
            // A restore from a snapshot cannot be begun twice.
            stopped: self.spec.stopped && !crate::records::origin::is_loading(database)
                || staging::is_verified(database),
            restart_ordered: database
                .status
                .as_ref()
                .and_then(|it| it.restart_request_time.clone()),
            adopted: self.identity.adopted,
            kept,
            unapplied_settings,
        }
    }
}

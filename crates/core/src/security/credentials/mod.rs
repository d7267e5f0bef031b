//! Rotation of the generated credentials in the cluster Secret
//! (docs/how-to/security/rotate-credentials.md, SPEC §5.11). The operator and agent keys are
//! rotated before the built-in users' passwords, so that new passwords are never sent under a
//! leaked key.
//!
//! Invariant: each step is one write of the Secret, made after all members have confirmed the
//! previous step. Members are therefore at most one step apart, and adjacent steps are compatible.

mod record;

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::database::{GroupStatus, MemberRecord, RotationPhase, RotationStatus};
use backlot_api::labels;
use backlot_standard::request::MemberState;
use backlot_standard::rotation::{Method, RotationView};
use backlot_standard::sealed::ALTERNATE_KEY_PREFIX;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use crate::model::pods;
use crate::model::rotation::after;
use crate::model::snapshot::{Snapshot, annotation, entry};
use crate::planning::build::{self, Kind, SecretRequest, password_key};
use crate::planning::cluster;
use crate::planning::desired::Desired;
use crate::planning::plan::{Event, Plan, Target, Write, stuck, working};
use crate::records::{origin, staging};
use record::{CA_BUNDLE, Changes, Phase, bytes, ca_bundle, others, signing_ca, version_key};
pub use record::{Record, SERIAL, serial};
pub(crate) use record::{highest_serial, outdated, unfinished, view};

struct Rotation<'a> {
    snapshot: &'a Snapshot,
    desired: &'a Desired,
    groups: &'a [GroupStatus],
    secret: &'a Secret,
    record: Record,
}

/// Plans the next step of credential rotation, if one is due.
pub(crate) fn advance(snapshot: &Snapshot, desired: &Desired, groups: &[GroupStatus]) -> Plan {
    let mut plan = Plan::default();
    let Some(secret) = snapshot.objects.secret.as_deref() else {
        return plan;
    };
    let rotation = Rotation {
        snapshot,
        desired,
        groups,
        secret,
        record: Record::of(secret).unwrap_or_default(),
    };
    let message = match rotation.record.phase {
        // Do not rotate during a restore: the restore waits for all activities to finish, and its
        // mover keeps the keys that it started with.
        _ if rotation.is_restoring() => None,
        None => rotation.begin(&mut plan),
        Some(phase) => Some(rotation.continue_phase(phase, &mut plan)),
    };
    let before = snapshot.database.status.as_ref();
    let before = before.and_then(|it| it.rotation.as_ref()?.last_rotation_time.clone());
    let finished = Some(&rotation.record).filter(|it| it.phase.is_none());
    let is_working = !plan.activities.is_empty();
    let phase = match rotation.record.phase {
        None if !is_working => RotationPhase::Complete,
        None | Some(Phase::Trust | Phase::Switch | Phase::Retire) => RotationPhase::Keys,
        _ if rotation.overlap_end().is_some() => RotationPhase::Overlap,
        Some(Phase::Add | Phase::Use | Phase::Overlap | Phase::Drop) => RotationPhase::Passwords,
    };
    plan.rotation = message.map(|message| RotationStatus {
        phase,
        message,
        steps: rotation.record.steps,
        last_rotation_time: finished.and_then(|it| it.since).map(Time).or(before),
        keys: crate::model::gates::hash(&json!(entry(secret, CA_BUNDLE))),
    });
    plan
}

impl Rotation<'_> {
    fn write(&self, record: &Record, mut changes: Changes, plan: &mut Plan) {
        let record = Record {
            steps: self.record.steps.saturating_add(1),
            ..record.clone()
        };
        changes.insert(Record::ENTRY.to_owned(), serde_json::to_vec(&record).ok());
        let data = changes.into_iter();
        let data: BTreeMap<_, _> = data.map(|(key, it)| (key, it.map(ByteString))).collect();
        plan.writes.push(Write::Patch {
            target: Target::of(Kind::Secret, self.secret),
            patch: json!({"data": data}),
        });
    }

    fn report_progress(&self, message: String, plan: &mut Plan) -> String {
        let schedule = &self.desired.rotation;
        let is_asked =
            self.record.is_asked || schedule.is_requested(self.record.request_id.as_ref());
        let reason = if is_asked {
            Reason::RotationRequested
        } else {
            Reason::Rotating
        };
        plan.activities.push(working(reason, &message));
        message
    }

    fn is_bootstrapped(&self) -> bool {
        self.groups.iter().any(|it| it.bootstrapped)
    }

    fn is_restoring(&self) -> bool {
        let database = &self.snapshot.database;
        // Both clusters of an in-place restore must keep the same passwords.
        staging::is_announced(database)
            || crate::records::old_proxies::draining_cluster(self.snapshot).is_some()
            || staging::target(database).is_some()
            || self.is_bootstrapped() && origin::is_closed(self.snapshot, &self.desired.manifest)
    }

    /// The members that must confirm each step of a credential rotation: joined members and those
    /// whose pods have an address. A pod that starts later mounts the latest files.
    fn members(&self) -> impl Iterator<Item = &MemberRecord> {
        let members = self.groups.iter().flat_map(|group| &group.members);
        members.filter(|it| match it.state {
            MemberState::Joined | MemberState::Leaving => true,
            MemberState::Left | MemberState::Dead => false,
            _ => self
                .snapshot
                .objects
                .pod(&it.name)
                .and_then(pods::address)
                .is_some(),
        })
    }

    fn begin(&self, plan: &mut Plan) -> Option<String> {
        let (schedule, record) = (&self.desired.rotation, &self.record);
        let is_asked = schedule.is_requested(record.request_id.as_ref());
        let created = self.secret.metadata.creation_timestamp.as_ref();
        let since = record.since.or(created.map(|it| it.0));
        let due = since.zip(schedule.interval).map(|it| after(it.0, it.1));
        if !is_asked && due.is_none_or(|it| it > self.snapshot.now) {
            plan.due = due;
            return record.since.map(|_| self.outcome());
        }
        let mut next = Record {
            request_id: schedule.request_id.clone().or(record.request_id.clone()),
            is_asked,
            ..Record::default()
        };
        // Before bootstrap, all credentials are new and need no rotation.
        if !self.is_bootstrapped() {
            if is_asked && annotation(self.secret, labels::BOOTSTRAPPED).is_none() {
                next.is_asked = false;
                self.write(&next, Changes::new(), plan);
            }
            return None;
        }
        if let Some(cause) = self.old_agent() {
            plan.activities.push(stuck(Reason::RotationPending, &cause));
            return Some(self.report_progress(cause, plan));
        }
        next.phase = Some(Phase::Trust);
        let mut changes = self.without_others();
        changes.insert(CA_BUNDLE.to_owned(), Some(signing_ca(self.secret)));
        self.write(&next, changes, plan);
        Some(self.report_progress("starting credential rotation".to_owned(), plan))
    }

    fn old_agent(&self) -> Option<String> {
        let is_old = |it: &&MemberRecord| {
            let status = cluster::member_status(self.snapshot, it);
            status.is_some_and(|it| !backlot_standard::covers(&it.standard, "0.9"))
        };
        let (member, name) = (&self.members().find(is_old)?.name, &self.desired.name);
        Some(format!(
            "spec.rotation: the agent of {member} is too old to support rotation. Update it with \
             kubectl backlot restart {name} -n {}",
            self.desired.namespace
        ))
    }

    fn without_others(&self) -> Changes {
        others(self.secret)
            .map(|(key, _)| (format!("{ALTERNATE_KEY_PREFIX}{key}"), None))
            .collect()
    }

    /// Returns the names of the image's generated credentials that can be rotated. If the engine
    /// cannot accept the old and the new application password at once, that password is included
    /// only with an explicit overlap of zero.
    fn rotatable(&self) -> Vec<String> {
        let (manifest, overlap) = (&self.desired.manifest, self.desired.rotation.overlap);
        let secrets = manifest.secrets.iter().filter(|it| match it.rotation {
            Some(Method::Cutover) => overlap.is_zero() || !self.is_bound(&it.name),
            method => method.is_some(),
        });
        secrets.map(|it| it.name.clone()).collect()
    }

    fn is_bound(&self, name: &String) -> bool {
        self.desired.manifest.binding.password_secret.as_ref() == Some(name)
    }

    fn outcome(&self) -> String {
        let names = &self.record.names;
        let replaced = names.iter().flat_map(|it| [", ", it]).collect::<String>();
        let kept = self.desired.manifest.secrets.iter();
        let kept = kept.filter(|it| !names.contains(&it.name)).map(|it| {
            let cause = match it.rotation {
                None => "rotation is not supported by the image",
                Some(Method::Cutover) if self.is_bound(&it.name) => {
                    "can be rotated only with spec.rotation.overlap: 0s"
                }
                Some(_) => "it will be included in the next rotation",
            };
            format!("; skipped {} ({cause})", it.name)
        });
        let request = self
            .record
            .request_id
            .iter()
            .flat_map(|it| ["; last requestId ", it]);
        let (kept, request): (String, String) = (kept.collect(), request.collect());
        format!("credentials replaced: the agents' keys{replaced}{kept}{request}")
    }

    /// When the old password stops working, if both passwords currently work.
    fn overlap_end(&self) -> Option<Timestamp> {
        let since = self.record.since.unwrap_or(self.snapshot.now);
        let end = after(since, self.desired.rotation.overlap);
        (self.record.phase == Some(Phase::Overlap) && end > self.snapshot.now).then_some(end)
    }

    fn continue_phase(&self, phase: Phase, plan: &mut Plan) -> String {
        let progress = match phase {
            Phase::Trust | Phase::Switch | Phase::Retire => {
                "the member agents' TLS keys".to_owned()
            }
            _ => self.record.names.join(", "),
        };
        let progress = format!("rotating {progress} (step {phase:?})");
        let Some(view) = view(self.secret) else {
            self.generate_credentials(phase, plan);
            return self.report_progress(progress, plan);
        };
        if let Some(end) = self.overlap_end() {
            plan.due = Some(end);
            let message =
                format!("the binding Secret has a new password, and the old one works until {end}");
            if self
                .desired
                .rotation
                .is_requested(self.record.request_id.as_ref())
            {
                self.report_progress(
                        format!("the requested rotation is pending: {message}. To start sooner, shorten spec.rotation.overlap"),
                        plan,
                    );
            }
            return message;
        }
        let blocker = self
            .unconfirmed(&view, plan)
            .or_else(|| self.blocker(phase));
        if let Some(cause) = blocker {
            return self.report_progress(format!("{progress}: {cause}"), plan);
        }
        self.step(phase, plan);
        self.report_progress(progress, plan)
    }

    /// Plans the generation of new keys or passwords. Existing credentials are not replaced.
    fn generate_credentials(&self, phase: Phase, plan: &mut Plan) {
        if let Some(ca_bundle) = ca_bundle(self.secret).filter(|_| phase == Phase::Trust) {
            let changes = [(CA_BUNDLE.to_owned(), Some(ca_bundle))].into();
            return self.write(&self.record, changes, plan);
        }
        let next = |name: &String| {
            let mut secrets = self.desired.manifest.secrets.iter();
            let known = secrets.find(|it| it.name == *name);
            (
                format!("{name}.next"),
                known.map(|it| it.generate).unwrap_or_default(),
            )
        };
        plan.writes.push(Write::ClusterSecret(SecretRequest {
            other_keys: phase == Phase::Trust,
            passwords: self.record.names.iter().map(next).collect(),
            ..build::empty_secret_request(self.desired)
        }));
    }

    /// Describes the first member that has not confirmed the current credential rotation step.
    /// Annotates the pods of all such members, which makes their kubelets refresh the mounted
    /// Secret.
    fn unconfirmed(&self, view: &RotationView, plan: &mut Plan) -> Option<String> {
        let mut first = self
            .members()
            .next()
            .is_none()
            .then(|| "no member is running".to_owned());
        for member in self.members() {
            let reported = cluster::member_status(self.snapshot, member);
            let reported = reported.and_then(|it| it.config.rotation.as_ref());
            let cause = match reported.filter(|it| it.digest == view.digest) {
                Some(reported) => reported.error.as_ref().map(|it| format!("reports: {it}")),
                None => Some("has not confirmed the new credentials".to_owned()),
            };
            let Some(cause) = cause else { continue };
            first.get_or_insert(format!("{} {cause}", member.name));
            let (pod, mark) = (self.snapshot.objects.pod(&member.name), &view.digest[..12]);
            let stale_pod = pod.filter(|it| annotation(*it, labels::ROTATION) != Some(mark));
            plan.writes.extend(stale_pod.map(|pod| Write::Patch {
                target: Target::of(Kind::Pod, pod),
                patch: json!({"metadata": {"annotations": {labels::ROTATION: mark}}}),
            }));
        }
        first
    }

    /// Describes an unmet precondition of the next credential rotation step, other than member
    /// confirmation.
    fn blocker(&self, phase: Phase) -> Option<String> {
        let (objects, manifest) = (&self.snapshot.objects, &self.desired.manifest);
        let revisions = self.groups.iter().flat_map(|it| &it.revisions);
        let mut images = revisions.filter_map(|it| self.snapshot.images.get(&it.image));
        if phase == Phase::Retire && images.any(|it| it.manifest.secrets != manifest.secrets) {
            return Some("waiting for all members to run the same image".to_owned());
        }
        let name = self.record.names.iter().find(|it| self.is_bound(it))?;
        let bound = objects
            .binding
            .as_ref()
            .and_then(|it| entry(it, "password"));
        (phase == Phase::Use && bound != entry(self.secret, &password_key(name)))
            .then(|| "the binding Secret still has the old password".to_owned())
    }

    fn step(&self, phase: Phase, plan: &mut Plan) {
        let (secret, mut next, mut changes) = (self.secret, self.record.clone(), Changes::new());
        let mut set = |names: &[String], version, from: Option<&str>| {
            for name in names {
                let value = from.and_then(|it| bytes(secret, &version_key(name, it)));
                changes.insert(version_key(name, version), value);
            }
        };
        next.phase = match phase {
            Phase::Trust => {
                for (key, other) in others(secret) {
                    changes.insert(format!("{ALTERNATE_KEY_PREFIX}{key}"), bytes(secret, key));
                    changes.insert(key.to_owned(), Some(other.to_vec()));
                }
                let new = changes.remove(CA_BUNDLE).flatten().unwrap_or_default();
                changes.insert(
                    CA_BUNDLE.to_owned(),
                    Some([new, signing_ca(secret)].concat()),
                );
                changes.insert(
                    format!("{ALTERNATE_KEY_PREFIX}{CA_BUNDLE}"),
                    Some(signing_ca(secret)),
                );
                Some(Phase::Switch)
            }
            Phase::Switch => {
                changes = self.without_others();
                changes.insert(CA_BUNDLE.to_owned(), Some(signing_ca(secret)));
                Some(Phase::Retire)
            }
            Phase::Retire => {
                next.names = self.rotatable();
                // Discard leftover passwords, which may have leaked with the old Secret.
                set(&next.names, "next", None);
                set(&next.names, "previous", None);
                (!next.names.is_empty()).then_some(Phase::Add)
            }
            Phase::Add => {
                set(&next.names, "previous", Some("current"));
                set(&next.names, "current", Some("next"));
                set(&next.names, "next", None);
                Some(Phase::Use)
            }
            Phase::Use if self.has_overlap() => Some(Phase::Overlap),
            Phase::Use | Phase::Overlap => {
                set(&next.names, "previous", None);
                set(&next.names, "next", None);
                Some(Phase::Drop)
            }
            Phase::Drop => None,
        };
        next.is_asked &= next.phase.is_some_and(|it| it != Phase::Overlap);
        next.since = Timestamp::from_second(self.snapshot.now.as_second()).ok();
        if next.phase.is_none() {
            let message = Rotation {
                record: next.clone(),
                ..*self
            }
            .outcome();
            plan.events.push(Event {
                reason: Reason::Rotated,
                message,
            });
        }
        self.write(&next, changes, plan);
    }

    fn has_overlap(&self) -> bool {
        let mut secrets = self.desired.manifest.secrets.iter();
        !self.desired.rotation.overlap.is_zero()
            && secrets.any(|it| {
                let is_rotated = self.record.names.contains(&it.name);
                is_rotated && self.is_bound(&it.name) && it.rotation == Some(Method::Overlap)
            })
    }
}

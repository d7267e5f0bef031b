//! Rotation of what a cluster's Secret begins with: first the keys between operator and agents, then the passwords of the type's
//! own users, so that these never travel under a key that has leaked (docs/rotation.md, SPEC §5.11).
//!
//! Invariant: every step is one write of the Secret, made when all members have confirmed the files of the one before. So no two
//! of them are more than a step apart, and each step is made to work with its neighbours.

mod record;

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::database::{GroupStatus, MemberRecord, RotationStatus};
use backlot_api::labels;
use backlot_standard::request::MemberState;
use backlot_standard::rotation::{Method, RotationView};
use backlot_standard::sealed::OTHER;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use crate::model::pods;
use crate::model::rotation::after;
use crate::model::snapshot::{Snapshot, annotation, entry};
use crate::planning::build::{self, Kind, SecretOrder, password_key};
use crate::planning::cluster;
use crate::planning::desired::Wanted;
use crate::planning::plan::{Event, Plan, Target, Write, stuck, working};
use crate::records::{origin, staging};
use record::{AUTHORITIES, Changes, Phase, both, bytes, others, signer, version_key};
pub use record::{Record, SERIAL, serial};
pub(crate) use record::{highest_serial, outdated, unfinished, view};

struct Rotation<'a> {
    snapshot: &'a Snapshot,
    wanted: &'a Wanted,
    groups: &'a [GroupStatus],
    secret: &'a Secret,
    record: Record,
}

/// Plans the next step, if one is due.
pub(crate) fn advance(snapshot: &Snapshot, wanted: &Wanted, groups: &[GroupStatus]) -> Plan {
    let mut plan = Plan::default();
    let Some(secret) = snapshot.objects.secret.as_deref() else {
        return plan;
    };
    let rotation = Rotation {
        snapshot,
        wanted,
        groups,
        secret,
        record: Record::of(secret).unwrap_or_default(),
    };
    let message = match rotation.record.phase {
        // A restore waits for all work to end, and its mover has the keys of its start.
        _ if rotation.is_restored() => None,
        None => rotation.begin(&mut plan),
        Some(phase) => Some(rotation.go_on(phase, &mut plan)),
    };
    let before = snapshot.database.status.as_ref();
    let before = before.and_then(|it| it.rotation.as_ref()?.last_rotation_time.clone());
    let over = Some(&rotation.record).filter(|it| it.phase.is_none());
    plan.rotation = message.map(|message| RotationStatus {
        message,
        steps: rotation.record.steps,
        last_rotation_time: over.and_then(|it| it.since).map(Time).or(before),
        keys: crate::model::gates::hash(&json!(entry(secret, AUTHORITIES))),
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

    fn tell(&self, message: String, plan: &mut Plan) -> String {
        let schedule = &self.wanted.rotation;
        let is_asked = self.record.is_asked || schedule.is_asked(self.record.request_id.as_ref());
        let reason = if is_asked {
            Reason::RotationRequested
        } else {
            Reason::Rotating
        };
        plan.activities.push(working(reason, &message));
        message
    }

    fn is_founded(&self) -> bool {
        self.groups.iter().any(|it| it.bootstrapped)
    }

    fn is_restored(&self) -> bool {
        let database = &self.snapshot.database;
        // Both clusters of an in-place restore must keep the same passwords.
        staging::is_announced(database)
            || staging::target(database).is_some()
            || self.is_founded()
                && origin::is_closed(&self.snapshot.database, &self.wanted.manifest)
    }

    /// Members that have joined, and others whose pods have begun: one that begins later finds the newest files.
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
        let (schedule, record) = (&self.wanted.rotation, &self.record);
        let is_asked = schedule.is_asked(record.request_id.as_ref());
        let made = self.secret.metadata.creation_timestamp.as_ref();
        let since = record.since.or(made.map(|it| it.0));
        let due = since.zip(schedule.every).map(|it| after(it.0, it.1));
        if !is_asked && due.is_none_or(|it| it > self.snapshot.now) {
            plan.due = due;
            return record.since.map(|_| self.outcome());
        }
        let mut next = Record {
            request_id: schedule.request_id.clone().or(record.request_id.clone()),
            is_asked,
            ..Record::default()
        };
        // All is as new as can be.
        if !self.is_founded() {
            if is_asked && annotation(self.secret, labels::BOOTSTRAPPED).is_none() {
                next.is_asked = false;
                self.write(&next, Changes::new(), plan);
            }
            return None;
        }
        if let Some(why) = self.old_agent() {
            plan.activities.push(stuck(Reason::RotationPending, &why));
            return Some(self.tell(why, plan));
        }
        next.phase = Some(Phase::Trust);
        let mut changes = self.without_others();
        changes.insert(AUTHORITIES.to_owned(), Some(signer(self.secret)));
        self.write(&next, changes, plan);
        Some(self.tell("a rotation begins".to_owned(), plan))
    }

    fn old_agent(&self) -> Option<String> {
        let is_old = |it: &&MemberRecord| {
            let status = cluster::member_status(self.snapshot, it);
            status.is_some_and(|it| !backlot_standard::covers(&it.standard, "0.9"))
        };
        let (member, name) = (&self.members().find(is_old)?.name, &self.wanted.name);
        Some(format!(
            "spec.rotation: the agent of {member} is too old for it. Renew it by kubectl backlot restart {name}"
        ))
    }

    fn without_others(&self) -> Changes {
        others(self.secret)
            .map(|(key, _)| (format!("{OTHER}{key}"), None))
            .collect()
    }

    /// The secrets that can be replaced. Clients are cut off only by who has said that they need no overlap.
    fn rotatable(&self) -> Vec<String> {
        let (manifest, overlap) = (&self.wanted.manifest, self.wanted.rotation.overlap);
        let secrets = manifest.secrets.iter().filter(|it| match it.rotation {
            Some(Method::Cutover) => overlap.is_zero() || !self.is_bound(&it.name),
            method => method.is_some(),
        });
        secrets.map(|it| it.name.clone()).collect()
    }

    fn is_bound(&self, name: &String) -> bool {
        self.wanted.manifest.binding.password_secret.as_ref() == Some(name)
    }

    fn outcome(&self) -> String {
        let names = &self.record.names;
        let replaced = names.iter().flat_map(|it| [", ", it]).collect::<String>();
        let kept = self.wanted.manifest.secrets.iter();
        let kept = kept.filter(|it| !names.contains(&it.name)).map(|it| {
            let why = match it.rotation {
                None => "the image cannot",
                Some(Method::Cutover) if self.is_bound(&it.name) => "only with overlap: 0s",
                Some(_) => "next time",
            };
            format!("; not {} ({why})", it.name)
        });
        let request = self
            .record
            .request_id
            .iter()
            .flat_map(|it| ["; last requestId ", it]);
        let (kept, request): (String, String) = (kept.collect(), request.collect());
        format!("replaced: the agents' keys{replaced}{kept}{request}")
    }

    fn go_on(&self, phase: Phase, plan: &mut Plan) -> String {
        let doing = match phase {
            Phase::Trust | Phase::Switch | Phase::Retire => "the agents' keys".to_owned(),
            _ => self.record.names.join(", "),
        };
        let doing = format!("rotation of {doing}, step {phase:?}");
        let Some(view) = view(self.secret) else {
            self.make(phase, plan);
            return self.tell(doing, plan);
        };
        if phase == Phase::Overlap {
            let since = self.record.since.unwrap_or(self.snapshot.now);
            let end = after(since, self.wanted.rotation.overlap);
            if end > self.snapshot.now {
                plan.due = Some(end);
                let message =
                    format!("the binding has a new password, and the old one works until {end}");
                if self
                    .wanted
                    .rotation
                    .is_asked(self.record.request_id.as_ref())
                {
                    self.tell(
                        format!("the rotation waits: {message}. Or shorten spec.rotation.overlap"),
                        plan,
                    );
                }
                return message;
            }
        }
        let awaited = self
            .unconfirmed(&view, plan)
            .or_else(|| self.awaited(phase));
        if let Some(why) = awaited {
            return self.tell(format!("{doing}: {why}"), plan);
        }
        self.step(phase, plan);
        self.tell(doing, plan)
    }

    /// Has keys or passwords generated, which adds entries and changes none.
    fn make(&self, phase: Phase, plan: &mut Plan) {
        if let Some(both) = both(self.secret).filter(|_| phase == Phase::Trust) {
            let changes = [(AUTHORITIES.to_owned(), Some(both))].into();
            return self.write(&self.record, changes, plan);
        }
        let next = |name: &String| {
            let mut secrets = self.wanted.manifest.secrets.iter();
            let known = secrets.find(|it| it.name == *name);
            (
                format!("{name}.next"),
                known.map(|it| it.generate).unwrap_or_default(),
            )
        };
        plan.writes.push(Write::ClusterSecret(SecretOrder {
            other_keys: phase == Phase::Trust,
            passwords: self.record.names.iter().map(next).collect(),
            ..build::empty_order(self.wanted)
        }));
    }

    /// The first member that has not confirmed. The kubelets of all such are woken.
    fn unconfirmed(&self, view: &RotationView, plan: &mut Plan) -> Option<String> {
        let mut first = self
            .members()
            .next()
            .is_none()
            .then(|| "no member is there".to_owned());
        for member in self.members() {
            let said = cluster::member_status(self.snapshot, member);
            let said = said.and_then(|it| it.config.rotation.as_ref());
            let why = match said.filter(|it| it.digest == view.digest) {
                Some(said) => said.error.as_ref().map(|it| format!("says: {it}")),
                None => Some("has not confirmed it".to_owned()),
            };
            let Some(why) = why else { continue };
            first.get_or_insert(format!("{} {why}", member.name));
            let (pod, mark) = (self.snapshot.objects.pod(&member.name), &view.digest[..12]);
            let asleep = pod.filter(|it| annotation(*it, labels::ROTATION) != Some(mark));
            plan.writes.extend(asleep.map(|pod| Write::Patch {
                target: Target::of(Kind::Pod, pod),
                patch: json!({"metadata": {"annotations": {labels::ROTATION: mark}}}),
            }));
        }
        first
    }

    /// What else the next step needs.
    fn awaited(&self, phase: Phase) -> Option<String> {
        let (objects, manifest) = (&self.snapshot.objects, &self.wanted.manifest);
        let revisions = self.groups.iter().flat_map(|it| &it.revisions);
        let mut images = revisions.filter_map(|it| self.snapshot.images.get(&it.image));
        if phase == Phase::Retire && images.any(|it| it.manifest.secrets != manifest.secrets) {
            return Some("members are to run one image first".to_owned());
        }
        let name = self.record.names.iter().find(|it| self.is_bound(it))?;
        let bound = objects
            .binding
            .as_ref()
            .and_then(|it| entry(it, "password"));
        (phase == Phase::Use && bound != entry(self.secret, &password_key(name)))
            .then(|| "the binding has the old password".to_owned())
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
                    changes.insert(format!("{OTHER}{key}"), bytes(secret, key));
                    changes.insert(key.to_owned(), Some(other.to_vec()));
                }
                let new = changes.remove(AUTHORITIES).flatten().unwrap_or_default();
                changes.insert(AUTHORITIES.to_owned(), Some([new, signer(secret)].concat()));
                changes.insert(format!("{OTHER}{AUTHORITIES}"), Some(signer(secret)));
                Some(Phase::Switch)
            }
            Phase::Switch => {
                changes = self.without_others();
                changes.insert(AUTHORITIES.to_owned(), Some(signer(secret)));
                Some(Phase::Retire)
            }
            Phase::Retire => {
                next.names = self.rotatable();
                // Whoever had the old Secret may know one that was left there.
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
        let mut secrets = self.wanted.manifest.secrets.iter();
        !self.wanted.rotation.overlap.is_zero()
            && secrets.any(|it| {
                let is_rotated = self.record.names.contains(&it.name);
                is_rotated && self.is_bound(&it.name) && it.rotation == Some(Method::Overlap)
            })
    }
}

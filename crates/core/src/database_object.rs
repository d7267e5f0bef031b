//! Objects that people declare within a Database: what the engine is asked, and what its answer means (docs/objects.md, ADR 23).
//!
//! Invariants: a spec is applied until it is confirmed once, and only compared afterwards; only the very object that it was
//! applied to is dropped, and only with `deletionPolicy: Delete`.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::database::DeletionPolicy;
use backlot_api::database_object::{Applied, DatabaseObjectStatus};
use backlot_api::{DatabaseObject, labels};
use backlot_standard::config;
use backlot_standard::manifest::Manifest;
use backlot_standard::objects::{ObjectAct, ObjectOutput};
use backlot_standard::request::CallReason;
use backlot_standard::verb::Verb;
use jiff::Timestamp;
use kube::ResourceExt as _;
use serde_json::{Map, Value, json};

use crate::model::gates;
use crate::model::reason::{Refusal, ready, refuse};
use crate::model::snapshot::Snapshot;
use crate::operation::Request;
use crate::planning::cluster;
use crate::planning::desired::Wanted;
use crate::records::origin;

/// What a decision about one object may use.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// The time.
    pub now: Timestamp,
    /// The object.
    pub object: &'a DatabaseObject,
    /// Its Database, if there is one.
    pub snapshot: Option<&'a Snapshot>,
    /// What members of that follow, if anything.
    pub wanted: Option<&'a Wanted>,
    /// All of its namespace.
    pub others: &'a [&'a DatabaseObject],
}

/// What is to be done.
#[derive(Debug)]
pub enum Step {
    /// It gets these finalizers.
    Finalize(Vec<String>),
    /// It gets this status.
    Tell(DatabaseObjectStatus),
    /// A member is asked; [`Facts::answered`] says what follows.
    Ask(Question),
    /// Nothing, any more.
    Nothing,
}

/// What a member is asked.
#[derive(Debug)]
pub struct Question {
    /// For what.
    pub act: ObjectAct,
    /// The whole request.
    pub request: Request,
    values: BTreeMap<String, String>,
    cluster_uid: String,
}

impl Facts<'_> {
    /// Decides.
    pub fn step(&self) -> Step {
        let object = self.object;
        let is_deleted = object.metadata.deletion_timestamp.is_some();
        let is_held = object
            .finalizers()
            .iter()
            .any(|it| it == labels::DROP_OBJECT);
        let holds = object.spec.deletion_policy == DeletionPolicy::Delete
            && (!is_deleted || is_held && self.has_to_drop());
        if is_held != holds {
            return self.finalize(holds);
        }
        if is_deleted && !is_held {
            return Step::Nothing;
        }
        match self.question() {
            Ok(question) => Step::Ask(question),
            Err(why) => self.tell(None, Err(why)),
        }
    }

    /// What follows from a member's answer.
    pub fn answered(&self, question: &Question, answer: Result<Option<Value>, String>) -> Step {
        let output = answer.and_then(|it| {
            serde_json::from_value(it.unwrap_or_default())
                .map_err(|error| format!("the image's answer cannot be read: {error}"))
        });
        let output: ObjectOutput = match output {
            Ok(output) => output,
            Err(why) if question.act == ObjectAct::Drop => {
                return self.tell(None, Err(refuse(Reason::DropRefused, why)));
            }
            Err(why) => return self.tell(None, Err(refuse(Reason::RejectedByEngine, why))),
        };
        let what = format!("{} {}", self.object.spec.type_, self.object.engine_name());
        let is_same = output.exists && self.applied().is_some_and(|it| it.id == output.id);
        let drift = drift(&question.values, &output);
        let drifted = |why: String| {
            refuse(
                Reason::Drifted,
                format!("{what} {why}. To apply the spec, give spec.requestId a new value"),
            )
        };
        let (applied, outcome) = match (question.act, drift) {
            (ObjectAct::Drop, _) if is_same => (
                None,
                Err(refuse(
                    Reason::DropRefused,
                    format!("{what} is still there"),
                )),
            ),
            (ObjectAct::Drop, _) => return self.finalize(false),
            (ObjectAct::Apply, Some(why)) => (
                None,
                Err(refuse(Reason::RejectedByEngine, format!("{what} {why}"))),
            ),
            (ObjectAct::Create, Some(why)) if !output.exists => (
                None,
                Err(refuse(Reason::RejectedByEngine, format!("{what} {why}"))),
            ),
            (ObjectAct::Create | ObjectAct::Apply, why) => {
                let (cluster_uid, digest) = (question.cluster_uid.clone(), self.digest());
                (
                    Some(Applied {
                        cluster_uid,
                        id: output.id,
                        digest,
                    }),
                    why.map(drifted).map_or(Ok(()), Err),
                )
            }
            (ObjectAct::Read, None) if is_same => (None, Ok(())),
            (ObjectAct::Read, why) => (
                None,
                Err(drifted(
                    why.unwrap_or("was made anew by somebody".to_owned()),
                )),
            ),
        };
        self.tell(applied, outcome.map(|()| format!("{what} is as declared")))
    }

    fn host(&self) -> Option<&Snapshot> {
        self.snapshot
            .filter(|it| it.database.metadata.deletion_timestamp.is_none())
    }

    /// What was applied in the cluster that the Database is now: a restore in place brings another.
    fn applied(&self) -> Option<&Applied> {
        let cluster = origin::cluster_uid(&self.host()?.database)?;
        let applied = self.object.status.as_ref()?.applied.as_ref();
        applied.filter(|it| it.cluster_uid == *cluster)
    }

    fn digest(&self) -> String {
        gates::hash(&json!([
            self.object.spec.config,
            self.object.spec.request_id
        ]))
    }

    /// Other resources that declare the same.
    fn rivals(&self) -> impl Iterator<Item = &&DatabaseObject> {
        let own = self.object;
        self.others.iter().filter(move |it| {
            (&it.spec.database_name, &it.spec.type_) == (&own.spec.database_name, &own.spec.type_)
                && it.metadata.name != own.metadata.name
                && it.engine_name() == own.engine_name()
        })
    }

    /// Who renames a resource makes one and deletes the other, and wants the data.
    fn has_to_drop(&self) -> bool {
        self.applied().is_some()
            && self
                .rivals()
                .all(|it| it.metadata.deletion_timestamp.is_some())
    }

    fn question(&self) -> Result<Question, Refusal> {
        let (object, name) = (self.object, &self.object.spec.database_name);
        let snapshot = self.host().ok_or_else(|| {
            refuse(
                Reason::DatabaseNotFound,
                format!("spec.databaseName: there is no Database {name} in this namespace"),
            )
        })?;
        let waits = |why| refuse(Reason::ObjectPending, format!("Database {name} {why}"));
        let wanted = self
            .wanted
            .filter(|it| !origin::is_closed(&snapshot.database, &it.manifest));
        let wanted = wanted.ok_or_else(|| waits("does not serve yet"))?;
        let values = || self.values(&wanted.manifest);
        let (act, values) = match self.applied() {
            _ if object.metadata.deletion_timestamp.is_some() => (ObjectAct::Drop, BTreeMap::new()),
            // One that is there, as after a restore, may keep more than the spec would.
            None => (ObjectAct::Create, values()?),
            Some(applied) if applied.digest == self.digest() => (ObjectAct::Read, values()?),
            Some(_) => (ObjectAct::Apply, values()?),
        };
        if snapshot.database.spec.paused && act != ObjectAct::Read {
            return Err(waits("is paused"));
        }
        let config: Vec<_> = values
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        let params = [
            ("act", json!(act)),
            ("kind", json!(object.spec.type_)),
            ("name", json!(object.engine_name())),
            ("config", json!(config)),
            ("id", json!(self.applied().map(|it| &it.id))),
            // Answers are kept for a moment, by their question; after an edit none will do.
            ("version", json!(object.resource_version())),
        ];
        let request = Request {
            id: None,
            member: writer(snapshot, wanted)
                .ok_or_else(|| waits("has no member that takes writes"))?,
            verb: Verb::Object,
            subject: None,
            reason: CallReason::Poll,
            params: params
                .into_iter()
                .map(|(key, value)| (key.to_owned(), value))
                .collect::<Map<_, _>>(),
        };
        Ok(Question {
            act,
            request,
            values,
            cluster_uid: wanted.cluster_uid.clone(),
        })
    }

    /// The settings in the engine's units, if the spec can be applied.
    fn values(&self, manifest: &Manifest) -> Result<BTreeMap<String, String>, Refusal> {
        let (spec, name) = (&self.object.spec, self.object.engine_name());
        let refused = |why: String| refuse(Reason::InvalidObject, format!("spec.{why}"));
        let Some(kind) = manifest.objects.get(&spec.type_) else {
            let kinds = manifest
                .objects
                .keys()
                .cloned()
                .collect::<Vec<_>>()
                .join(" and ");
            let kinds = if kinds.is_empty() { "none" } else { &kinds };
            return Err(refused(format!(
                "type: there is no `{}`; this image of {} has {kinds}",
                spec.type_, manifest.engine
            )));
        };
        let is_part = |it: char| it.is_ascii_alphanumeric() || "_.-".contains(it);
        if !name.starts_with(|it: char| it.is_ascii_alphanumeric()) || !name.chars().all(is_part) {
            return Err(refused(format!(
                "name: `{name}` may have letters and digits, after the first also _ . -"
            )));
        }
        let age = |it: &DatabaseObject| (it.creation_timestamp(), it.name_any());
        if let Some(first) = self.rivals().find(|it| age(it) < age(self.object)) {
            return Err(refused(format!(
                "name: DatabaseObject {} declares the same. Delete one",
                first.name_any()
            )));
        }
        let given: BTreeMap<_, _> = spec
            .config
            .iter()
            .map(|(key, value)| (key.clone(), value.to_string()))
            .collect();
        if let Some((key, error)) = config::check_all(&kind.config, &given).first() {
            return Err(refused(format!("config.{key}: {error}")));
        }
        let typed = |(key, value): (String, String)| match kind
            .config
            .get(&key)
            .and_then(|it| it.typed(Some(&value)).value)
        {
            Some(Value::String(text)) if !text.contains(char::is_whitespace) => Ok((key, text)),
            Some(Value::String(_)) | None => {
                Err(refused(format!("config.{key}: write it without spaces")))
            }
            Some(other) => Ok((key, other.to_string())),
        };
        given.into_iter().map(typed).collect()
    }

    fn finalize(&self, holds: bool) -> Step {
        let mut all = self.object.finalizers().to_vec();
        all.retain(|it| it != labels::DROP_OBJECT);
        all.extend(holds.then(|| labels::DROP_OBJECT.to_owned()));
        Step::Finalize(all)
    }

    fn tell(&self, applied: Option<Applied>, outcome: Result<String, Refusal>) -> Step {
        let (before, generation) = (
            self.object.status.clone().unwrap_or_default(),
            self.object.metadata.generation,
        );
        Step::Tell(DatabaseObjectStatus {
            observed_generation: generation,
            conditions: ready(outcome, &before.conditions, generation, self.now),
            applied: applied.or(before.applied),
        })
    }
}

/// A member that takes writes.
fn writer(snapshot: &Snapshot, wanted: &Wanted) -> Option<String> {
    let groups = snapshot.database.status.iter().flat_map(|it| &it.groups);
    let bound =
        groups.filter(|it| it.bootstrapped && it.component == wanted.manifest.bound_component());
    let mut members = bound.flat_map(|it| &it.members);
    let found = members.find(|member| {
        cluster::member_status(snapshot, member).is_some_and(|it| {
            it.role.as_ref().is_some_and(|it| it.writable)
                && it.health.as_ref().is_some_and(|it| it.ready)
        })
    });
    Some(found?.name.clone())
}

/// How an object is not as wanted.
fn drift(wanted: &BTreeMap<String, String>, output: &ObjectOutput) -> Option<String> {
    let differ = wanted.iter().filter_map(|(key, value)| {
        let has = output.values.get(key).map_or("unset", String::as_str);
        (has != value).then(|| format!("{key} {has}, not {value}"))
    });
    let differ = differ.collect::<Vec<_>>().join("; ");
    if output.exists {
        (!differ.is_empty()).then(|| format!("has {differ}"))
    } else {
        Some("is not there".to_owned())
    }
}

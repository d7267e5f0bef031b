//! Reconciles DatabaseObjects: builds the call of the image's `object` command and interprets its
//! result (docs/how-to/databases/manage-objects.md, ADR 23).
//!
//! Invariants:
//! - A spec is applied until the engine confirms it. After that it is only checked for drift.
//! - Only the exact object that the spec was applied to is dropped, and only with
//!   `deletionPolicy: Delete`.

use std::collections::BTreeMap;
use std::fmt::Display;

use backlot_api::Reason;
use backlot_api::database::DeletionPolicy;
use backlot_api::database_object::{Applied, DatabaseObjectStatus};
use backlot_api::{DatabaseObject, labels};
use backlot_standard::manifest::Manifest;
use backlot_standard::objects::{ObjectAction, ObjectOutput};
use backlot_standard::pass_through::SettingsPolicy;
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
use crate::planning::desired::Desired;
use crate::records::origin;

/// The inputs for reconciling one DatabaseObject.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// The current time.
    pub now: Timestamp,
    /// The resource to reconcile.
    pub object: &'a DatabaseObject,
    /// The observed state of the referenced Database, if it exists.
    pub snapshot: Option<&'a Snapshot>,
    /// The desired state of that Database, if known.
    pub desired: Option<&'a Desired>,
    /// All DatabaseObjects in the namespace.
    pub others: &'a [&'a DatabaseObject],
}

/// The next action for a DatabaseObject.
#[derive(Debug)]
pub enum Step {
    /// Replace the finalizers.
    Finalize(Vec<String>),
    /// Write the status.
    UpdateStatus(DatabaseObjectStatus),
    /// Call a member, and pass the response to [`Facts::handle_response`].
    Call(ObjectCall),
    /// The DatabaseObject is being deleted and needs no cleanup.
    Nothing,
}

/// Why a call of the image's `object` command has no usable output.
#[derive(Debug, thiserror::Error)]
enum ResponseError<E> {
    #[error("{0}")]
    Call(E),
    #[error("cannot parse the output of the database image's `object` command: {0}")]
    Parse(serde_json::Error),
}

/// A call of the image's `object` command.
#[derive(Debug)]
pub struct ObjectCall {
    /// The action that the image's `object` command performs on the object.
    pub action: ObjectAction,
    /// The request to send to a member's agent.
    pub request: Request,
    values: BTreeMap<String, String>,
    cluster_uid: String,
}

impl Facts<'_> {
    /// Decides the next action for the DatabaseObject.
    pub fn step(&self) -> Step {
        let object = self.object;
        let is_deleted = object.metadata.deletion_timestamp.is_some();
        let has_finalizer = object
            .finalizers()
            .iter()
            .any(|it| it == labels::DROP_OBJECT);
        let needs_finalizer = object.spec.deletion_policy == DeletionPolicy::Delete
            && (!is_deleted || has_finalizer && self.has_to_drop());
        if has_finalizer != needs_finalizer {
            return self.finalize(needs_finalizer);
        }
        if is_deleted && !has_finalizer {
            return Step::Nothing;
        }
        match self.question() {
            Ok(question) => Step::Call(question),
            Err(why) => self.update_status(None, Err(why)),
        }
    }

    /// Decides the next action for the DatabaseObject from a member's response.
    pub fn handle_response(
        &self,
        question: &ObjectCall,
        answer: Result<Option<Value>, impl Display>,
    ) -> Step {
        let output = answer.map_err(ResponseError::Call).and_then(|it| {
            serde_json::from_value(it.unwrap_or_default()).map_err(ResponseError::Parse)
        });
        let output: ObjectOutput = match output {
            Ok(output) => output,
            Err(why) if question.action == ObjectAction::Drop => {
                return self.update_status(None, Err(refuse(Reason::DropRefused, why.to_string())));
            }
            Err(why) => {
                return self
                    .update_status(None, Err(refuse(Reason::RejectedByEngine, why.to_string())));
            }
        };
        let description = format!("{} {}", self.object.spec.type_, self.object.engine_name());
        let is_same = output.exists && self.applied().is_some_and(|it| it.id == output.id);
        let drift = drift(&question.values, &output);
        let drifted = |why: String| {
            refuse(
                Reason::Drifted,
                format!(
                    "{description} {why}. To apply the spec, set spec.requestId to a new value"
                ),
            )
        };
        let (applied, outcome) = match (question.action, drift) {
            (ObjectAction::Drop, _) if is_same => (
                None,
                Err(refuse(
                    Reason::DropRefused,
                    format!(
                        "{description} still exists in the database after the attempt to drop it"
                    ),
                )),
            ),
            (ObjectAction::Drop, _) => return self.finalize(false),
            (ObjectAction::Apply, Some(why)) => (
                None,
                Err(refuse(
                    Reason::RejectedByEngine,
                    format!("{description} {why}"),
                )),
            ),
            (ObjectAction::Create, Some(why)) if !output.exists => (
                None,
                Err(refuse(
                    Reason::RejectedByEngine,
                    format!("{description} {why}"),
                )),
            ),
            (ObjectAction::Create | ObjectAction::Apply, why) => {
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
            (ObjectAction::Read, None) if is_same => (None, Ok(())),
            (ObjectAction::Read, why) => (
                None,
                Err(drifted(
                    why.unwrap_or(
                        "was dropped and re-created in the engine outside this DatabaseObject"
                            .to_owned(),
                    ),
                )),
            ),
        };
        self.update_status(
            applied,
            outcome.map(|()| format!("{description} matches the spec")),
        )
    }

    fn live_database(&self) -> Option<&Snapshot> {
        self.snapshot
            .filter(|it| it.database.metadata.deletion_timestamp.is_none())
    }

    /// Returns the spec version that was last applied to the engine. `None` if nothing was applied,
    /// or if an in-place restore has replaced the data since.
    fn applied(&self) -> Option<&Applied> {
        let cluster = origin::cluster_uid(&self.live_database()?.database)?;
        let applied = self.object.status.as_ref()?.applied.as_ref();
        applied.filter(|it| it.cluster_uid == *cluster)
    }

    fn digest(&self) -> String {
        gates::hash(&json!([
            self.object.spec.config,
            self.object.spec.request_id
        ]))
    }

    /// Returns the other DatabaseObjects that declare the same object in the database engine.
    fn duplicates(&self) -> impl Iterator<Item = &&DatabaseObject> {
        let own = self.object;
        self.others.iter().filter(move |it| {
            (&it.spec.database_name, &it.spec.type_) == (&own.spec.database_name, &own.spec.type_)
                && it.metadata.name != own.metadata.name
                && it.engine_name() == own.engine_name()
        })
    }

    /// Whether deleting the DatabaseObject must also drop the object in the database engine. It
    /// must not while another DatabaseObject declares the same object, as happens when a user
    /// renames the resource.
    fn has_to_drop(&self) -> bool {
        self.applied().is_some()
            && self
                .duplicates()
                .all(|it| it.metadata.deletion_timestamp.is_some())
    }

    fn question(&self) -> Result<ObjectCall, Refusal> {
        let (object, name) = (self.object, &self.object.spec.database_name);
        let snapshot = self.live_database().ok_or_else(|| {
            refuse(
                Reason::DatabaseNotFound,
                format!("spec.databaseName: Database {name} does not exist in this namespace"),
            )
        })?;
        let pending = |why| refuse(Reason::ObjectPending, format!("Database {name} {why}"));
        let desired = self
            .desired
            .filter(|it| !origin::is_closed(snapshot, &it.manifest));
        let desired = desired.ok_or_else(|| pending("is not accepting clients yet"))?;
        let values = || self.values(&desired.manifest);
        let (act, values) = match self.applied() {
            _ if object.metadata.deletion_timestamp.is_some() => {
                (ObjectAction::Drop, BTreeMap::new())
            }
            // `Create` leaves an existing object unchanged. After a restore, for example, the
            // object may retain more data than the spec would.
            None => (ObjectAction::Create, values()?),
            Some(applied) if applied.digest == self.digest() => (ObjectAction::Read, values()?),
            Some(_) => (ObjectAction::Apply, values()?),
        };
        if snapshot.database.spec.paused && act != ObjectAction::Read {
            return Err(pending("is paused"));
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
            // Responses are cached briefly by request. The version invalidates them after an edit.
            ("version", json!(object.resource_version())),
        ];
        let request = Request {
            id: None,
            member: writer(snapshot, desired)
                .ok_or_else(|| pending("has no member that accepts writes"))?,
            verb: Verb::Object,
            subject: None,
            reason: CallReason::Poll,
            params: params
                .into_iter()
                .map(|(key, value)| (key.to_owned(), value))
                .collect::<Map<_, _>>(),
        };
        Ok(ObjectCall {
            action: act,
            request,
            values,
            cluster_uid: desired.cluster_uid.clone(),
        })
    }

    /// Validates the DatabaseObject's spec and returns its settings, converted to the engine's
    /// units.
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
                "type: unknown type `{}`; this image of {} supports these object types: {kinds}",
                spec.type_, manifest.engine
            )));
        };
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "_.-".contains(it);
        if !name.starts_with(|it: char| it.is_ascii_alphanumeric()) || !name.chars().all(is_allowed)
        {
            return Err(refused(format!(
                "name: `{name}` must start with a letter or digit, and contain only letters, \
                 digits, `_`, `.` and `-`"
            )));
        }
        let age = |it: &DatabaseObject| (it.creation_timestamp(), it.name_any());
        if let Some(first) = self.duplicates().find(|it| age(it) < age(self.object)) {
            return Err(refused(format!(
                "name: DatabaseObject {} declares the same object. Delete one of the two",
                first.name_any()
            )));
        }
        let settings: BTreeMap<_, _> = spec
            .config
            .iter()
            .map(|(key, value)| (key.clone(), value.to_string()))
            .collect();
        // A class can deny settings of objects, but cannot allow their restricted ones.
        let class = self.snapshot.and_then(|it| it.class.as_ref());
        let policy = SettingsPolicy {
            deny: class.map_or(vec![], |it| it.spec.settings.deny.clone()),
            allow: vec![],
        };
        for (key, value) in &settings {
            let checked = kind.schema().check(key, value, &policy);
            checked.map_err(|error| refused(format!("config.{key}: {error}")))?;
        }
        let typed = |(key, value): (String, String)| match kind
            .schema()
            .get(&key)
            .and_then(|it| it.typed(Some(&value)).value)
        {
            Some(Value::String(text)) if !text.contains(char::is_whitespace) => Ok((key, text)),
            Some(Value::String(_)) | None => Err(refused(format!(
                "config.{key}: write the value without spaces"
            ))),
            Some(other) => Ok((key, other.to_string())),
        };
        settings.into_iter().map(typed).collect()
    }

    fn finalize(&self, needs_finalizer: bool) -> Step {
        let mut all = self.object.finalizers().to_vec();
        all.retain(|it| it != labels::DROP_OBJECT);
        all.extend(needs_finalizer.then(|| labels::DROP_OBJECT.to_owned()));
        Step::Finalize(all)
    }

    fn update_status(&self, applied: Option<Applied>, outcome: Result<String, Refusal>) -> Step {
        let (before, generation) = (
            self.object.status.clone().unwrap_or_default(),
            self.object.metadata.generation,
        );
        Step::UpdateStatus(DatabaseObjectStatus {
            observed_generation: generation,
            conditions: ready(outcome, &before.conditions, generation, self.now),
            applied: applied.or(before.applied),
        })
    }
}

/// Returns a ready member that accepts writes.
fn writer(snapshot: &Snapshot, desired: &Desired) -> Option<String> {
    let groups = snapshot.database.status.iter().flat_map(|it| &it.groups);
    let bound =
        groups.filter(|it| it.bootstrapped && it.component == desired.manifest.bound_component());
    let mut members = bound.flat_map(|it| &it.members);
    let found = members.find(|member| {
        cluster::member_status(snapshot, member).is_some_and(|it| {
            it.role.as_ref().is_some_and(|it| it.writable)
                && it.health.as_ref().is_some_and(|it| it.ready)
        })
    });
    Some(found?.name.clone())
}

/// Describes how the engine object differs from the desired settings; `None` if it matches.
fn drift(desired: &BTreeMap<String, String>, output: &ObjectOutput) -> Option<String> {
    let differences = desired.iter().filter_map(|(key, value)| {
        let actual = output.values.get(key).map_or("unset", String::as_str);
        (actual != value).then(|| format!("{key} {actual}, not {value}"))
    });
    let differences = differences.collect::<Vec<_>>().join("; ");
    if output.exists {
        (!differences.is_empty()).then(|| format!("has {differences}"))
    } else {
        Some("does not exist".to_owned())
    }
}

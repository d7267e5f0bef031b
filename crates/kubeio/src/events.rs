//! Publishes Kubernetes events, which `kubectl describe` shows as an object's history.
//!
//! The recorder in `kube` merges events with the same reason into a series and keeps only the first
//! message. This module publishes each event separately, for example one per joining member.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::Client;
use kube::api::{Api, ObjectMeta, PostParams};

/// Number of characters to which a message is truncated, because the API server limits its size.
const MAX_NOTE_CHARS: usize = 1000;
/// Period in which [`Events::warn_once`] publishes a warning only once.
const REPEAT_SECONDS: i64 = 600;

/// The content of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventContent {
    /// Whether the event type is `Warning` rather than `Normal`.
    pub is_warning: bool,
    /// A stable, machine-readable reason in CamelCase.
    pub reason: String,
    /// A human-readable message.
    pub note: String,
}

/// Publishes events on a best-effort basis. A failure is logged and not retried.
#[derive(Clone)]
pub struct Events {
    client: Client,
    reporter: &'static str,
}

impl Events {
    /// Creates a publisher that names `reporter` as the reporting controller.
    pub fn new(client: Client, reporter: &'static str) -> Self {
        Self { client, reporter }
    }

    /// Publishes one event about an object.
    pub async fn publish(&self, object: &ObjectReference, content: EventContent) {
        self.create(object, content, Timestamp::now().as_nanosecond())
            .await;
    }

    /// Publishes a warning, unless any replica has recently published the same one.
    pub async fn warn_once(&self, object: &ObjectReference, reason: &str, note: String) {
        // Duplicates have the same name, so the API server drops them.
        let mut hasher = DefaultHasher::new();
        let period = Timestamp::now().as_second() / REPEAT_SECONDS;
        (&object.uid, reason, &note, period).hash(&mut hasher);
        let content = EventContent {
            is_warning: true,
            reason: reason.to_owned(),
            note,
        };
        self.create(object, content, hasher.finish().into()).await;
    }

    async fn create(&self, object: &ObjectReference, content: EventContent, id: i128) {
        let now = Timestamp::now();
        let name = object.name.clone().unwrap_or_default();
        let namespace = object
            .namespace
            .clone()
            .unwrap_or_else(|| "default".to_owned());
        let event = Event {
            metadata: ObjectMeta {
                name: Some(format!("{name}.{id:x}")),
                namespace: Some(namespace.clone()),
                ..ObjectMeta::default()
            },
            action: Some("Reconcile".to_owned()),
            event_time: Some(MicroTime(now)),
            note: Some(content.note.chars().take(MAX_NOTE_CHARS).collect()),
            reason: Some(content.reason),
            regarding: Some(object.clone()),
            reporting_controller: Some(format!("backlot.dev/{}", self.reporter)),
            reporting_instance: Some(format!("backlot-{}", self.reporter)),
            type_: Some(
                if content.is_warning {
                    "Warning"
                } else {
                    "Normal"
                }
                .to_owned(),
            ),
            ..Event::default()
        };
        let api: Api<Event> = Api::namespaced(self.client.clone(), &namespace);
        if let Err(error) = api.create(&PostParams::default(), &event).await {
            tracing::debug!(
                object = name,
                error = crate::errors::describe(&error),
                "cannot publish a Kubernetes event"
            );
        }
    }
}

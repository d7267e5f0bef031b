//! Events: what happened, once each, as a readable story in `kubectl describe`.
//!
//! kube's own recorder folds events of one reason into a series and keeps the first text; here each
//! member's joining is a line.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::Client;
use kube::api::{Api, ObjectMeta, PostParams};

/// Longest text of an event that the API server takes.
const LONGEST_NOTE: usize = 1000;
/// Period in which [`Events::warn_once`] publishes a warning only once.
const REPEAT_SECONDS: i64 = 600;

/// What happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct News {
    /// Whether a person should look.
    pub is_warning: bool,
    /// CamelCase, stable.
    pub reason: String,
    /// For people.
    pub note: String,
}

/// Writes events; one that cannot be written is lost, and said in the log.
#[derive(Clone)]
pub struct Events {
    client: Client,
    reporter: &'static str,
}

impl Events {
    /// Events of the controllers that are called `reporter`.
    pub fn new(client: Client, reporter: &'static str) -> Self {
        Self { client, reporter }
    }

    /// Writes one event about an object.
    pub async fn publish(&self, object: &ObjectReference, news: News) {
        self.create(object, news, Timestamp::now().as_nanosecond())
            .await;
    }

    /// Publishes a warning, unless any replica has recently published the same one.
    pub async fn warn_once(&self, object: &ObjectReference, reason: &str, note: String) {
        // Duplicates have the same name, so the API server drops them.
        let mut hasher = DefaultHasher::new();
        let period = Timestamp::now().as_second() / REPEAT_SECONDS;
        (&object.uid, reason, &note, period).hash(&mut hasher);
        let news = News {
            is_warning: true,
            reason: reason.to_owned(),
            note,
        };
        self.create(object, news, hasher.finish().into()).await;
    }

    async fn create(&self, object: &ObjectReference, news: News, id: i128) {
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
            note: Some(news.note.chars().take(LONGEST_NOTE).collect()),
            reason: Some(news.reason),
            regarding: Some(object.clone()),
            reporting_controller: Some(format!("backlot.dev/{}", self.reporter)),
            reporting_instance: Some(format!("backlot-{}", self.reporter)),
            type_: Some(if news.is_warning { "Warning" } else { "Normal" }.to_owned()),
            ..Event::default()
        };
        let api: Api<Event> = Api::namespaced(self.client.clone(), &namespace);
        if let Err(error) = api.create(&PostParams::default(), &event).await {
            tracing::debug!(
                object = name,
                error = crate::errors::describe(&error),
                "event not written"
            );
        }
    }
}

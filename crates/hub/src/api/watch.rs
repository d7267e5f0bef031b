//! Serves watch requests by following the in-memory log of recent changes to the hub's cached
//! objects.
//!
//! Invariant: there is no per-watcher queue. A watcher that falls too far behind receives 410 Gone
//! and must list again.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use futures::{StreamExt as _, stream};
use http::StatusCode;
use http::header::CONTENT_TYPE;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout_at};

use super::kinds::{Format, Served};
use super::selection::{Options, Selection};
use crate::access::Access;
use crate::context::Hub;
use crate::failure::Failure;
use crate::view::Change;

const MAX_TIMEOUT_SECONDS: u64 = 1800;
const BOOKMARK_INTERVAL: Duration = Duration::from_mins(1);

pub(super) struct Watch<K> {
    pub hub: Arc<Hub>,
    pub access: Access,
    pub selection: Selection<K>,
    pub format: Format,
}

pub(super) fn expired() -> Failure {
    Failure::new(StatusCode::GONE, "too old resource version")
}

impl<K: Served> Watch<K> {
    /// Starts streaming watch events.
    ///
    /// # Errors
    ///
    /// Fails if the resource version is invalid or an access review for the initial events fails.
    pub async fn start(self, options: &Options) -> Result<Response, Failure> {
        let from = options.revision()?;
        let format = self.format;
        let (current, all) = K::store(&self.hub.view).list();
        let (cursor, first) = if options.send_initial_events.unwrap_or(from.is_none()) {
            (
                current,
                self.access
                    .visible(self.selection.filter_entries(all))
                    .await?,
            )
        } else {
            (from.unwrap_or(current), vec![])
        };
        let first = first
            .into_iter()
            .map(move |it| event("ADDED", &format.one(&*it)));
        // Informers that stream their initial list wait for this bookmark (KEP-3157).
        let end = (options.send_initial_events == Some(true))
            .then(|| bookmark::<K>(cursor, &json!({"k8s.io/initial-events-end": "true"})));
        let has_bookmarks = options.allow_watch_bookmarks && format == Format::Objects;
        let later = stream::unfold(Some((self, cursor)), move |state| async move {
            let (watch, mut cursor) = state?;
            Some(match watch.next(&mut cursor, has_bookmarks).await {
                Ok(line) => (line, Some((watch, cursor))),
                Err(failure) => (event("ERROR", &failure.status()), None),
            })
        });
        let seconds = options
            .timeout_seconds
            .filter(|it| (1..MAX_TIMEOUT_SECONDS).contains(it))
            .unwrap_or(MAX_TIMEOUT_SECONDS);
        let lines = stream::iter(first.chain(end))
            .chain(later)
            .take_until(sleep(Duration::from_secs(seconds)));
        Ok((
            [(CONTENT_TYPE, "application/json")],
            Body::from_stream(lines.map(Ok::<_, Infallible>)),
        )
            .into_response())
    }

    async fn next(&self, cursor: &mut u64, has_bookmarks: bool) -> Result<String, Failure> {
        let mut due = Instant::now() + BOOKMARK_INTERVAL;
        loop {
            match timeout_at(due, K::store(&self.hub.view).after(*cursor)).await {
                Err(_) if has_bookmarks => return Ok(bookmark::<K>(*cursor, &json!({}))),
                Err(_) => due += BOOKMARK_INTERVAL,
                Ok(change) => {
                    let change = change.ok_or_else(expired)?;
                    *cursor = change.revision;
                    if let Some((kind, object)) = self.selected(change)
                        && self
                            .access
                            .can_see(object.site(), object.namespace_or_empty())
                            .await?
                    {
                        return Ok(event(kind, &self.format.one(&*object)));
                    }
                }
            }
        }
    }

    /// Converts a change to a watch event. An object that starts to match the selectors is `ADDED`,
    /// and an object that stops matching is `DELETED`.
    fn selected(&self, change: Change<K>) -> Option<(&'static str, Arc<K>)> {
        match [change.before, change.after].map(|it| it.filter(|it| self.selection.matches(it))) {
            [None, None] => None,
            [None, Some(after)] => Some(("ADDED", after)),
            [Some(_), Some(after)] => Some(("MODIFIED", after)),
            [Some(mut before), None] => {
                Arc::make_mut(&mut before).meta_mut().resource_version =
                    Some(change.revision.to_string());
                Some(("DELETED", before))
            }
        }
    }
}

fn event(kind: &str, object: &Value) -> String {
    format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n")
}

fn bookmark<K: Served>(revision: u64, annotations: &Value) -> String {
    let metadata = json!({"resourceVersion": revision.to_string(), "annotations": annotations});
    event(
        "BOOKMARK",
        &json!({"apiVersion": K::api_version(&()), "kind": K::kind(&()), "metadata": metadata}),
    )
}

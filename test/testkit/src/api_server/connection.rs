//! A client connection with its own injected faults, cache staleness and request log.
//!
//! Invariant: connections affect each other only through the stored objects.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

use super::ApiServer;
use crate::fault::{Fault, Plan, Recorded, When};

/// A connection to an [`ApiServer`]. Clones are the same connection.
#[derive(Clone)]
pub struct Connection {
    server: ApiServer,
    shared: Arc<Mutex<Shared>>,
    crash: Arc<tokio::sync::watch::Sender<bool>>,
}

#[derive(Default)]
struct Shared {
    plan: Plan,
    record: Vec<Recorded>,
    requests: u64,
    writes: u64,
    dead: Option<Fault>,
    frozen: Option<u64>,
}

impl Connection {
    pub(super) fn new(server: ApiServer) -> Self {
        Self {
            server,
            shared: Arc::default(),
            crash: Arc::new(tokio::sync::watch::Sender::new(false)),
        }
    }

    /// Returns a client that uses this connection. Must be called within a tokio runtime.
    pub fn client(&self) -> kube::Client {
        kube::Client::new(self.clone(), "default")
    }

    /// The server at the other end.
    pub fn server(&self) -> &ApiServer {
        &self.server
    }

    /// Schedules `fault` for the requests that `when` selects.
    pub fn inject(&self, when: When, fault: Fault) {
        self.shared().plan.add(when, fault);
    }

    /// Removes all scheduled faults and reopens a crashed connection.
    pub fn heal(&self) {
        let mut shared = self.shared();
        shared.plan.clear();
        shared.dead = None;
        self.crash.send_replace(false);
    }

    /// Pins cached reads (`resourceVersion=0`) and watches on this connection to the current
    /// revision. Consistent reads are not affected.
    pub fn freeze_cache(&self) {
        let revision = self.server.state().store.revision();
        self.shared().frozen = Some(revision);
    }

    /// Ends [`Self::freeze_cache`]: watches catch up.
    pub fn thaw_cache(&self) {
        self.shared().frozen = None;
        self.server.signal(|signals| signals.changes += 1);
    }

    /// The requests recorded on this connection.
    pub fn recorded(&self) -> Vec<Recorded> {
        self.shared().record.clone()
    }

    /// The recorded writes.
    pub fn writes(&self) -> Vec<Recorded> {
        self.recorded()
            .into_iter()
            .filter(Recorded::is_write)
            .collect()
    }

    /// Clears the request log. The counters that trigger faults are not reset.
    pub fn clear_record(&self) {
        self.shared().record.clear();
    }

    /// Whether [`Fault::CrashAfter`] or [`Fault::StopAfter`] has crashed the client.
    pub fn crashed(&self) -> bool {
        self.shared().dead.is_some()
    }

    /// Waits until an injected fault crashes the client.
    pub async fn crash(&self) {
        let mut receiver = self.crash.subscribe();
        // The sender lives as long as `self`.
        let _ = receiver.wait_for(|crashed| *crashed).await;
    }

    pub(super) fn visible_revision(&self) -> Option<u64> {
        self.shared().frozen
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the request and returns its sequence number and the fault to inject, if any.
    pub(super) fn admit(
        &self,
        parts: &http::request::Parts,
        body: &Bytes,
    ) -> Result<(u64, Option<Fault>), Fault> {
        let mut shared = self.shared();
        if let Some(dead) = shared.dead {
            return Err(dead);
        }
        let query = parts.uri.query().unwrap_or_default().to_owned();
        shared.requests += 1;
        let number = shared.requests;
        let is_write = !matches!(parts.method, Method::GET | Method::HEAD)
            && !is_dry_run(&parts.method, &query, body);
        shared.writes += u64::from(is_write);
        let write = is_write.then_some(shared.writes);
        let path = parts.uri.path().to_owned();
        let fault = shared.plan.take(number, write, &parts.method, &path);
        shared.record.push(Recorded {
            number,
            write,
            method: parts.method.clone(),
            path,
            watch: query
                .split('&')
                .any(|pair| pair == "watch=true" || pair == "watch=1"),
            query,
            request_bytes: body.len(),
            answer_bytes: 0,
            status: None,
            changed: false,
            body: serde_json::from_slice(body).ok(),
            fault,
        });
        Ok((number, fault))
    }

    pub(super) fn update_record(&self, number: u64, note: impl FnOnce(&mut Recorded)) {
        if let Some(recorded) = self
            .shared()
            .record
            .iter_mut()
            .rfind(|recorded| recorded.number == number)
        {
            note(recorded);
        }
    }

    pub(super) fn mark_crashed(&self, how: Fault) {
        self.shared().dead = Some(how);
        self.crash.send_replace(true);
        self.server.signal(|signals| signals.changes += 1);
    }
}

/// Whether the request is a dry run. A DELETE with a body carries the option in that body.
fn is_dry_run(method: &Method, query: &str, body: &Bytes) -> bool {
    let options: Value = serde_json::from_slice(body).unwrap_or_default();
    if *method == Method::DELETE && !body.is_empty() {
        options["dryRun"] == json!(["All"])
    } else {
        query.contains("dryRun=All")
    }
}

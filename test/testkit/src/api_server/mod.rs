//! An in-memory Kubernetes API server for operator tests.
//!
//! The server handles real `kube::Client`s without sockets. It implements revisions, conflicts,
//! field ownership, finalizers and watches. Controllers are in [`crate::simulated`].
//!
//! Invariant: the same requests in the same order produce identical responses.

mod call;
mod connection;
mod delete;
mod direct;
mod discovery;
mod error;
mod fields;
mod http_service;
mod kinds;
mod managed;
mod merge;
mod patch;
mod read;
mod resource;
mod scale;
mod schema;
mod selector;
mod state;
mod store;
mod watch;
mod write;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use http::{Method, StatusCode};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

pub use connection::Connection;
pub use direct::Refused;
pub(crate) use direct::Stored;
pub use http_service::ConnectionError;
pub(crate) use kinds::parse_quantity;
pub(crate) use selector::label_selector_matches;

use call::Call;
use error::ApiError;
use state::{ApiResult, State};
use watch::{Signals, Watch};

/// An in-memory API server. Clones share the same state.
#[derive(Clone)]
pub struct ApiServer {
    state: Arc<Mutex<State>>,
    signals: Arc<tokio::sync::watch::Sender<Signals>>,
    /// The field manager of direct writes.
    field_manager: &'static str,
}

impl Default for ApiServer {
    fn default() -> Self {
        Self::new()
    }
}

impl ApiServer {
    /// A server with the namespaces `default` and `kube-system` and nothing else.
    pub fn new() -> Self {
        Self::in_world(0)
    }

    /// Like [`Self::new`], but UIDs start with `world` in hexadecimal. Servers with different
    /// numbers never share a UID.
    pub fn in_world(world: u32) -> Self {
        let server = Self {
            state: Arc::new(Mutex::new(State::new(world))),
            signals: Arc::new(tokio::sync::watch::Sender::default()),
            field_manager: "test",
        };
        server.create_namespace("default");
        server.create_namespace("kube-system");
        server
    }

    /// Opens a connection with its own request log and faults.
    pub fn connect(&self) -> Connection {
        Connection::new(self.clone())
    }

    /// A client over a new connection. Must be called within a tokio runtime.
    pub fn client(&self) -> kube::Client {
        self.connect().client()
    }

    /// The server's clock: creation and deletion times.
    pub fn now(&self) -> Timestamp {
        self.state().clock
    }

    /// Advances the clock. This does not change any object.
    pub fn advance(&self, by: SignedDuration) {
        let mut state = self.state();
        state.clock = state.clock.checked_add(by).unwrap_or(state.clock);
    }

    /// The latest revision, which increases with each stored change.
    pub fn revision(&self) -> u64 {
        self.state().store.revision()
    }

    /// Sends a bookmark to every watch that allows them.
    pub fn send_bookmarks(&self) {
        self.signal(|signals| signals.bookmarks += 1);
    }

    /// Ends every running watch with 410 Gone.
    pub fn expire_watches(&self) {
        self.signal(|signals| signals.expirations += 1);
    }

    /// Closes every watch without an error event, as a server restart does.
    pub fn drop_watches(&self) {
        self.signal(|signals| signals.drops += 1);
    }

    /// Discards past revisions. Watches and paginated lists that start from them get 410 Gone.
    pub fn compact(&self) {
        self.state().store.compact();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn signal(&self, change: impl FnOnce(&mut Signals)) {
        self.signals.send_modify(change);
    }

    /// Handles a request. Cached reads use the revision that is visible to `connection`.
    fn reply(
        &self,
        parts: &http::request::Parts,
        body: Bytes,
        connection: &Connection,
    ) -> Result<Reply, ApiError> {
        let cached = connection.visible_revision();
        let mut state = self.state();
        if parts.method == Method::GET
            && let Some(document) = discovery::answer(&state.registry, parts.uri.path())
        {
            return Ok(Reply::Object(StatusCode::OK, document));
        }
        let call = Call::parse(&state.registry, parts, body)?;
        if call.method == Method::GET && call.name.is_empty() && call.query.is_true("watch") {
            let watch = Watch::start(&state, call, connection.clone(), self.signals.subscribe())?;
            return Ok(Reply::Watch(Box::new(watch)));
        }
        let before = state.store.revision();
        let answer = answer(&mut state, &call, cached);
        let changed = state.store.revision() != before;
        drop(state);
        if changed {
            self.signal(|signals| signals.changes += 1);
        }
        answer.map(|(status, value)| Reply::Object(status, value))
    }
}

/// A successful response.
pub(crate) enum Reply {
    /// One document.
    Object(StatusCode, Value),
    /// A stream of changes.
    Watch(Box<Watch>),
}

/// Handles any request except a watch. If set, `cached` is the revision for cached reads.
fn answer(state: &mut State, call: &Call, cached: Option<u64>) -> ApiResult {
    match (
        &call.method,
        call.subresource.as_str(),
        call.name.is_empty(),
    ) {
        (&Method::GET, "" | "status", false) => read::get(state, call, cached),
        (&Method::GET, "", true) => read::list(state, call, cached),
        (&Method::POST, "", true) => write::create(state, call),
        (&Method::PUT, "" | "status", false) => write::update(state, call),
        (&Method::PATCH, "" | "status", false) => patch::patch(state, call),
        (&Method::DELETE, "", false) => delete::one(state, call),
        (&Method::DELETE, "", true) => delete::collection(state, call),
        (_, "scale", false) => scale::scale(state, call),
        (&Method::POST, "binding", false) => write::bind(state, call),
        (&Method::POST, "eviction", false) => delete::evict(state, call),
        (_, "" | "status", _) => Err(ApiError::method_not_allowed()),
        _ => Err(ApiError::no_such_path()),
    }
}

//! The state of the console, and the user of one request.

use std::sync::{Arc, OnceLock};

use axum::Extension;
use axum::extract::FromRequestParts;
use axum::response::{IntoResponse, Response};
use backlot_api::Database;
use backlot_api::fleet::Address;
use backlot_client::members::{self, Inspections, Query};
use backlot_core::model::names::is_dns_label;
use http::request::Parts;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use maud::{Markup, html};

use crate::auth::Authenticator;
use crate::backend::{Backend, Purpose, Scope, User, tenant};
use crate::failure::Failure;
use crate::html::layout::{self, Page};
use crate::memory::{MemoryBudget, Reservation};
use crate::prometheus::Prometheus;

/// The configuration of a console.
pub struct Console {
    /// The source of Databases.
    pub backend: Arc<dyn Backend>,
    /// How users are identified.
    pub authenticator: Authenticator,
    /// The source of graphs. Without it, graphs show only the values since the page was opened.
    pub prometheus: Option<Prometheus>,
    /// The memory for open requests. Other parts of the process may share it.
    pub memory: Arc<MemoryBudget>,
}

/// A request extension through which the router keeps a request's memory reserved for its response.
pub(crate) struct RequestMemory {
    pub budget: Arc<MemoryBudget>,
    /// Set once the user is known.
    pub reservation: OnceLock<Arc<Reservation>>,
}

/// The authenticated user of a request.
pub(crate) struct Caller {
    pub console: Arc<Console>,
    pub user: User,
    pub scope: Box<dyn Scope>,
    reservation: Arc<Reservation>,
    can_sign_out: bool,
}

impl FromRequestParts<Arc<Console>> for Caller {
    type Rejection = Response;

    async fn from_request_parts(
        parts: &mut Parts,
        console: &Arc<Console>,
    ) -> Result<Self, Response> {
        let (mut user, can_sign_out) = console.authenticator.identify(&parts.headers).await?;
        let memory = Extension::<Arc<RequestMemory>>::from_request_parts(parts, console).await;
        let memory = memory.map_err(IntoResponse::into_response)?;
        let reservation = memory.budget.reserve(tenant(user.name()));
        let reservation = reservation.map_err(Failure::into_response)?;
        let reservation = Arc::clone(memory.reservation.get_or_init(|| reservation));
        let scope = Arc::clone(&console.backend).scope(&user);
        user.client = reservation.limit(user.client);
        Ok(Self {
            console: Arc::clone(console),
            scope: scope.map_err(Failure::into_response)?,
            user,
            reservation,
            can_sign_out,
        })
    }
}

impl Caller {
    pub fn is_hub(&self) -> bool {
        self.console.backend.is_hub()
    }

    /// Returns a client for the Database's cluster if the user may use it for `purpose`.
    pub async fn client(&self, purpose: Purpose, at: &Address) -> Result<Client, Failure> {
        // The names become part of URL paths and of Prometheus queries.
        let names = [&at.site, &at.namespace, &at.name];
        if let Some(name) = names.into_iter().find(|it| !is_dns_label(it)) {
            return Err(Failure::bad_request(format!(
                "`{name}` is not a valid name: use a-z, 0-9 and -"
            )));
        }
        let client = self.scope.client(purpose, at).await?;
        Ok(self.reservation.limit(client))
    }

    /// Reserves memory for the copies that planning a change makes of `database`.
    pub fn reserve_for_change(&self, database: &Database) -> Result<(), Failure> {
        // Measured: a dialog peaked at 3.5 times the estimate for reading the Database once.
        const COPIES: usize = 4;
        let json = serde_json::to_vec(database).unwrap_or_default();
        Ok((0..COPIES).try_for_each(|_| self.reservation.add_decoded(&json))?)
    }

    /// Queries the agents of `pods`. Fails with 429 if their reports exceed the memory budget.
    pub async fn inspect(
        &self,
        client: &Client,
        pods: &[Pod],
        query: Query,
    ) -> Result<Inspections, Failure> {
        let connections = pods.len().min(members::MAX_CONCURRENT_INSPECTIONS);
        self.reservation.add_websockets(connections)?;
        let rejection = OnceLock::new();
        let admit = |chunk: &[u8]| {
            let added = self.reservation.add_decoded(chunk);
            added.map_err(|it| rejection.set(it)).is_ok()
        };
        let all = members::inspect_within(client, pods, query, &admit).await;
        rejection.into_inner().map_or(Ok(all), |it| Err(it.into()))
    }

    /// Returns the name of a Database as users know it: with its site only if there are several.
    pub fn name_of(&self, at: &Address) -> String {
        if self.is_hub() {
            at.to_string()
        } else {
            format!("{}/{}", at.namespace, at.name)
        }
    }

    /// Returns a link to the page of a Database.
    pub fn link(&self, at: &Address) -> Markup {
        html! { a href=(layout::path(at)) { (self.name_of(at)) } }
    }

    pub fn page(&self, title: &str, content: &Markup) -> Page {
        let header = html! {
            (layout::navigation(title, self.is_hub()))
            form.account method="post" action="/sign-out" {
                span { (self.user.name()) }
                @if self.can_sign_out { button { "Sign out" } }
            }
        };
        layout::page(title, &header, content)
    }
}

//! The console: server-rendered pages with which developers and DBAs operate Databases (ADR 81).
//!
//! The same pages run in `kubectl backlot ui`, in a pod of a single cluster, and in the hub. An
//! [`Authenticator`] identifies the user, and a [`Backend`] provides the Databases and the
//! Kubernetes clients for that user. `changes` preview and apply every write to a Database.
//! `pages` only read, except that `pages::rollouts` writes DatabaseRollouts.
//!
//! Invariants: Kubernetes makes every authorization decision. The console stores nothing except
//! sessions, and its pages load nothing from other hosts.
//!
//! ```no_run
//! use backlot_console::cluster::Cluster;
//! use backlot_console::{Authenticator, Console};
//!
//! # fn example(own: kube::Client, anonymous: kube::Client) {
//! let router = backlot_console::app(Console {
//!     backend: Cluster::start(own, vec![], "backlot-system".to_owned()),
//!     authenticator: Authenticator::tokens(anonymous),
//!     prometheus: None,
//!     memory: Default::default(),
//! });
//! # }
//! ```

pub mod auth;
pub mod backend;
pub mod cluster;
pub mod limiter;
pub mod memory;

mod caller;
mod changes;
mod failure;
mod html;
mod loaded_database;
mod pages;
mod problems;
mod prometheus;
mod routes;

pub use auth::Authenticator;
pub use backend::Backend;
pub use caller::Console;
pub use failure::Failure;
pub use prometheus::Prometheus;
pub use routes::app;

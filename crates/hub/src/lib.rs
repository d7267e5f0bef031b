//! The hub provides a single view of the Databases at all sites, rollouts, links and a console (ADR
//! 25).
//!
//! [`sites`] populates the [`view`]. [`api`] and `console` serve the part of the view that a user is
//! authorized to see. [`rollouts`] updates Database specs at the sites, [`links`] coordinates
//! replication, and [`meters`] records usage. The decision logic is in `backlot_core::fleet` and
//! `backlot_core::link`.
//!
//! Invariant: no site depends on the hub. The hub persists no copy of a Database, and it makes only
//! writes that a user could also make.
//!
//! # Examples
//!
//! ```no_run
//! use backlot_hub::settings::Settings;
//!
//! # async fn example() -> anyhow::Result<()> {
//! let config = kube::Config::infer().await?;
//! backlot_hub::run(config, Settings::default(), std::future::pending()).await
//! # }
//! ```

pub mod api;
pub mod links;
pub mod meters;
pub mod rollouts;
pub mod settings;
pub mod sites;
pub mod view;

mod access;
mod certificates;
mod connections;
mod console;
mod context;
mod controllers;
mod failure;
mod https;
mod metrics;
mod run;
mod standby;

pub use context::Hub;
pub use run::{run, run_console};

//! The operator: watches Backlot's resources, communicates with member agents, and applies the
//! plans from `backlot-core`.
//!
//! Start at [`controllers::database::reconcile::reconcile`]: read → validate → plan → status →
//! apply. The status is always written first, and [`controllers::database::apply`] then writes the
//! other objects. [`controllers::class`] inspects images, [`controllers::backup`] runs backups and
//! restores, and [`agent_client::agents`] connects to members.
//!
//! Invariant: a destructive write follows a fresh read of the Database and of its target.
//!
//! # Example
//!
//! ```no_run
//! use backlot_operator::settings::Settings;
//! use clap::Parser as _;
//!
//! # async fn example() -> anyhow::Result<()> {
//! backlot_operator::run(Settings::parse()).await
//! # }
//! ```

pub mod agent_client;
pub mod controllers;
pub mod runtime;
pub mod security;
pub mod settings;

mod run;

pub use run::{run, run_with, start_watches};
pub use runtime::queues::Queues;

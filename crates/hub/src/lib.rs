//! The hub: every Database of every site in one view, rollouts over them, and a web page.
//!
//! [`sites`] fill the [`view`]. [`api`] and [`page`] show each person what `access` allows of it; [`rollouts`] edit specs at
//! sites, `meters` count usage. What is decided is in `backlot_core::fleet`.
//!
//! Invariant: no site needs the hub. It stores no copy of a Database, and writes to sites only what a user could.

pub mod api;
pub mod links;
pub mod meters;
pub mod page;
pub mod rollouts;
pub mod settings;
pub mod sites;
pub mod view;

mod access;
mod certificates;
mod context;
mod controllers;
mod failure;
mod https;
mod metrics;
mod run;
mod seats;

pub use context::Hub;
pub use run::run;

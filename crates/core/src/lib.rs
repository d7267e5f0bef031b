//! Backlot's decision logic: pure functions that turn observed state into a plan and a status.
//!
//! Invariant: this crate uses no IO, async runtime, clock, randomness or environment variables. The
//! current time is an argument. The operator, the hub, the CLI and tests call the same functions.
//!
//! # Layers
//!
//! Each layer builds on the layers that precede it:
//!
//! 1. [`model`]: the observed state and basic types, such as names, quantities and conditions.
//! 2. [`records`]: state that is persisted in the cluster Secret, in annotations or in status.
//! 3. [`planning`]: the desired state, object builders and the plan. [`class`]: image selection.
//! 4. [`security`]: TLS and credential rotation. [`network`]: Services, routes and external access.
//! 5. [`lifecycle`]: spec validation, change previews and changes to members.
//! 6. [`accounts`], [`backup`], [`operation`] and [`database_object`]: resources that refer to a
//!    Database. `import`: the phases of an import from another server.
//! 7. [`database`]: the complete reconcile and the status of a Database.
//! 8. [`fleet`] and [`link`]: decisions across sites. [`health`]: conditions for Flux and Argo CD.
//!
//! A reconcile passes through [`model::snapshot`], [`lifecycle::validate`], [`database::reconcile`]
//! and [`database::status`]. The operator then executes the resulting [`planning::plan::Plan`].
//!
//! # Examples
//!
//! ```
//! use backlot_core::model::{names, quantity};
//!
//! assert_eq!(names::read_only_service("orders"), "orders-ro");
//! assert_eq!(quantity::bytes(&"2Gi".into()), Some(2 << 30));
//! ```

pub mod accounts;
pub mod backup;
pub mod class;
pub mod database;
pub mod database_object;
pub mod fleet;
pub mod health;
mod import;
pub mod lifecycle;
pub mod link;
pub mod model;
pub mod network;
pub mod operation;
pub mod planning;
pub mod records;
pub mod security;

//! One reconcile of a Database. Combines the decisions of the other modules into the actions to
//! perform, the new status, and the configuration for the members' agents.

pub mod reconcile;
pub mod status;
pub mod view;

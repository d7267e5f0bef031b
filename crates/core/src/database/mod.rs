//! One reconcile of a Database. It combines the other domains into a plan, a status and the cluster
//! view for the agents.

pub mod reconcile;
pub mod status;
pub mod view;

//! Links between Databases (docs/concepts/cross-cluster-replication.md). A user creates a [`DatabaseLink`] in the hub cluster,
//! each Database owner creates a [`LinkGrant`], and the hub creates a [`LocalDatabaseLink`] at each
//! site.

mod database_link;
mod decision;
mod grant;
mod local;

pub use backlot_standard::link::{LinkRole, ReplicationState, Topology};
pub use database_link::{DataLossConfirmation, DatabaseLink, DatabaseLinkSpec, DatabaseLinkStatus};
pub use decision::{Decision, Identity, Lag, Phase, Side};
pub use grant::{LinkEndpoint, LinkEndpointType, LinkGrant, LinkGrantSpec};
pub use local::{Linked, LocalDatabaseLink, LocalDatabaseLinkSpec, LocalDatabaseLinkStatus};

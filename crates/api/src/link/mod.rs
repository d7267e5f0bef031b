//! Links between Databases (docs/links.md): a person writes the [`DatabaseLink`] at the hub, each owner a [`LinkGrant`], and the
//! hub a [`LinkHalf`] at each site.

mod decision;
mod grant;
mod half;
mod whole;

pub use backlot_standard::link::{Family, Flow, LinkRole};
pub use decision::{Decision, Identity, Lag, Phase, Side};
pub use grant::{Door, DoorType, LinkGrant, LinkGrantSpec};
pub use half::{LinkHalf, LinkHalfSpec, LinkHalfStatus, Linked};
pub use whole::{DatabaseLink, DatabaseLinkSpec, DatabaseLinkStatus};

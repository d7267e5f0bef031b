//! A member's part in a cross-cluster link (SPEC §5.12).
//!
//! `reconcile` configures and polls the engine, and `seed` replaces the data. `tunnel` proxies
//! connections to and from the peer, using `routes` for routing and `trust` for authentication.

pub mod reconcile;
mod routes;
pub mod seed;
mod trust;
mod tunnel;

pub use routes::run as run_tunnel;

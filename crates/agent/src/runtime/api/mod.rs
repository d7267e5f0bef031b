//! The member's HTTP API for the operator, other members and probes (SPEC appendix A).
//!
//! `server` accepts connections, `limiter` bounds unauthenticated connections, `tls` identifies
//! clients and `routes` dispatches requests. `mover` serves backups and `monitor` serves metrics.

pub mod inspect;
pub mod limiter;
pub mod local;
pub mod metrics;
pub mod monitor;
pub mod mover;
pub mod request;
pub mod respond;
pub mod routes;
pub mod server;
pub mod tls;

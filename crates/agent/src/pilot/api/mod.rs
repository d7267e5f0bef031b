//! The member's API for operator, members and probes (SPEC appendix A): `server` listens, `door`
//! keeps strangers in check, `tls` tells who speaks, `routes` answers, `mover` those who move backups, and `monitor` who reads metrics.

pub mod door;
pub mod inspect;
pub mod local;
pub mod metrics;
pub mod monitor;
pub mod mover;
pub mod request;
pub mod respond;
pub mod routes;
pub mod server;
pub mod tls;

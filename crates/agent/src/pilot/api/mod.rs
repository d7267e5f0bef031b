//! The member's API for operator, members and probes (SPEC appendix A): `server` listens, `door`
//! keeps strangers in check, `tls` tells who speaks, `routes` answers.

pub mod door;
pub mod inspect;
pub mod metrics;
pub mod respond;
pub mod routes;
pub mod server;
pub mod tls;

//! A member's part in its cluster's link (SPEC §5.12): `tend` tells and asks the engine, `seed` replaces the data, and the
//! `tunnel` carries connections from and to the peer, by `routes` and with `trust`.

mod routes;
pub mod seed;
pub mod tend;
mod trust;
mod tunnel;

pub use routes::keep as keep_tunnel;

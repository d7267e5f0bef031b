//! The test tiers: `make check`, `make test` and `make qualify` (docs/project/testing.md).
//!
//! Everything that needs a container or a cluster is a job in the [`catalog`]. `make test` runs a
//! few jobs every time. `make qualify` runs those without a current result in the committed
//! [`record`].

mod catalog;
pub mod check;
mod inputs;
mod matrix;
pub mod qualify;
mod record;
mod runner;
pub mod test;

//! Support code for the end-to-end tests and the demo. It accesses a cluster as a user would,
//! through kubectl and binding Secrets.
//!
//! This crate is independent of database engines. Engine-specific test data is in
//! `images/<type>/test/`.
//!
//! ```
//! let page = "Run:\n```sh\nmake demo\n```\n";
//! let blocks: Vec<_> = backlot_e2e::markdown::blocks(page).collect();
//! assert_eq!(blocks, [("sh", "make demo")]);
//! ```

pub mod application;
pub mod browser;
pub mod cluster;
pub mod database;
pub mod faults;
pub mod fleet;
pub mod import;
pub mod kubectl;
pub mod link;
pub mod load;
pub mod markdown;
pub mod outside;
pub mod pooling;
pub mod probe;
pub mod profile;
pub mod refusal;
pub mod registry;
pub mod store;
pub mod versions;
pub mod workstation;

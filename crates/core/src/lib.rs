//! The pure decisions of Backlot: what was observed goes in, what is to be done and said comes out.
//!
//! [`snapshot`] → [`validate`] → [`reconcile`] → [`status`]; [`plan`] holds the types of what is to be
//! done, [`preview`] tells beforehand what an edit will do, [`build`] makes the objects, [`routes`] the
//! endpoints, [`class`] looks after images, [`protection`] after backups, [`keyring`] after certificates, [`accounts`] after users, [`fleet`] after many sites. Invariant: no IO, no async runtime, no clock, no
//! randomness, no environment; `now` is an argument. The same functions serve the operator and
//! its tests.

pub mod accounts;
pub mod acts;
pub mod build;
pub mod class;
pub mod declared;
pub mod escrow;
pub mod fleet;
pub mod health;
pub mod homes;
pub mod keyring;
pub mod ledger;
pub mod link;
pub mod link_record;
pub mod names;
pub mod plan;
pub mod platform;
pub mod pods;
pub mod preview;
pub mod protection;
pub mod quantity;
pub mod receipt;
pub mod reconcile;
pub mod routes;
pub mod snapshot;
pub mod staging;
pub mod status;
pub mod validate;
pub mod view;
pub mod wanted;

mod adoption;
mod aside;
mod calendar;
mod change;
mod cluster;
mod conditions;
mod course;
pub mod credentials;
mod deletion;
mod door;
mod exposure;
mod founding_record;
mod gates;
mod groups;
mod inheritance;
mod member_defaults;
mod objects;
pub mod origin;
mod ownership;
mod reason;
mod revision;
mod rotation;
pub mod stopping;
mod tls;
mod volumes;

//! Client-side logic that the CLI, the console and the hub share.
//!
//! - [`class`] reads a DatabaseClass with the manifest of one of its images.
//! - [`manifests`] builds the objects that a user asks for, such as a clone of a Database.
//! - [`preview`] predicts what the operator will do with a Database.
//! - [`members`], [`events`], [`restores`] and [`operator`] observe running Databases.
//! - [`undecoded`] summarizes the Databases of a watch.
//!
//! Invariant: this crate changes no Kubernetes object.
//!
//! ```
//! assert_eq!(backlot_client::manifests::API_VERSION, "backlot.dev/v1beta1");
//! ```

pub mod class;
pub mod events;
pub mod manifests;
pub mod members;
pub mod operator;
pub mod preview;
pub mod restores;
pub mod undecoded;

mod error;

pub use error::Error;

//! The life of a Database: validation, bootstrap, scaling, updates, stopping and deletion.

pub mod preview;
pub mod stopping;
pub(crate) mod unreplicated;
pub mod validate;

pub(crate) mod adoption;
pub(crate) mod change;
pub(crate) mod deletion;
pub(crate) mod groups;
pub(crate) mod objects;
pub(crate) mod volumes;

//! The programs that a cluster is made of: built, configured, started, watched.

pub mod build;
pub mod certificates;
pub mod control_plane;
pub mod daemon;
pub mod images;
pub mod node;
pub mod parts;
pub mod sources;
pub mod version;

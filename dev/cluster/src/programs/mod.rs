//! Builds, configures, starts and monitors the components of a cluster.

pub mod build;
pub mod certificates;
pub mod control_plane;
pub mod daemon;
pub mod images;
pub mod node;
pub mod parts;
pub mod sources;
pub mod version;

//! The pages of one Database. Each is a tab below the same heading.

pub mod backups;
pub mod connect;
pub mod events;
pub mod logs;
pub mod metrics;
pub mod overview;

mod frame;
mod topology;
mod work;

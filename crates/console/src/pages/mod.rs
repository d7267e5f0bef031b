//! The pages that show state. Each reads its data when it is requested.

pub mod attention;
pub mod database;
pub mod databases;
pub mod links;
pub mod rollouts;
pub mod sign_in;
pub mod usage;

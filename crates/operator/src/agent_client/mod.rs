//! Communication with the agents of the members over mutual TLS.

pub mod agents;
pub mod connection;
mod line_stream;

pub(crate) mod calls;
pub(crate) mod views;

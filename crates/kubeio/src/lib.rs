//! What every controller needs around Kubernetes, whatever it decides.
//!
//! [`cache`] holds what watches push, and one unreadable [`item`] hides no other; [`queue`] says
//! whose turn it is, [`controller`] reconciles it; [`deadline`] ends requests that hang,
//! [`leadership`] says which replica may act, [`events`] tells people. Invariant: nothing here knows a
//! Database, an image or an engine.

pub mod cache;
pub mod controller;
pub mod deadline;
pub mod errors;
pub mod events;
pub mod item;
pub mod leadership;
pub mod proxy;
pub mod queue;
pub mod writes;

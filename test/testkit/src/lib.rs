//! Test doubles for Backlot: an in-memory Kubernetes API server, simulated controllers and
//! kubelets, a fake agent and a fake database image.
//!
//! Invariant: the in-memory doubles use no system clock, randomness or sockets, so failures are
//! reproducible.
//!
//! ```
//! use backlot_testkit::api_server::ApiServer;
//! use k8s_openapi::api::core::v1::Namespace;
//!
//! let server = ApiServer::new();
//! server.create_namespace("shop");
//! assert!(server.get::<Namespace>("", "shop").is_some());
//! ```

pub mod api_server;
pub mod fake_agent;
pub mod fault;
pub mod fuzz;
pub mod simulated;
pub mod sweep;

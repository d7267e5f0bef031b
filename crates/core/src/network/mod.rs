//! How clients and linked databases reach the members: Services, EndpointSlices and external
//! endpoints.

pub mod routes;

pub(crate) mod exposure;
pub(crate) mod link_endpoint;
pub(crate) mod proxies;

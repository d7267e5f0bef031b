//! The pure core as a whole: named scenarios, golden plans and laws over a simulated world.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod accounts;
mod acting;
mod adoption;
mod conditions;
mod copies;
mod crashes;
mod declared;
mod electing;
mod exposure;
mod founding;
mod golden;
mod growing;
mod half_done;
mod image_reports;
mod incidents;
mod keeping;
mod laws;
mod linked;
mod mover_pods;
mod moving;
mod network;
mod observed;
mod ordering;
mod parts;
mod planning;
mod platform;
mod pods;
mod protection;
mod recovering;
mod refusals;
mod resizing;
mod restores;
mod retained;
mod rolling;
mod rotation;
mod routes;
mod scene;
mod shrinking;
mod stopping;
mod store_safety;
mod tls;
mod updating;
mod upgrading;
mod world;

//! Links between Databases (docs/links.md, ADR 26). The `hub` decides who writes, and tells both halves; a `site` turns its half
//! into the `link_record` in the cluster's Secret, from which view and `door` are made.
//!
//! Invariant: a Database that was fenced takes writes again only by a decision of a later epoch, or when a person deletes its half.

pub mod hub;
pub mod site;

//! Links between Databases (docs/concepts/cross-cluster-replication.md, ADR 26). The `hub` decides who writes, and tells both halves; a `site` turns its half
//! into the `link_record` in the cluster's Secret, from which view and `door` are made.
//!
//! The [`hub`] chooses the writer and sends its decision to both sites as LocalDatabaseLinks. Each
//! [`site`] converts its LocalDatabaseLink to a link record in the cluster Secret. The cluster view
//! and the replication endpoint are derived from that record.
//!
//! Invariant: a fenced Database accepts writes again only after a decision with a later epoch, or
//! after a user deletes its LocalDatabaseLink and confirms the promotion.

pub mod hub;
pub mod site;

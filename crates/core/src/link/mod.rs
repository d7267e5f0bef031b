//! Links between Databases (docs/concepts/cross-cluster-replication.md, ADR 26).
//!
//! The [`hub`] chooses the writer and sends its decision to both sites as LocalDatabaseLinks. Each
//! [`site`] converts its LocalDatabaseLink to a link record in the cluster Secret. The cluster view
//! and the replication endpoint are derived from that record.
//!
//! Invariant: a fenced Database accepts writes again only after a decision with a later epoch, or
//! after a user deletes its LocalDatabaseLink and confirms the promotion.

pub mod hub;
pub mod site;

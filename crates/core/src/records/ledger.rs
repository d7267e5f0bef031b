//! The accounts of a cluster as they were accepted, with their passwords. It is kept in the cluster's Secret, so that it stays
//! with the data, and the view is made from it.
//!
//! Invariants: an account has at most two passwords; one reaches a binding only after the engine has confirmed it.

use std::collections::BTreeMap;

use backlot_standard::accounts::{Account, DIRECTORY_PREFIX, Grant};
use backlot_standard::sealed::Files;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::model::gates;
use crate::model::snapshot::entry;

/// Entries by username.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger(pub(crate) BTreeMap<String, Entry>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Entry {
    /// Name of the Account.
    pub(crate) account: String,
    pub(crate) grants: Vec<Grant>,
    /// The password of the binding.
    pub(crate) current: Option<Password>,
    /// One that the engine has not confirmed yet.
    pub(crate) next: Option<Password>,
    /// One that clients may still use.
    pub(crate) previous: Option<Password>,
    /// Since when the binding is seen to have `current`: no overlap ends before.
    pub(crate) since: Option<Timestamp>,
    /// The request that the newest password was made for.
    pub(crate) request_id: Option<String>,
    pub(crate) drop: bool,
    /// The digest and the cluster's UID, once members have confirmed the entry as it is.
    pub(crate) confirmed: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Password {
    /// `a` or `b`.
    pub(crate) slot: char,
    pub(crate) value: String,
}

impl Entry {
    fn passwords(&self) -> BTreeMap<String, String> {
        let all = self.current.iter().chain(&self.next).chain(&self.previous);
        all.filter(|_| !self.drop)
            .map(|it| (it.slot.to_string(), it.value.clone()))
            .collect()
    }

    pub(crate) fn digest(&self) -> String {
        gates::hash(&json!([self.grants, self.passwords(), self.drop]))
    }
}

impl Ledger {
    /// Its key in the cluster's Secret.
    pub const ENTRY: &str = "secret.accounts.json";

    /// The one that a cluster's Secret has.
    pub fn of(secret: Option<&Secret>) -> Self {
        let text = secret.and_then(|secret| entry(secret, Self::ENTRY));
        text.and_then(|it| serde_json::from_slice(it).ok())
            .unwrap_or_default()
    }

    /// Whether it has no account.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// What the view says.
    pub(crate) fn accounts(&self) -> Vec<Account> {
        let account = |(username, entry): (&String, &Entry)| Account {
            username: username.clone(),
            grants: if entry.drop {
                vec![]
            } else {
                entry.grants.clone()
            },
            drop: entry.drop,
            digest: entry.digest(),
        };
        self.0.iter().map(account).collect()
    }

    /// The files that members get.
    pub(crate) fn files(&self) -> Files {
        let entries = self.0.iter();
        entries
            .map(|(name, it)| (format!("{DIRECTORY_PREFIX}{name}"), it.passwords()))
            .collect()
    }
}

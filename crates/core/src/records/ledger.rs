//! The accepted accounts of a cluster and their passwords (ADR 21). This list, the ledger, is
//! stored in the cluster Secret, so that it is retained with the data. It is the source of the
//! accounts in the agents' configuration.
//!
//! Invariants: an account has at most two passwords. A password is published in a binding only
//! after the engine has confirmed it.

use std::collections::BTreeMap;

use backlot_standard::accounts::{Account, DIRECTORY_PREFIX, Grant};
use backlot_standard::sealed::Files;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::model::gates;
use crate::model::snapshot::entry;

/// The accounts of a cluster, by username.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger(pub(crate) BTreeMap<String, Entry>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Entry {
    /// Name of the DatabaseAccount.
    pub(crate) account: String,
    pub(crate) grants: Vec<Grant>,
    /// The account's password that is published in its connection (binding) Secret.
    pub(crate) current: Option<Password>,
    /// A new password that the engine has not confirmed yet.
    pub(crate) next: Option<Password>,
    /// The former password, which clients may still use.
    pub(crate) previous: Option<Password>,
    /// When the account's connection (binding) Secret was first observed to contain the `current`
    /// password. The previous password stays valid at least until then.
    pub(crate) since: Option<Timestamp>,
    /// ID of the user's password rotation request for which the newest password was generated.
    pub(crate) request_id: Option<String>,
    pub(crate) drop: bool,
    /// A hash of the account's settings and the cluster UID, set once members have confirmed that
    /// they applied the account.
    pub(crate) confirmed: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Password {
    /// Which of the account's two password slots holds this password: `a` or `b`.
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
    /// Name of the cluster Secret entry that holds the accounts and their passwords.
    pub const ENTRY: &str = "secret.accounts.json";

    /// Reads the accounts and their passwords from a cluster Secret; empty if their entry is
    /// missing or unreadable.
    pub fn of(secret: Option<&Secret>) -> Self {
        let text = secret.and_then(|secret| entry(secret, Self::ENTRY));
        text.and_then(|it| serde_json::from_slice(it).ok())
            .unwrap_or_default()
    }

    /// Whether no accounts are stored.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Builds the accounts section of the agents' configuration.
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

    /// The password files to send to members.
    pub(crate) fn files(&self) -> Files {
        let entries = self.0.iter();
        entries
            .map(|(name, it)| (format!("{DIRECTORY_PREFIX}{name}"), it.passwords()))
            .collect()
    }
}

//! Accounts of applications and people: what an image offers, is told, and confirms (SPEC §5.8).

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An account's passwords are the files `a` and `b` in the directory of this name and its own, below `$DB_SECRETS`.
pub const DIRECTORY_PREFIX: &str = "account.";

/// What accounts of a type can be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Accounts {
    /// How two passwords hold side by side.
    pub overlap: Overlap,
    /// What can be granted.
    pub grants: Vec<GrantKind>,
    /// Names that the engine or the image uses.
    #[serde(default)]
    pub reserved: Vec<String>,
}

/// How two passwords hold side by side.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Overlap {
    /// One user has both.
    Native,
    /// Each has a user of its own, `NAME_a` and `NAME_b`, who acts as `NAME`.
    TwinUser,
}

/// A kind of object to which access can be granted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GrantKind {
    /// The engine's word for it. The first grant of the kind `database` is `{database}` in the account's binding.
    pub kind: String,
    /// The access that there is.
    pub access: Vec<Access>,
    /// Whether grants name patterns with `*`, and not single objects.
    #[serde(default)]
    pub patterns: bool,
    /// One sentence for people.
    pub description: String,
    /// The name that the image's workload needs a grant for, if it needs one of this kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload: Option<String>,
}

/// What an account may do with an object; each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Access {
    /// Read its data.
    Read,
    /// Change its data.
    Write,
    /// It is the account's own, and is made if it is not there.
    Own,
}

/// Access to an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Grant {
    /// Kind of the object, in the type's own terms: kubectl backlot explain TYPE.
    #[schemars(length(min = 1, max = 32))]
    pub kind: String,
    /// Its name, or a pattern where the kind takes one.
    #[schemars(length(min = 1, max = 128))]
    pub name: String,
    /// What the account may do with it.
    pub access: Access,
}

/// An account as members are told of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Account {
    /// Name in the engine; see [`is_identifier`].
    pub username: String,
    /// All that it may do.
    pub grants: Vec<Grant>,
    /// Whether a person has deleted it.
    #[serde(default)]
    pub drop: bool,
    /// Changes with all of this, and with its passwords.
    pub digest: String,
}

/// Output of `account`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AccountOutput {
    /// Open sessions keep revoked access until this member's engine restarts. Since 0.12.
    pub restart_required: bool,
    /// Accounts that are not as wanted, by username: why, and what to do.
    pub refused: BTreeMap<String, String>,
}

/// What a member has done about accounts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AppliedAccounts {
    /// Whether it took writes then.
    pub writable: bool,
    /// [`Account::digest`] by username.
    pub digests: BTreeMap<String, String>,
    /// Those of them that are not as wanted, and why.
    pub refused: BTreeMap<String, String>,
    /// Why the call failed as a whole; then nothing is known of any account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Whether a name needs quotes in no engine: a lower case letter, then at most 39 of them, digits and `_`.
pub fn is_identifier(name: &str) -> bool {
    let fits = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '_';
    name.len() <= 40
        && name.starts_with(|it: char| it.is_ascii_lowercase())
        && name.chars().all(fits)
}

impl Accounts {
    /// Whether an account may have this name.
    ///
    /// # Errors
    /// Why not, and what to do.
    pub fn check_username(&self, name: &str) -> Result<(), String> {
        let is_twin = matches!(name.rsplit_once('_'), Some((_, "a" | "b")));
        if !is_identifier(name) {
            Err(format!(
                "`{name}` is not a letter and at most 39 of a-z, 0-9 and _"
            ))
        } else if self.reserved.iter().any(|known| known == name) {
            Err(format!(
                "`{name}` is one of the type's own users. Choose another name"
            ))
        } else if self.overlap == Overlap::TwinUser && is_twin {
            Err(format!(
                "`{name}` ends like the logins of another account. Choose another name"
            ))
        } else {
            Ok(())
        }
    }

    /// Whether there is such a grant.
    ///
    /// # Errors
    /// The grant's field, why not, and what there is.
    pub fn check_grant(&self, grant: &Grant) -> Result<(), String> {
        let Grant { kind, name, access } = grant;
        let Some(offered) = self.grants.iter().find(|known| known.kind == *kind) else {
            let kinds: Vec<_> = self.grants.iter().map(|known| &*known.kind).collect();
            return Err(format!(
                "kind: there is no `{kind}`; use {}",
                kinds.join(" or ")
            ));
        };
        let is_part = |it: char| it.is_ascii_alphanumeric() || "_.:/-*".contains(it);
        if !offered.access.contains(access) {
            Err(format!(
                "access: there is no {access:?} of {kind}; use one of {:?}",
                offered.access
            ))
        } else if offered.patterns && !name.chars().all(is_part) {
            Err(format!(
                "name: `{name}` may have letters, digits and _ . : / - * only"
            ))
        } else if !offered.patterns && !is_identifier(name) {
            Err(format!(
                "name: `{name}` is not a letter and at most 39 of a-z, 0-9 and _"
            ))
        } else {
            Ok(())
        }
    }
}

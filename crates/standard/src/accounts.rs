//! Database accounts: manifest declarations, verb input and member status (SPEC.md §5.8).

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Prefix of the name of a database account's directory under `$DB_SECRETS`. The directory
/// `account.<username>` contains the password files `a` and `b`.
pub const DIRECTORY_PREFIX: &str = "account.";

/// The account features that an image supports (SPEC.md §5.8).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Accounts {
    /// How two passwords stay valid at the same time during a rotation.
    pub overlap: Overlap,
    /// The kinds of objects on which access can be granted.
    pub grants: Vec<GrantKind>,
    /// Usernames reserved for the engine or the image.
    #[serde(default)]
    pub reserved: Vec<String>,
}

/// How two passwords stay valid at the same time during a rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Overlap {
    /// The engine accepts two passwords for one user.
    Native,
    /// Each password has its own login, `NAME_a` or `NAME_b`. Both logins act as `NAME`.
    TwinUser,
}

/// A kind of object to which access can be granted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GrantKind {
    /// The engine's name for this kind of object. The first grant of the kind `database` fills
    /// `{database}` in the account's binding.
    pub kind: String,
    /// The access levels that can be granted.
    pub access: Vec<Access>,
    /// Whether a grant's name is a pattern that may contain `*`, instead of a single object.
    #[serde(default)]
    pub patterns: bool,
    /// A one-sentence description for users.
    pub description: String,
    /// Name of the object of this kind that the image's test workload needs access to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload: Option<String>,
}

/// The level of access to an object. Each level includes the preceding ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Access {
    /// Read the object's data.
    Read,
    /// Read and modify the object's data.
    Write,
    /// Own the object. The object is created if it does not exist.
    Own,
}

/// Access to an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Grant {
    /// Kind of the object. To list the supported kinds, run `kubectl backlot explain TYPE`.
    #[schemars(length(min = 1, max = 32))]
    pub kind: String,
    /// Name of the object, or a pattern if the kind supports patterns.
    #[schemars(length(min = 1, max = 128))]
    pub name: String,
    /// The account's level of access to the object.
    pub access: Access,
}

/// The desired state of an account, as sent to members (SPEC.md §5.8).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Account {
    /// Username in the engine: a lowercase letter, then up to 39 lowercase letters, digits or `_`.
    pub username: String,
    /// The complete list of grants. Any other access is revoked.
    pub grants: Vec<Grant>,
    /// Whether a user has deleted the account, so that it must be dropped from the engine.
    #[serde(default)]
    pub drop: bool,
    /// A digest that changes whenever the other fields or the account's passwords change.
    pub digest: String,
}

/// Output of the image's `account` verb.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AccountOutput {
    /// Whether the engine must restart because open sessions still have access that was revoked.
    /// Since 0.12.
    pub restart_required: bool,
    /// Accounts that could not be applied. Maps each username to the cause and the next step.
    pub refused: BTreeMap<String, String>,
}

/// The result of a member's last `account` call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AppliedAccounts {
    /// Whether the member accepted writes at the time of the call.
    pub writable: bool,
    /// The digest of each account's definition and passwords, by username. See [`Account::digest`].
    pub digests: BTreeMap<String, String>,
    /// Accounts that could not be applied. Maps each username to the cause.
    pub refused: BTreeMap<String, String>,
    /// The error, if the whole call failed. The state of every account is then unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether every `account` call has failed for at least five minutes. Shorter failures are
    /// normal while the engine is busy or restarting.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_error_persistent: bool,
}

/// Whether `name` is a portable identifier: a lowercase letter, then up to 39 lowercase letters,
/// digits or `_`.
pub fn is_identifier(name: &str) -> bool {
    let is_valid_char = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '_';
    name.len() <= 40
        && name.starts_with(|it: char| it.is_ascii_lowercase())
        && name.chars().all(is_valid_char)
}

/// Why a name cannot be an account's username.
#[derive(Debug, thiserror::Error)]
pub enum UsernameError {
    /// The name is not a lowercase letter followed by up to 39 lowercase letters, digits or `_`.
    #[error(
        "`{0}` must be a lowercase letter followed by at most 39 lowercase letters, digits \
        or underscores"
    )]
    NotIdentifier(String),
    /// The image reserves the name.
    #[error("`{0}` is reserved by this database type. Choose another name")]
    Reserved(String),
    /// The name ends in `_a` or `_b`, which are reserved for the two logins used in password
    /// rotation.
    #[error(
        "`{0}` ends in _a or _b, which are reserved for password rotation. Choose another name"
    )]
    TwinSuffix(String),
}

/// Why an image does not support a grant.
#[derive(Debug, thiserror::Error)]
pub enum GrantError {
    /// The image does not declare the kind of object.
    #[error("kind: `{kind}` is not supported; use {}", .supported.join(" or "))]
    UnsupportedKind {
        /// The requested kind.
        kind: String,
        /// The kinds that the image declares.
        supported: Vec<String>,
    },
    /// The access level cannot be granted on the kind of object.
    #[error("access: {access:?} is not supported for {kind}; use one of {supported:?}")]
    UnsupportedAccess {
        /// The requested access level.
        access: Access,
        /// The kind of object.
        kind: String,
        /// The access levels that can be granted.
        supported: Vec<Access>,
    },
    /// The name pattern contains an invalid character.
    #[error("name: `{0}` may contain only letters, digits and _ . : / - *")]
    InvalidPattern(String),
    /// The name is not a lowercase letter followed by up to 39 lowercase letters, digits or `_`.
    #[error(
        "name: `{0}` must be a lowercase letter followed by at most 39 lowercase letters, \
        digits or underscores"
    )]
    NotIdentifier(String),
}

impl Accounts {
    /// Checks that `name` can be used as an account's username.
    ///
    /// # Errors
    /// The name is not a valid identifier, is reserved, or has the reserved suffix `_a` or `_b`.
    pub fn check_username(&self, name: &str) -> Result<(), UsernameError> {
        let is_twin = matches!(name.rsplit_once('_'), Some((_, "a" | "b")));
        if !is_identifier(name) {
            Err(UsernameError::NotIdentifier(name.to_owned()))
        } else if self.reserved.iter().any(|known| known == name) {
            Err(UsernameError::Reserved(name.to_owned()))
        } else if self.overlap == Overlap::TwinUser && is_twin {
            Err(UsernameError::TwinSuffix(name.to_owned()))
        } else {
            Ok(())
        }
    }

    /// Checks that the image supports `grant`.
    ///
    /// # Errors
    /// The kind or access level is unsupported, or the name is invalid. The message starts with the
    /// field's name and lists the valid values.
    pub fn check_grant(&self, grant: &Grant) -> Result<(), GrantError> {
        let Grant { kind, name, access } = grant;
        let Some(supported) = self.grants.iter().find(|known| known.kind == *kind) else {
            return Err(GrantError::UnsupportedKind {
                kind: kind.clone(),
                supported: self.grants.iter().map(|known| known.kind.clone()).collect(),
            });
        };
        let is_pattern_char = |it: char| it.is_ascii_alphanumeric() || "_.:/-*".contains(it);
        if !supported.access.contains(access) {
            Err(GrantError::UnsupportedAccess {
                access: *access,
                kind: kind.clone(),
                supported: supported.access.clone(),
            })
        } else if supported.patterns && !name.chars().all(is_pattern_char) {
            Err(GrantError::InvalidPattern(name.clone()))
        } else if !supported.patterns && !is_identifier(name) {
            Err(GrantError::NotIdentifier(name.clone()))
        } else {
            Ok(())
        }
    }
}

//! User-owned Secrets that a DatabaseAccount references: its password Secret, and the Secrets in
//! other namespaces that receive a copy of its binding.
//!
//! Invariant: a Secret is read or written only if its labels name the account. An account therefore
//! gives its author no access to other Secrets.

use backlot_api::DatabaseAccount;
use backlot_api::Reason;
use backlot_api::account::PasswordSecretRef;
use backlot_api::labels::{ACCOUNT, ACCOUNT_NAMESPACE, MANAGED_BY, MANAGED_BY_VALUE};
use backlot_standard::binding::SecretFormat;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use serde_json::json;

use super::{Facts, binding_patch, hash_secret_values, secret_name};
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::{entry, label};
use crate::planning::build::Object;

/// Maximum number of keys in a user's password Secret. Limits the memory that one Secret can occupy
/// in the cache.
const MAX_KEYS: usize = 16;
const MIN_PASSWORD_LENGTH: usize = 16;
const MAX_PASSWORD_LENGTH: usize = 128;

/// Strips a referenced Secret down to the fields that this module reads, for caching.
pub fn trim_referenced_secret(secret: &mut Secret) {
    let metadata = &mut secret.metadata;
    (
        metadata.annotations,
        metadata.finalizers,
        metadata.owner_references,
        secret.type_,
    ) = (None, None, None, None);
    secret
        .labels_mut()
        .retain(|key, _| [ACCOUNT, ACCOUNT_NAMESPACE, MANAGED_BY].contains(&&**key));
    if label(secret, ACCOUNT_NAMESPACE).is_some() {
        return hash_secret_values(secret);
    }
    let data = secret.data.get_or_insert_default();
    // Any key may be referenced. Keep those that can hold a password and a trailing newline.
    *data = std::mem::take(data)
        .into_iter()
        .filter(|(_, value)| {
            (MIN_PASSWORD_LENGTH..=MAX_PASSWORD_LENGTH + 1).contains(&value.0.len())
        })
        .take(MAX_KEYS)
        .collect();
}

fn find<'a>(
    facts: &Facts<'a>,
    account: &DatabaseAccount,
    namespace: &str,
    name: &str,
) -> Option<&'a Secret> {
    let account_namespace = account
        .metadata
        .namespace
        .as_deref()
        .filter(|it| *it != namespace);
    facts.referenced_secrets.iter().map(|it| &**it).find(|it| {
        it.namespace().unwrap_or_default() == namespace
            && it.name_any() == name
            && label(*it, ACCOUNT) == account.metadata.name.as_deref()
            && label(*it, ACCOUNT_NAMESPACE) == account_namespace
            && label(*it, MANAGED_BY) != Some(MANAGED_BY_VALUE)
    })
}

/// Returns the password from `spec.passwordSecretRef`, if set. Only characters that need no
/// escaping in URIs or engine configuration files are allowed.
pub(super) fn password(
    facts: &Facts<'_>,
    account: &DatabaseAccount,
) -> Result<Option<String>, Refusal> {
    let Some(PasswordSecretRef { name, key }) = &account.spec.password_secret_ref else {
        return Ok(None);
    };
    let refused = |why: String| {
        refuse(
            Reason::InvalidPassword,
            format!("spec.passwordSecretRef: {why}"),
        )
    };
    let secret = find(
        facts,
        account,
        &account.namespace().unwrap_or_default(),
        name,
    );
    let secret = secret.ok_or_else(|| {
        refused(format!(
            "there is no Secret {name} with the label {ACCOUNT}={}. Create the Secret or add \
             the label",
            account.name_any()
        ))
    })?;
    let value = entry(secret, key).unwrap_or_default();
    let value = value.strip_suffix(b"\n").unwrap_or(value);
    let format = facts
        .desired
        .map(|it| it.manifest.account_password_format());
    if format == Some(SecretFormat::Uuid) && !is_uuid(value) {
        return Err(refused(format!(
            "the password in key {key} of Secret {name} must be a UUID, because this database \
             type accepts no other format. Generate one with uuidgen"
        )));
    }
    let is_valid = (MIN_PASSWORD_LENGTH..=MAX_PASSWORD_LENGTH).contains(&value.len())
        && value[0].is_ascii_alphanumeric()
        && value
            .iter()
            .all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(it));
    is_valid.then(|| Some(String::from_utf8_lossy(value).into_owned())).ok_or_else(|| {
        refused(format!("the password in key {key} of Secret {name} must have {MIN_PASSWORD_LENGTH} to {MAX_PASSWORD_LENGTH} letters, digits, `-`, `_` or `.`, and start with a letter or digit. The password is read only from a Secret with at most {MAX_KEYS} keys"))
    })
}

/// Whether `value` is a UUID in its hyphenated form.
fn is_uuid(value: &[u8]) -> bool {
    let groups = value.split(|it| *it == b'-');
    groups.map(<[u8]>::len).eq([8, 4, 4, 4, 12])
        && value.iter().all(|it| it.is_ascii_hexdigit() || *it == b'-')
}

/// Plans copying an account's connection (binding) Secret to `spec.bindingNamespaces`. If a copy is
/// not up to date yet, returns the reason.
pub(super) fn copy(
    facts: &Facts<'_>,
    account: &DatabaseAccount,
    binding: &Object,
    copies: &mut Vec<Object>,
) -> Option<Refusal> {
    let (name, account_namespace) = (
        secret_name(account),
        account.namespace().unwrap_or_default(),
    );
    let mut first_pending = None;
    for namespace in account
        .spec
        .binding_namespaces
        .iter()
        .filter(|it| **it != account_namespace)
    {
        let why = match find(facts, account, namespace, &name) {
            None => format!(
                "namespace {namespace} has not requested a copy of the account's credentials. \
                 Create an empty Secret {name} there, with the labels {ACCOUNT}={} and \
                 {ACCOUNT_NAMESPACE}={account_namespace}",
                account.name_any()
            ),
            Some(live) => {
                let body =
                    json!({"metadata": {"namespace": namespace}, "data": binding.body["data"]});
                let Some(patch) = binding_patch(
                    facts,
                    live,
                    Object {
                        body,
                        ..binding.clone()
                    },
                ) else {
                    continue;
                };
                copies.push(patch);
                format!(
                    "Secret {name} in {namespace} is being written. If this persists, check \
                     whether the Secret is immutable or too large"
                )
            }
        };
        first_pending.get_or_insert(refuse(
            Reason::BindingPending,
            format!("spec.bindingNamespaces: {why}"),
        ));
    }
    first_pending
}

//! Secrets that their owners lend to an Account: one with its password, and those in other namespaces that take its binding.
//!
//! Invariant: only a Secret whose labels name the Account is read or written, so that no Account gets at what its author may not.

use backlot_api::DatabaseAccount;
use backlot_api::Reason;
use backlot_api::account::PasswordSecretRef;
use backlot_api::labels::{ACCOUNT, ACCOUNT_NAMESPACE, MANAGED_BY, MANAGED_BY_VALUE};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use serde_json::json;

use super::{Facts, keep, secret_name, veil};
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::{entry, label};
use crate::planning::build::Object;

/// Limits the memory that one Secret can occupy in the cache.
const MAX_KEYS: usize = 16;
const SHORTEST: usize = 16;
const LONGEST: usize = 128;

/// Leaves of such a Secret what is read.
pub fn slim_lent(secret: &mut Secret) {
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
        return veil(secret);
    }
    let data = secret.data.get_or_insert_default();
    // Any key may be referenced. Keep those that can hold a password and a trailing newline.
    *data = std::mem::take(data)
        .into_iter()
        .filter(|(_, value)| (SHORTEST..=LONGEST + 1).contains(&value.0.len()))
        .take(MAX_KEYS)
        .collect();
}

fn find<'a>(
    facts: &Facts<'a>,
    account: &DatabaseAccount,
    namespace: &str,
    name: &str,
) -> Option<&'a Secret> {
    let home = account
        .metadata
        .namespace
        .as_deref()
        .filter(|it| *it != namespace);
    facts.lent.iter().map(|it| &**it).find(|it| {
        it.namespace().unwrap_or_default() == namespace
            && it.name_any() == name
            && label(*it, ACCOUNT) == account.metadata.name.as_deref()
            && label(*it, ACCOUNT_NAMESPACE) == home
            && label(*it, MANAGED_BY) != Some(MANAGED_BY_VALUE)
    })
}

/// The password that a person has chosen, if any. Its characters need an escape in no URI and no engine's files.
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
            "there is no Secret {name} with the label {ACCOUNT}={}. Make it, or label it",
            account.name_any()
        ))
    })?;
    let given = entry(secret, key).unwrap_or_default();
    let given = given.strip_suffix(b"\n").unwrap_or(given);
    let is_fit = (SHORTEST..=LONGEST).contains(&given.len())
        && given[0].is_ascii_alphanumeric()
        && given
            .iter()
            .all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(it));
    is_fit.then(|| Some(String::from_utf8_lossy(given).into_owned())).ok_or_else(|| {
        refused(format!("the key {key} of Secret {name} must have {SHORTEST} to {LONGEST} letters and digits, after the first also - _ . Use a Secret with at most {MAX_KEYS} keys"))
    })
}

/// Plans the copies of a binding; answers what the first that is not as it should be waits for.
pub(super) fn copy(
    facts: &Facts<'_>,
    account: &DatabaseAccount,
    binding: &Object,
    copies: &mut Vec<Object>,
) -> Option<Refusal> {
    let (name, home) = (
        secret_name(account),
        account.namespace().unwrap_or_default(),
    );
    let mut awaited = None;
    for namespace in account
        .spec
        .binding_namespaces
        .iter()
        .filter(|it| **it != home)
    {
        let why = match find(facts, account, namespace, &name) {
            None => format!(
                "namespace {namespace} has not asked for it. Make an empty Secret {name} there, with the labels {ACCOUNT}={} and {ACCOUNT_NAMESPACE}={home}",
                account.name_any()
            ),
            Some(live) => {
                let body =
                    json!({"metadata": {"namespace": namespace}, "data": binding.body["data"]});
                let Some(patch) = keep(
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
                    "Secret {name} in {namespace} is being written. If this lasts, it is immutable or too large"
                )
            }
        };
        awaited.get_or_insert(refuse(
            Reason::BindingPending,
            format!("spec.bindingNamespaces: {why}"),
        ));
    }
    awaited
}

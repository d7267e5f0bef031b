//! The binding Secret, which has an application's connection details in the format of the Service
//! Binding specification.

use std::collections::BTreeMap;

use backlot_standard::binding::Binding;
use backlot_standard::manifest::Component;
use backlot_standard::tls::CA_BUNDLE;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};

use super::{Kind, Object, meta};
use crate::model::names;
use crate::model::snapshot::entry;
use crate::planning::build::secret::password_key;
use crate::planning::desired::{Desired, DesiredTls};
use crate::records::keyring::Keyring;

/// The credentials and database name in the Secret from which applications read their connection
/// details.
pub(crate) struct Login {
    pub(crate) username: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) database: Option<String>,
}

impl Login {
    /// The default user that the image creates; `None` until the cluster Secret has its password.
    pub(crate) fn of_type(desired: &Desired, secret: &Secret) -> Option<Self> {
        let binding = &desired.manifest.binding;
        let password = match &binding.password_secret {
            None => None,
            Some(name) => {
                Some(String::from_utf8(entry(secret, &password_key(name))?.to_vec()).ok()?)
            }
        };
        let (username, database) = (binding.username.clone(), binding.database.clone());
        Some(Self {
            username,
            password,
            database,
        })
    }
}

/// Prefix of the connection (binding) Secret's keys that apply to clients outside Kubernetes.
const EXTERNAL: &str = "external-";
/// Size limit of all expanded templates for one set of addresses, plus [`BYTES_PER_MEMBER`] for each
/// member. It bounds the memory that a hostile manifest or password can make the operator allocate.
const BASE_BYTES: usize = 8 << 10;
const BYTES_PER_MEMBER: usize = 2 << 10;

/// Why a binding Secret cannot be built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BindingError {
    /// The cluster Secret does not have all required entries yet.
    Incomplete,
    /// The expanded templates exceed their size limit.
    TooLarge,
}

/// The hosts and ports in the Secret from which applications read their connection details.
pub struct Addresses {
    /// The address for writes.
    pub(crate) host: (String, u16),
    /// The addresses of individual members.
    pub(crate) members: Vec<(String, u16)>,
    /// The host name of each proxy component.
    pub(crate) proxies: BTreeMap<String, String>,
}

impl Addresses {
    /// Returns the addresses inside the Kubernetes cluster.
    pub fn inside(desired: &Desired, members: &[&str], cluster_domain: &str) -> Option<Self> {
        let (name, namespace, port) = (
            &desired.name,
            &desired.namespace,
            desired.bound_port()?.port,
        );
        let dns = |member: &&str| {
            (
                names::dns(member, &desired.cluster_name, namespace, cluster_domain),
                port,
            )
        };
        let proxy = |component: &Component| {
            let service = names::proxy_service(name, &component.name);
            (
                component.name.clone(),
                names::service_dns(&service, namespace, cluster_domain),
            )
        };
        Some(Self {
            host: (
                names::service_dns(&names::service(name), namespace, cluster_domain),
                port,
            ),
            members: members.iter().map(dns).collect(),
            proxies: desired.proxies().map(proxy).collect(),
        })
    }
}

/// Builds the Database's binding Secret.
///
/// # Errors
///
/// Fails until the cluster Secret has all required entries, and if the result would be too large.
pub fn binding(
    desired: &Desired,
    inside: &Addresses,
    outside: Option<&Addresses>,
    secret: &Secret,
) -> Result<Object, BindingError> {
    let own = (
        names::binding_secret(&desired.name),
        Login::of_type(desired, secret).ok_or(BindingError::Incomplete)?,
    );
    binding_of(desired, own, (inside, outside), secret)
}

/// Builds the binding Secret `name` for a user. Values that differ for external clients get
/// separate keys with the prefix `external-`.
pub(crate) fn binding_of(
    desired: &Desired,
    (name, login): (String, Login),
    (inside, outside): (&Addresses, Option<&Addresses>),
    secret: &Secret,
) -> Result<Object, BindingError> {
    let mut data = binding_entries(desired, &login, inside, secret)?;
    for (component, host) in &inside.proxies {
        let host = (host.clone(), inside.host.1);
        let addresses = Addresses {
            members: vec![host.clone()],
            host,
            proxies: BTreeMap::new(),
        };
        let mut entries = binding_entries(desired, &login, &addresses, secret)?;
        let keys = desired
            .manifest
            .component(component)
            .into_iter()
            .flat_map(proxy_keys);
        data.extend(keys.filter_map(|(key, own)| Some((own, entries.remove(key)?))));
    }
    let outside = outside.map(|it| external_entries(desired, &login, it, secret));
    for (key, value) in outside.transpose()?.into_iter().flatten() {
        if key == "port" || data.get(&key) != Some(&value) {
            data.insert(format!("{EXTERNAL}{key}"), value);
        }
    }
    let mut metadata = meta(desired);
    metadata["labels"][backlot_api::labels::EXCLUDE_FROM_BACKUP] = json!("true");
    let body = json!({
        "metadata": metadata,
        "type": format!("servicebinding.io/{}", desired.manifest.binding.kind),
        "data": data,
    });
    Ok(Object::new(Kind::Secret, name, body))
}

/// Returns the binding keys that a proxy component repeats, each with the name of its copy.
fn proxy_keys(component: &Component) -> impl Iterator<Item = (&String, String)> {
    let keys = component.proxy.iter().flat_map(|it| &it.binding_keys);
    keys.map(|key| (key, format!("{}-{key}", component.name)))
}

/// Builds the binding's entries for clients outside Kubernetes.
///
/// An engine that recognizes these clients by a member's server name (SNI) sends internal addresses
/// to a client that uses the Database's name. That name is removed from a `uri` that lists members.
fn external_entries(
    desired: &Desired,
    login: &Login,
    outside: &Addresses,
    secret: &Secret,
) -> Result<BTreeMap<String, ByteString>, BindingError> {
    let mut entries = binding_entries(desired, login, outside, secret)?;
    if desired.manifest.discovery.iter().any(|it| it.needs_tls)
        && let Some(uri) = entries.get_mut("uri")
    {
        let seed = format!("@{}:{},", outside.host.0, outside.host.1);
        let members_only = String::from_utf8_lossy(&uri.0).replace(&seed, "@");
        uri.0 = members_only.into_bytes();
    }
    Ok(entries)
}

/// Turns the desired connection (binding) Secret into a merge patch for the existing Secret `live`.
/// The patch also removes obsolete TLS, proxy and external entries.
pub(crate) fn without_leftovers(mut binding: Object, desired: &Desired, live: &Value) -> Object {
    let tls = desired.manifest.tls.iter();
    let of_tls = tls.flat_map(|it| it.extra.keys().map(String::as_str).chain([CA_BUNDLE]));
    let present = live["data"]
        .as_object()
        .into_iter()
        .flat_map(|it| it.keys().map(String::as_str));
    if let Some(data) = binding.body["data"].as_object_mut() {
        for (_, key) in desired.manifest.components.iter().flat_map(proxy_keys) {
            data.entry(key).or_insert(Value::Null);
        }
        for key in of_tls.chain(present.filter(|key| key.starts_with(EXTERNAL))) {
            data.entry(key).or_insert(Value::Null);
        }
    }
    binding
}

/// Builds the keys and values of a binding Secret.
pub(crate) fn binding_entries(
    desired: &Desired,
    login: &Login,
    addresses: &Addresses,
    secret: &Secret,
) -> Result<BTreeMap<String, ByteString>, BindingError> {
    let is_encrypted = desired.tls.as_ref().is_some_and(DesiredTls::is_bound);
    let binding = desired.manifest.binding_with(is_encrypted);
    let list = |one: &dyn Fn(&str, u16) -> String| {
        let all: Vec<_> = addresses
            .members
            .iter()
            .map(|(host, port)| one(host, *port))
            .collect();
        Some(all.join(","))
    };
    let mut values = vec![
        ("username", login.username.clone()),
        ("password", login.password.clone()),
        ("database", login.database.clone()),
        ("host", Some(addresses.host.0.clone())),
        ("port", Some(addresses.host.1.to_string())),
        ("hosts", list(&|host, port| format!("{host}:{port}"))),
        ("hostnames", list(&|host, _| host.to_owned())),
        ("ports", list(&|_, port| port.to_string())),
    ];
    let mut remaining_bytes = BASE_BYTES + BYTES_PER_MEMBER * addresses.members.len();
    if let Some(template) = &binding.member {
        let members = addresses.members.iter().map(|(host, port)| {
            let own = [
                ("host", Some(host.clone())),
                ("port", Some(port.to_string())),
            ];
            fill(
                template,
                &[&own[..], &values].concat(),
                &mut remaining_bytes,
            )
        });
        let members = members.collect::<Result<Vec<_>, _>>()?;
        values.push(("members", Some(members.join(","))));
    }
    let mut entries = entries(&binding, &values, &mut remaining_bytes)?;
    if is_encrypted {
        let roots = Keyring::of(Some(secret))
            .ok_or(BindingError::Incomplete)?
            .roots();
        entries.insert(CA_BUNDLE.to_owned(), ByteString(roots.into_bytes()));
    }
    Ok(entries)
}

/// Builds the entries of the applications' connection (binding) Secret: the entries that the
/// image's manifest declares, plus standard keys such as `host` and `port`.
fn entries(
    binding: &Binding,
    values: &[(&str, Option<String>)],
    remaining_bytes: &mut usize,
) -> Result<BTreeMap<String, ByteString>, BindingError> {
    let mut entries = BTreeMap::from([
        (
            "type".to_owned(),
            count_against(&binding.kind, remaining_bytes)?.to_owned(),
        ),
        ("provider".to_owned(), "backlot".to_owned()),
        (
            "uri".to_owned(),
            fill(&binding.uri, values, remaining_bytes)?,
        ),
    ]);
    for (key, template) in &binding.extra {
        entries.insert(key.clone(), fill(template, values, remaining_bytes)?);
    }
    for (key, value) in values {
        if let Some(value) = value
            && !matches!(*key, "hostnames" | "ports" | "members")
        {
            entries.insert(
                (*key).to_owned(),
                count_against(value, remaining_bytes)?.to_owned(),
            );
        }
    }
    let entries = entries.into_iter();
    Ok(entries
        .map(|(key, value)| (key, ByteString(value.into_bytes())))
        .collect())
}

/// Replaces each `{key}` in `template` with the first value for that key. Values are inserted
/// literally, and the result is subtracted from `remaining_bytes`.
fn fill(
    template: &str,
    values: &[(&str, Option<String>)],
    remaining_bytes: &mut usize,
) -> Result<String, BindingError> {
    let mut parts = template.split('{');
    let mut text = count_against(parts.next().unwrap_or_default(), remaining_bytes)?.to_owned();
    for part in parts {
        let replaced = part.split_once('}').and_then(|(word, rest)| {
            let (_, value) = values.iter().find(|(key, _)| *key == word)?;
            Some([value.as_deref().unwrap_or_default(), rest])
        });
        for piece in replaced.unwrap_or(["{", part]) {
            text.push_str(count_against(piece, remaining_bytes)?);
        }
    }
    Ok(text)
}

/// Subtracts the length of `text` from `remaining_bytes`, and returns `text`.
fn count_against<'a>(text: &'a str, remaining_bytes: &mut usize) -> Result<&'a str, BindingError> {
    *remaining_bytes = remaining_bytes
        .checked_sub(text.len())
        .ok_or(BindingError::TooLarge)?;
    Ok(text)
}

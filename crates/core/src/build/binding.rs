//! The binding Secret: everything an application needs to connect, by the Service Binding
//! specification.

use std::collections::BTreeMap;

use backlot_api::database::GroupStatus;
use backlot_standard::binding::Binding;
use backlot_standard::request::MemberState;
use backlot_standard::tls::AUTHORITIES;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};

use super::{Kind, Object, meta};
use crate::build::secret::password_key;
use crate::keyring::Keyring;
use crate::names;
use crate::snapshot::entry;
use crate::wanted::{Wanted, WantedTls};

/// Who connects by a binding.
pub(crate) struct Login {
    pub(crate) username: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) database: Option<String>,
}

impl Login {
    /// The user that the type itself makes, once the cluster's Secret has its password.
    pub(crate) fn of_type(wanted: &Wanted, secret: &Secret) -> Option<Self> {
        let binding = &wanted.manifest.binding;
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

/// The Database's own binding Secret, once the cluster's Secret has all for it; `None` before.
pub fn binding(
    wanted: &Wanted,
    members: &[&str],
    secret: &Secret,
    cluster_domain: &str,
) -> Option<Object> {
    let own = (
        names::binding_secret(&wanted.name),
        Login::of_type(wanted, secret)?,
    );
    binding_of(wanted, own, members, secret, cluster_domain)
}

/// A binding Secret with this name, for this user.
pub(crate) fn binding_of(
    wanted: &Wanted,
    (name, login): (String, Login),
    members: &[&str],
    secret: &Secret,
    cluster_domain: &str,
) -> Option<Object> {
    let service = names::service(&wanted.name);
    let host = names::service_dns(&service, &wanted.namespace, cluster_domain);
    let data = binding_entries(wanted, (&host, login), members, secret, cluster_domain)?;
    let body = json!({
        "metadata": meta(wanted),
        "type": format!("servicebinding.io/{}", wanted.manifest.binding.kind),
        "data": data,
    });
    Some(Object::new(Kind::Secret, name, body))
}

/// The members that bindings name.
pub(crate) fn bound_members<'a>(wanted: &Wanted, groups: &'a [GroupStatus]) -> Vec<&'a str> {
    let bound = groups
        .iter()
        .filter(|group| group.component == wanted.manifest.bound_component());
    let members = bound
        .flat_map(|group| &group.members)
        .filter(|it| it.state != MemberState::Left);
    members.map(|member| member.name.as_str()).collect()
}

/// A binding as a patch that also removes what only one with TLS has.
pub(crate) fn without_leftovers(mut binding: Object, wanted: &Wanted) -> Object {
    if let (Some(tls), Some(data)) = (&wanted.manifest.tls, binding.body["data"].as_object_mut()) {
        for key in tls.extra.keys().map(String::as_str).chain([AUTHORITIES]) {
            data.entry(key).or_insert(Value::Null);
        }
    }
    binding
}

/// The entries of a binding whose writes go to `host`.
pub(crate) fn binding_entries(
    wanted: &Wanted,
    (host, login): (&str, Login),
    members: &[&str],
    secret: &Secret,
    cluster_domain: &str,
) -> Option<BTreeMap<String, ByteString>> {
    let is_encrypted = wanted.tls.as_ref().is_some_and(WantedTls::is_bound);
    let binding = &wanted.manifest.binding_with(is_encrypted);
    let port = wanted.manifest.port(&binding.port)?.port.to_string();
    let dns = |member: &&str| names::dns(member, &wanted.name, &wanted.namespace, cluster_domain);
    let hostnames: Vec<_> = members.iter().map(dns).collect();
    let hosts: Vec<_> = hostnames
        .iter()
        .map(|host| format!("{host}:{port}"))
        .collect();
    let ports = vec![port.as_str(); members.len()].join(",");
    let mut values = vec![
        ("username", login.username),
        ("password", login.password),
        ("database", login.database),
        ("host", Some(host.to_owned())),
        ("port", Some(port.clone())),
        ("hosts", Some(hosts.join(","))),
        ("hostnames", Some(hostnames.join(","))),
        ("ports", Some(ports)),
    ];
    if let Some(template) = &binding.member {
        let member = |hostname: &String| {
            let own = [("host", Some(hostname.clone()))];
            fill(&fill(template, &own), &values)
        };
        let members: Vec<_> = hostnames.iter().map(member).collect();
        values.push(("members", Some(members.join(","))));
    }
    let mut entries = entries(binding, &values);
    if is_encrypted {
        let roots = Keyring::of(Some(secret))?.roots();
        entries.insert(AUTHORITIES.to_owned(), ByteString(roots.into_bytes()));
    }
    Some(entries)
}

/// The Secret's entries: what the manifest declares, and every value that has a well-known name.
fn entries(binding: &Binding, values: &[(&str, Option<String>)]) -> BTreeMap<String, ByteString> {
    let mut entries = BTreeMap::from([
        ("type".to_owned(), binding.kind.clone()),
        ("provider".to_owned(), "backlot".to_owned()),
        ("uri".to_owned(), fill(&binding.uri, values)),
    ]);
    for (key, template) in &binding.extra {
        entries.insert(key.clone(), fill(template, values));
    }
    for (key, value) in values {
        if let Some(value) = value
            && !matches!(*key, "hostnames" | "ports" | "members")
        {
            entries.insert((*key).to_owned(), value.clone());
        }
    }
    entries
        .into_iter()
        .map(|(key, value)| (key, ByteString(value.into_bytes())))
        .collect()
}

fn fill(template: &str, values: &[(&str, Option<String>)]) -> String {
    values
        .iter()
        .fold(template.to_owned(), |text, (key, value)| {
            text.replace(&format!("{{{key}}}"), value.as_deref().unwrap_or_default())
        })
}

//! How applications connect to a Database, and its accounts.
//!
//! Invariant: a Secret is read only when the user asks for it, so that the audit log shows who saw
//! a password.

use axum::Form;
use axum::extract::Path;
use backlot_api::DatabaseAccount;
use backlot_api::fleet::Address;
use backlot_client::class::Class;
use backlot_core::model::names;
use backlot_standard::manifest::Manifest;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, ResourceExt as _};
use maud::{Markup, html};

use super::frame::frame;
use crate::backend::Purpose;
use crate::caller::Caller;
use crate::changes;
use crate::failure::Failure;
use crate::html::fields::FormValues;
use crate::html::layout::{Page, code, copy_button, named_table, path, unavailable};
use crate::loaded_database::LoadedDatabase;

/// The keys of a binding that most clients need, in the order of a connection dialog.
const MAIN_KEYS: [&str; 6] = ["uri", "host", "port", "database", "username", "password"];

pub(crate) async fn show(caller: Caller, Path(at): Path<Address>) -> Result<Page, Failure> {
    let loaded = LoadedDatabase::load(&caller, Purpose::View, at).await?;
    let class = Class::of(&loaded.client, &loaded.database).await?;
    let manifest = &class.manifest;
    let may_reveal = caller.client(Purpose::Administer, &loaded.at).await.is_ok();
    let Address {
        namespace, name, ..
    } = &loaded.at;
    let secret = names::binding_secret(name);
    let content = html! {
        h2 { "Connection details" }
        (details(endpoint(&loaded, manifest).into_iter().chain([("Secret", secret.clone())])))
        @if may_reveal { (reveal_button(&secret, "Show credentials")) }
        h2 { "Connect an application" }
        p { "Add this to the application's pod template. The mounted files receive new passwords and certificates." }
        (code("pod template", &pod_template(&secret)))
        @if let Some(example) = &manifest.binding.example {
            p { "Then connect from that pod:" }
            (code("client example", example.trim_end()))
        }
        @if !manifest.binding.shell.is_empty() {
            h2 { "Connect from your workstation" }
            (code("command", &format!("kubectl backlot connect {name} -n {namespace}")))
        }
        @if manifest.accounts.is_some() {
            @match loaded.list(|it: &DatabaseAccount| &it.spec.database_name).await {
                Ok(all) => (accounts(&all, may_reveal)),
                Err(failure) => (unavailable("Accounts", &failure)),
            }
            (changes::buttons(&caller, &loaded, changes::FOR_ACCOUNTS).await)
        }
    };
    Ok(frame(&caller, &loaded, "Connect", &content, &html! {}).await)
}

/// Shows the content of the Database's binding Secret, or that of one of its accounts.
pub(crate) async fn reveal(
    caller: Caller,
    Path(at): Path<Address>,
    Form(values): Form<FormValues>,
) -> Result<Page, Failure> {
    let loaded = LoadedDatabase::load(&caller, Purpose::Administer, at).await?;
    let name = values.get("secret");
    if name != names::binding_secret(&loaded.at.name) {
        let accounts = loaded
            .list(|it: &DatabaseAccount| &it.spec.database_name)
            .await?;
        if !accounts.iter().any(|it| account_secret(it) == Some(name)) {
            return Err(Failure::not_found());
        }
    }
    let api = Api::<Secret>::namespaced(loaded.client.clone(), &loaded.at.namespace);
    let data = api.get(name).await?.data.unwrap_or_default();
    let mut entries: Vec<_> = (data.iter())
        .map(|(key, value)| (key.as_str(), String::from_utf8_lossy(&value.0).into_owned()))
        .collect();
    entries.sort_by_key(|(key, _)| {
        MAIN_KEYS
            .iter()
            .position(|it| it == key)
            .unwrap_or(usize::MAX)
    });
    let content = html! {
        p { a href={ (path(&loaded.at)) "/connect" } { "Hide credentials" } }
        (details(entries))
    };
    Ok(caller.page(&format!("Secret {name}"), &content))
}

/// Returns the connection details that are known without reading the binding Secret.
fn endpoint(loaded: &LoadedDatabase, manifest: &Manifest) -> Vec<(&'static str, String)> {
    let tls = loaded.status.tls.as_ref();
    let is_encrypted = tls.is_some_and(|it| it.stage.directs_clients_to_tls());
    let binding = manifest.binding_with(is_encrypted);
    let service = names::service(&loaded.at.name);
    let encryption = if is_encrypted {
        "Yes, with the CA in the Secret's key ca.crt"
    } else {
        "No"
    };
    let all = [
        (
            "Host",
            Some(format!("{service}.{}.svc", loaded.at.namespace)),
        ),
        (
            "Port",
            manifest.port(&binding.port).map(|it| it.port.to_string()),
        ),
        ("External address", loaded.status.external_address.clone()),
        ("Database", binding.database),
        ("Username", binding.username),
        ("TLS", Some(encryption.to_owned())),
    ];
    all.into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .collect()
}

fn details<'a>(all: impl IntoIterator<Item = (&'a str, String)>) -> Markup {
    html! {
        dl.details {
            @for (name, value) in all {
                dt { (name) }
                dd { @if name == "TLS" { (value) } @else { code { (value) } (copy_button(name)) } }
            }
        }
    }
}

fn reveal_button(secret: &str, label: &str) -> Markup {
    html! { form method="post" { button name="secret" value=(secret) { (label) } } }
}

fn pod_template(secret: &str) -> String {
    format!(
        "containers:
  - name: app
    volumeMounts:
      - {{name: db, mountPath: /bindings/db, readOnly: true}}
volumes:
  - name: db
    secret: {{secretName: {secret}}}"
    )
}

fn account_secret(account: &DatabaseAccount) -> Option<&str> {
    Some(&account.status.as_ref()?.binding.as_ref()?.name)
}

fn accounts(all: &[DatabaseAccount], may_reveal: bool) -> Markup {
    let rows = all.iter().map(|account| {
        let mut conditions = account.status.iter().flat_map(|it| &it.conditions);
        let ready = conditions.find(|it| it.type_ == "Ready");
        let is_ready = ready.is_some_and(|it| it.status == "True");
        let grants = account.spec.grants.iter();
        let grants: Vec<_> = grants.map(|it| format!("{:?} {} {}", it.access, it.kind, it.name)).collect();
        let cells = [
            html! { (if is_ready { "Ready" } else { "Not ready" }) },
            html! { (grants.join(", ")) },
            html! {
                @match account_secret(account).filter(|_| is_ready) {
                    Some(secret) if may_reveal => (reveal_button(secret, &format!("Show {secret}"))),
                    Some(secret) => (secret),
                    None => (ready.map_or("", |it| &it.message)),
                }
            },
        ];
        (account.name_any(), cells)
    });
    named_table(
        "Accounts",
        "Account",
        &["State", "Grants", "Credentials"],
        rows,
    )
}

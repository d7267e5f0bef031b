//! Tests of site connections, using real sockets and credential plugins.

use std::time::Duration;

use backlot_hub::settings::Settings;
use backlot_hub::sites::tunnel::dial;
use backlot_kubeio::cache::Key;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};

use crate::world::{World, cluster, from};

fn add_site(world: &World, site: &str, key: &str, value: &str) {
    let metadata =
        json!({"name": site, "namespace": "default", "labels": {"backlot.dev/site": site}});
    world
        .server
        .apply::<Secret>(&from(
            json!({"metadata": metadata, "data": {key: ByteString(value.into())}}),
        ))
        .unwrap();
}

async fn wait_for_status(world: &World, site: &str, fragment: &str) {
    let site_json = || json!(world.hub.view.sites.get(&Key::global(site)).as_deref()).to_string();
    for _ in 0..1500 {
        if site_json().contains(fragment) {
            return assert!(!site_json().contains("canary"), "{}", site_json());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("{fragment}: {}", site_json());
}

#[tokio::test]
async fn site_opens_one_tunnel_with_its_token_until_the_token_is_revoked() {
    let (world, token) = (World::new().await, "0123456789".repeat(4));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url: http::Uri = format!("http://{}", listener.local_addr().unwrap())
        .parse()
        .unwrap();
    tokio::spawn(axum::serve(listener, world.dial_in.clone()).into_future());
    let call = |site: &'static str, token: &str| {
        let mut config = kube::Config::new(url.clone());
        config.auth_info.token = Some(token.into());
        tokio::spawn(async move {
            format!(
                "{:?}",
                dial(&config.try_into().unwrap(), site, &cluster().client()).await
            )
        })
    };
    add_site(&world, "west", "token", &token);
    wait_for_status(&world, "west", "DialIn").await;
    assert!(
        call("west", "guessed")
            .await
            .unwrap()
            .contains("with this token")
    );
    assert!(
        call("east", &token)
            .await
            .unwrap()
            .contains("with this token")
    );
    let tunnel = call("west", &token);
    wait_for_status(&world, "west", r#""databases":2"#).await;
    assert!(
        call("west", &token)
            .await
            .unwrap()
            .contains("another tunnel")
    );
    world
        .server
        .delete::<Secret>("default", "west", None)
        .unwrap();
    tokio::time::timeout(Duration::from_secs(15), tunnel)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(world.hub.view.databases.all().len(), 2);
    assert!(
        call("west", &token)
            .await
            .unwrap()
            .contains("with this token")
    );
}

#[tokio::test]
async fn misconfigured_site_reports_the_error_without_leaking_secrets_or_blocking_others() {
    let world = World::on(
        &cluster(),
        Settings {
            plugins: "/bin".into(),
            ..Settings::default()
        },
    )
    .await;
    let file = |server: &str, user: Value| {
        json!({"current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
            "clusters": [{"name": "c", "cluster": {"server": server, "certificate-authority-data": ""}}], "users": [{"name": "u", "user": user}]}).to_string()
    };
    let plugin = |command: &str, argument: &str| {
        file(
            "https://127.0.0.1:1",
            json!({"exec": {"command": command, "args": [argument]}}),
        )
    };
    add_site(&world, "hangs", "kubeconfig", &plugin("sleep", "60"));
    add_site(&world, "east", "kubeconfig", "a second of that name");
    for (key, value, fragment) in [
        ("kubeconfig", "users: canary".to_owned(), "cannot be read"),
        (
            "kubeconfig",
            file("http://127.0.0.1:1", json!({"token": "canary"})),
            "https",
        ),
        (
            "kubeconfig",
            file("https://127.0.0.1:1", json!({"tokenFile": "/etc/passwd"})),
            "must not reference files",
        ),
        (
            "kubeconfig",
            plugin("../bin/echo", "canary"),
            "without a path",
        ),
        (
            "kubeconfig",
            plugin("echo", "canary"),
            "did not print an ExecCredential",
        ),
        ("kubeconfig", plugin("false", "canary"), "has failed"),
        ("token", "canary".to_owned(), "at least 32"),
    ] {
        add_site(&world, "west", key, &value);
        wait_for_status(&world, "west", fragment).await;
    }
    wait_for_status(&world, "east", r#""connected":true"#).await;
}

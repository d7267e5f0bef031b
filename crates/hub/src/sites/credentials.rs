//! Builds a client for a site (managed Kubernetes cluster) from a kubeconfig or a ClusterProfile.
//!
//! Invariant: neither source can make the hub read a local file, connect without TLS, or run a
//! program outside the plugin directory.
//!
//! This module runs credential plugins (KEP-541) itself, because `kube` would block a thread
//! indefinitely on a plugin that hangs.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::Timestamp;
use kube::config::{
    AuthInfo, Cluster, ExecAuthCluster, ExecConfig, KubeConfigOptions, Kubeconfig, NamedCluster,
};
use kube::{Client, Config};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::timeout;

use crate::settings::Settings;

const PLUGIN_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Deserialize)]
struct ProviderFile {
    providers: Vec<Provider>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Provider {
    name: String,
    exec_config: ExecConfig,
}

#[derive(Deserialize)]
struct ExecCredential {
    status: Credential,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Credential {
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
    expiration_timestamp: Option<Timestamp>,
}

/// Returns a client for the current context, and the lifetime of its credentials.
pub(super) async fn from_kubeconfig(text: &str, settings: &Settings) -> Result<(Client, Duration)> {
    // Discard the parser's error, which could quote credentials.
    let file = Kubeconfig::from_yaml(text)
        .ok()
        .context("the site's kubeconfig cannot be read; test it with kubectl")?;
    let current = || {
        let context = file
            .contexts
            .iter()
            .find(|it| Some(&it.name) == file.current_context.as_ref())?
            .context
            .as_ref()?;
        let cluster = file.clusters.iter().find(|it| it.name == context.cluster)?;
        let user = file
            .auth_infos
            .iter()
            .find(|it| Some(&it.name) == context.user.as_ref())?;
        cluster.cluster.clone().zip(user.auth_info.clone())
    };
    let (cluster, user) = current().context(
        "the site's kubeconfig needs a current-context with a cluster and a \
            user",
    )?;
    connect(&cluster, user, &settings.plugins).await
}

/// Returns a client and its lifetime for the first configured provider that a ClusterProfile offers
/// (KEP-4322). Arguments and environment variables in the profile are ignored.
pub(super) async fn from_profile(
    offers: &Value,
    settings: &Settings,
) -> Result<(Client, Duration)> {
    let offers = Vec::<NamedCluster>::deserialize(offers)
        .ok()
        .context("cannot connect to the site: its ClusterProfile has no status.accessProviders")?;
    let file = tokio::fs::read(
        settings
            .clusterprofile_provider_file
            .clone()
            .unwrap_or_default(),
    )
    .await?;
    let file: ProviderFile = serde_json::from_slice(&file)
        .context("the chart value hub.clusterProfiles.providers is invalid")?;
    let offered = |provider: Provider| {
        let offer = offers.iter().find(|it| it.name == provider.name)?;
        Some((offer.cluster.as_ref()?, provider.exec_config))
    };
    let found = file.providers.into_iter().find_map(offered);
    let (cluster, exec) = found
        .context("none of the ClusterProfile's accessProviders is in the chart's hub.clusterProfiles.providers")?;
    connect(
        cluster,
        AuthInfo {
            exec: Some(exec),
            ..AuthInfo::default()
        },
        &settings.plugins,
    )
    .await
}

async fn connect(
    cluster: &Cluster,
    mut user: AuthInfo,
    plugins: &Path,
) -> Result<(Client, Duration)> {
    let files = [
        &cluster.certificate_authority,
        &user.token_file,
        &user.client_certificate,
        &user.client_key,
    ];
    ensure!(
        files.iter().all(|it| it.is_none()),
        "the site's configuration must not reference files; use kubectl config view --minify --flatten"
    );
    ensure!(
        user.auth_provider.is_none(),
        "auth-provider is not supported in a site's kubeconfig; use an exec credential plugin \
         instead"
    );
    let has_tls = cluster
        .server
        .as_ref()
        .is_some_and(|it| it.starts_with("https://"));
    ensure!(
        has_tls
            && cluster.insecure_skip_tls_verify != Some(true)
            && cluster.certificate_authority_data.is_some(),
        "the site's configuration needs an https server and certificate-authority-data, and must not set insecure-skip-tls-verify"
    );
    let mut lifetime = Duration::MAX;
    if let Some(exec) = user.exec.take() {
        let credential = run_plugin(&exec, cluster, plugins).await?;
        user.token = credential.token.map(Into::into);
        user.client_certificate_data = credential
            .client_certificate_data
            .map(|it| BASE64.encode(it));
        user.client_key_data = credential
            .client_key_data
            .map(|it| BASE64.encode(it).into());
        if let Some(end) = credential.expiration_timestamp {
            lifetime = (end.duration_since(Timestamp::now()) / 10 * 9)
                .try_into()
                .unwrap_or_default();
        }
    }
    let file = serde_json::from_value(json!({
        "current-context": "site",
        "contexts": [{"name": "site", "context": {"cluster": "site"}}],
        "clusters": [{"name": "site", "cluster": cluster}],
    }))?;
    let mut config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
    config.auth_info = user;
    let config = backlot_kubeio::proxy::configure(config, cluster.proxy_url.as_deref());
    Ok((config.try_into()?, lifetime))
}

async fn run_plugin(exec: &ExecConfig, cluster: &Cluster, plugins: &Path) -> Result<Credential> {
    let name = exec.command.as_deref().unwrap_or_default();
    ensure!(
        !name.contains('/'),
        "the credential plugin's exec.command must name a program from the chart's hub.plugins, \
         without a path"
    );
    let cluster = exec
        .provide_cluster_info
        .then(|| ExecAuthCluster::try_from(cluster))
        .transpose()?;
    let exec_info = json!({"apiVersion": exec.api_version, "kind": "ExecCredential", "spec": {"interactive": false, "cluster": cluster}});
    let variables = exec
        .env
        .iter()
        .flatten()
        .filter_map(|it| it.get("name").zip(it.get("value")));
    let mut command = Command::new(plugins.join(name));
    command
        .args(exec.args.iter().flatten())
        .envs(variables)
        .env("KUBERNETES_EXEC_INFO", exec_info.to_string());
    // The plugin's stderr goes to the hub's log, which fewer users can read than the site's status.
    let child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn();
    let child = child.with_context(|| {
        format!(
            "cannot start the credential plugin {name}; check that it is in the chart's \
             hub.plugins"
        )
    })?;
    let output = timeout(PLUGIN_TIMEOUT, child.wait_with_output()).await;
    let output = output.ok().with_context(|| {
        format!(
            "the credential plugin {name} timed out; check that the hub can \
            reach the plugin's identity provider"
        )
    })??;
    ensure!(
        output.status.success(),
        "the credential plugin {name} has failed; see the hub's log for its error output"
    );
    let credential = serde_json::from_slice::<ExecCredential>(&output.stdout).ok();
    Ok(credential
        .with_context(|| {
            format!(
                "the credential plugin {name} did not print an ExecCredential \
            object on standard output"
            )
        })?
        .status)
}

//! A client for a site, from a kubeconfig or a ClusterProfile.
//!
//! Invariant: neither makes the hub read a file of its own, speak without TLS, or run a program outside the folder of plugins.
//! Plugins (KEP-541) are run here and not by kube, which would wait for one that hangs for ever, and block a thread.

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

const PLUGIN_DEADLINE: Duration = Duration::from_secs(20);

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

/// A client for the current context, and how long it may be used.
pub(super) async fn from_kubeconfig(text: &str, settings: &Settings) -> Result<(Client, Duration)> {
    // The parser's own words would quote credentials.
    let file = Kubeconfig::from_yaml(text)
        .ok()
        .context("kubeconfig: it cannot be read; try it with kubectl")?;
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
    let (cluster, user) =
        current().context("kubeconfig: it needs a current-context with a cluster and a user")?;
    connect(&cluster, user, &settings.plugins).await
}

/// The same by the first of the hub's providers that a profile offers (KEP-4322). Arguments and variables that the profile
/// names are ignored.
pub(super) async fn from_profile(
    offers: &Value,
    settings: &Settings,
) -> Result<(Client, Duration)> {
    let offers = Vec::<NamedCluster>::deserialize(offers)
        .ok()
        .context("its ClusterProfile has no status.accessProviders")?;
    let file = tokio::fs::read(
        settings
            .clusterprofile_provider_file
            .clone()
            .unwrap_or_default(),
    )
    .await?;
    let file: ProviderFile =
        serde_json::from_slice(&file).context("the chart's hub.clusterProfiles.providers")?;
    let offered = |provider: Provider| {
        let offer = offers.iter().find(|it| it.name == provider.name)?;
        Some((offer.cluster.as_ref()?, provider.exec_config))
    };
    let found = file.providers.into_iter().find_map(offered);
    let (cluster, exec) = found
        .context("none of its accessProviders is in the chart's hub.clusterProfiles.providers")?;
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
        "it names files; use kubectl config view --minify --flatten"
    );
    ensure!(
        user.auth_provider.is_none(),
        "auth-provider is not supported; use exec"
    );
    let has_tls = cluster
        .server
        .as_ref()
        .is_some_and(|it| it.starts_with("https://"));
    ensure!(
        has_tls
            && cluster.insecure_skip_tls_verify != Some(true)
            && cluster.certificate_authority_data.is_some(),
        "it needs a server with https, certificate-authority-data, and no insecure-skip-tls-verify"
    );
    let mut lifetime = Duration::MAX;
    if let Some(exec) = user.exec.take() {
        let credential = run(&exec, cluster, plugins).await?;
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

async fn run(exec: &ExecConfig, cluster: &Cluster, plugins: &Path) -> Result<Credential> {
    let name = exec.command.as_deref().unwrap_or_default();
    ensure!(
        !name.contains('/'),
        "exec.command: name a program of the chart's hub.plugins, without a path"
    );
    let cluster = exec
        .provide_cluster_info
        .then(|| ExecAuthCluster::try_from(cluster))
        .transpose()?;
    let question = json!({"apiVersion": exec.api_version, "kind": "ExecCredential", "spec": {"interactive": false, "cluster": cluster}});
    let variables = exec
        .env
        .iter()
        .flatten()
        .filter_map(|it| it.get("name").zip(it.get("value")));
    let mut command = Command::new(plugins.join(name));
    command
        .args(exec.args.iter().flatten())
        .envs(variables)
        .env("KUBERNETES_EXEC_INFO", question.to_string());
    // Its complaints go to the hub's log, which fewer people read than the status of a site.
    let child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn();
    let child = child.with_context(|| {
        format!("the plugin {name} does not start; is it in the chart's hub.plugins?")
    })?;
    let output = timeout(PLUGIN_DEADLINE, child.wait_with_output()).await;
    let output = output
        .ok()
        .with_context(|| format!("the plugin {name} does not answer"))??;
    ensure!(
        output.status.success(),
        "the plugin {name} has failed; the hub's log has what it said"
    );
    let answer = serde_json::from_slice::<ExecCredential>(&output.stdout).ok();
    Ok(answer
        .with_context(|| format!("the plugin {name} prints no ExecCredential"))?
        .status)
}

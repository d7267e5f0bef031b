//! kubectl's global flags, which select the cluster and the credentials.
//!
//! kubectl passes no flags of its own to a plugin, so the plugin has to implement them.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Args;
use kube::config::{
    AuthInfo, Cluster, Context, KubeConfigOptions, Kubeconfig, NamedAuthInfo, NamedCluster,
    NamedContext,
};
use kube::{Client, Config};

/// Name of the kubeconfig entries that result from the flags.
const SELECTED: &str = "selected";

/// The flags. They have the same meaning as in `kubectl options`.
#[derive(Args, Default)]
#[command(next_help_heading = "Kubernetes options")]
pub struct KubectlFlags {
    /// The namespace to use. Defaults to the namespace of the context.
    #[arg(long, short, global = true)]
    namespace: Option<String>,
    /// The kubeconfig context to use. Defaults to the current context.
    #[arg(long, global = true)]
    context: Option<String>,
    /// Path of the kubeconfig file.
    #[arg(long, global = true, hide_short_help = true)]
    kubeconfig: Option<PathBuf>,
    /// The kubeconfig cluster to use instead of that of the context.
    #[arg(long, global = true, hide_short_help = true)]
    cluster: Option<String>,
    /// The kubeconfig user to use instead of that of the context.
    #[arg(long, global = true, hide_short_help = true)]
    user: Option<String>,
    /// URL of the Kubernetes API server.
    #[arg(long, short, global = true, hide_short_help = true)]
    server: Option<String>,
    /// Path of the API server's CA certificate.
    #[arg(long, global = true, hide_short_help = true)]
    certificate_authority: Option<String>,
    /// The name to expect in the API server's certificate.
    #[arg(long, global = true, hide_short_help = true)]
    tls_server_name: Option<String>,
    /// Accept any certificate from the API server. The connection is then insecure.
    #[arg(long, global = true, hide_short_help = true, value_name = "BOOL")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    insecure_skip_tls_verify: Option<bool>,
    /// Bearer token for the API server.
    #[arg(long, global = true, hide_short_help = true)]
    token: Option<String>,
    /// Path of the client certificate.
    #[arg(long, global = true, hide_short_help = true)]
    client_certificate: Option<String>,
    /// Path of the client certificate's key.
    #[arg(long, global = true, hide_short_help = true)]
    client_key: Option<String>,
    /// The user to impersonate.
    #[arg(
        long = "as",
        global = true,
        hide_short_help = true,
        value_name = "USER"
    )]
    as_user: Option<String>,
    /// A group to impersonate. Can be repeated.
    #[arg(long, global = true, hide_short_help = true, value_name = "GROUP")]
    as_group: Vec<String>,
    /// The UID to impersonate.
    #[arg(long, global = true, hide_short_help = true, value_name = "UID")]
    as_uid: Option<String>,
    /// How long to wait for the response to a single request, e.g. 30s. 0 waits indefinitely.
    #[arg(long, global = true, hide_short_help = true, value_parser = duration)]
    request_timeout: Option<std::time::Duration>,
}

/// Parses a duration. As in kubectl, a number without a unit means seconds.
fn duration(text: &str) -> Result<std::time::Duration> {
    match text.parse() {
        Ok(seconds) => Ok(std::time::Duration::from_secs(seconds)),
        Err(_) => Ok(text.parse::<jiff::SignedDuration>()?.unsigned_abs()),
    }
}

impl KubectlFlags {
    /// Returns the flags as arguments for kubectl, without the namespace.
    pub fn to_arguments(&self) -> Vec<String> {
        let all = [
            ("context", self.context.clone()),
            (
                "kubeconfig",
                self.kubeconfig.as_ref().map(|it| it.display().to_string()),
            ),
            ("cluster", self.cluster.clone()),
            ("user", self.user.clone()),
            ("server", self.server.clone()),
            ("certificate-authority", self.certificate_authority.clone()),
            ("tls-server-name", self.tls_server_name.clone()),
            (
                "insecure-skip-tls-verify",
                self.insecure_skip_tls_verify.map(|it| it.to_string()),
            ),
            ("token", self.token.clone()),
            ("client-certificate", self.client_certificate.clone()),
            ("client-key", self.client_key.clone()),
            ("as", self.as_user.clone()),
            ("as-uid", self.as_uid.clone()),
            (
                "request-timeout",
                self.request_timeout
                    .map(|it| format!("{}ms", it.as_millis())),
            ),
        ];
        let groups = self
            .as_group
            .iter()
            .map(|it| ("as-group", Some(it.clone())));
        let given = all.into_iter().chain(groups);
        given
            .filter_map(|(name, value)| Some(format!("--{name}={}", value?)))
            .collect()
    }

    /// Connects to the selected cluster. Without a kubeconfig, a pod's service account is used.
    ///
    /// # Errors
    ///
    /// Fails if the kubeconfig cannot be read, or lacks the selected context, cluster or user.
    pub async fn client(&self) -> Result<Client> {
        let file = match &self.kubeconfig {
            Some(path) => Kubeconfig::read_from(path).context("--kubeconfig"),
            None => Kubeconfig::read().context("cannot read the kubeconfig"),
        };
        let is_optional = self.kubeconfig.is_none() && self.context.is_none();
        let selected = match file {
            Ok(file) => self.select(&file)?,
            Err(_) if is_optional && self.server.is_some() => self.select(&Kubeconfig::default())?,
            Err(error) if self.to_arguments().is_empty() => {
                return self.connect(Config::incluster().map_err(|_| error)?, None);
            }
            Err(error) => return Err(error),
        };
        let proxy_url = selected.clusters[0]
            .cluster
            .as_ref()
            .and_then(|it| it.proxy_url.clone());
        let config =
            Config::from_custom_kubeconfig(selected, &KubeConfigOptions::default()).await?;
        self.connect(config, proxy_url.as_deref())
    }

    fn connect(&self, mut config: Config, proxy_url: Option<&str>) -> Result<Client> {
        if let Some(namespace) = &self.namespace {
            config.default_namespace.clone_from(namespace);
        }
        if let Some(timeout) = self.request_timeout.filter(|it| !it.is_zero()) {
            (config.connect_timeout, config.read_timeout) = (Some(timeout), Some(timeout));
        }
        Ok(backlot_kubeio::proxy::configure(config, proxy_url).try_into()?)
    }

    /// Returns a kubeconfig with only the selected cluster and user, changed by the flags.
    fn select(&self, file: &Kubeconfig) -> Result<Kubeconfig> {
        let missing = |kind, name| format!("the kubeconfig has no {kind} {name}");
        let current = file.current_context.as_ref().filter(|it| !it.is_empty());
        let mut context = Context::default();
        if let Some(name) = self.context.as_ref().or(current) {
            let found = file.contexts.iter().find(|it| it.name == *name);
            context = found
                .and_then(|it| it.context.clone())
                .with_context(|| missing("context", name))?;
        }
        let cluster_name = self.cluster.as_ref().unwrap_or(&context.cluster);
        let cluster = file.clusters.iter().find(|it| it.name == *cluster_name);
        let cluster = cluster.and_then(|it| it.cluster.clone());
        let cluster = cluster.or(self.server.as_ref().map(|_| Cluster::default()));
        let cluster = cluster.with_context(|| match &**cluster_name {
            "" => "the kubeconfig has no current context. Set --context".to_owned(),
            _ => missing("cluster", cluster_name),
        })?;
        let user_name = self.user.as_ref().or(context.user.as_ref());
        let user = file
            .auth_infos
            .iter()
            .find(|it| Some(&it.name) == user_name);
        if let (Some(name), None) = (&self.user, user) {
            anyhow::bail!(missing("user", name));
        }
        let user = user.and_then(|it| it.auth_info.clone()).unwrap_or_default();
        let name = || SELECTED.to_owned();
        let context = Context {
            cluster: name(),
            user: Some(name()),
            ..context.clone()
        };
        Ok(Kubeconfig {
            clusters: vec![NamedCluster {
                name: name(),
                cluster: Some(self.override_cluster(cluster)),
                ..NamedCluster::default()
            }],
            auth_infos: vec![NamedAuthInfo {
                name: name(),
                auth_info: Some(self.override_user(user)),
                ..NamedAuthInfo::default()
            }],
            contexts: vec![NamedContext {
                name: name(),
                context: Some(context),
                ..NamedContext::default()
            }],
            current_context: Some(name()),
            ..Kubeconfig::default()
        })
    }

    fn override_cluster(&self, mut cluster: Cluster) -> Cluster {
        if let Some(server) = &self.server {
            (cluster.server, cluster.tls_server_name) = (Some(server.clone()), None);
        }
        if self.certificate_authority.is_some() || self.insecure_skip_tls_verify == Some(true) {
            cluster
                .certificate_authority
                .clone_from(&self.certificate_authority);
            (
                cluster.certificate_authority_data,
                cluster.insecure_skip_tls_verify,
            ) = (None, None);
        }
        cluster.insecure_skip_tls_verify = self
            .insecure_skip_tls_verify
            .or(cluster.insecure_skip_tls_verify);
        cluster.tls_server_name = self.tls_server_name.clone().or(cluster.tls_server_name);
        cluster
    }

    fn override_user(&self, mut user: AuthInfo) -> AuthInfo {
        if let Some(token) = &self.token {
            user.token = Some(token.clone().into());
            (user.token_file, user.exec, user.auth_provider) = (None, None, None);
        }
        if let Some(path) = &self.client_certificate {
            (user.client_certificate, user.client_certificate_data) = (Some(path.clone()), None);
        }
        if let Some(path) = &self.client_key {
            (user.client_key, user.client_key_data) = (Some(path.clone()), None);
        }
        user.impersonate = self.as_user.clone().or(user.impersonate);
        user.impersonate_uid = self.as_uid.clone().or(user.impersonate_uid);
        if !self.as_group.is_empty() {
            user.impersonate_groups = Some(self.as_group.clone());
        }
        user
    }
}

//! Google workload identity federation: exchanges the pod's token for an access token (RFC 8693, in
//! the JSON format of Google's Security Token Service). `object_store` supports only the metadata
//! server, which movers must not contact.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use backlot_api::backup_store::GcsIdentity;
use backlot_api::job::TOKEN;
use object_store::CredentialProvider;
use object_store::client::HttpService as _;
use object_store::gcp::GcpCredential;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Mutex;

use super::http::Client;

/// Provides access tokens, and caches each for half of its lifetime.
#[derive(Debug)]
pub(super) struct Federation {
    identity: GcsIdentity,
    file: PathBuf,
    client: Client,
    cached: Mutex<Option<(Arc<GcpCredential>, Instant)>>,
}

#[derive(Deserialize)]
struct Grant {
    access_token: String,
    expires_in: u32,
}

impl Federation {
    /// Creates a provider that reads the pod's token from `folder`.
    pub(super) fn new(identity: &GcsIdentity, folder: &Path, client: Client) -> Self {
        Self {
            identity: identity.clone(),
            file: folder.join(TOKEN),
            client,
            cached: Mutex::default(),
        }
    }

    /// Requests an access token, with retries. `object_store` does not retry credential requests,
    /// and one failure would abort a long backup.
    async fn exchange_with_retries(&self) -> Result<Grant> {
        for seconds in [1, 2, 4, 8] {
            if let Ok(grant) = self.exchange().await {
                return Ok(grant);
            }
            tokio::time::sleep(Duration::from_secs(seconds)).await;
        }
        self.exchange().await
    }

    async fn exchange(&self) -> Result<Grant> {
        let payload = json!({
            "grantType": "urn:ietf:params:oauth:grant-type:token-exchange",
            "audience": self.identity.audience(),
            "scope": "https://www.googleapis.com/auth/devstorage.read_write",
            "requestedTokenType": "urn:ietf:params:oauth:token-type:access_token",
            "subjectTokenType": "urn:ietf:params:oauth:token-type:jwt",
            "subjectToken": std::fs::read_to_string(&self.file)?.trim(),
        });
        let service = self.identity.endpoint.as_deref();
        let service = service.unwrap_or("https://sts.googleapis.com");
        let request = http::Request::post(format!("{}/v1/token", service.trim_end_matches('/')))
            .header("content-type", "application/json")
            .body(payload.to_string().into())?;
        let response = self.client.call(request).await?;
        let (status, body) = (response.status(), response.into_body().bytes().await?);
        ensure!(
            status.is_success(),
            "spec.gcs.identity: the token service returned {status}: {}",
            String::from_utf8_lossy(&body)
        );
        Ok(serde_json::from_slice(&body)?)
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Federation {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let mut cached = self.cached.lock().await;
        if let Some((token, _)) = cached.as_ref().filter(|it| Instant::now() < it.1) {
            return Ok(Arc::clone(token));
        }
        let grant =
            self.exchange_with_retries()
                .await
                .map_err(|error| object_store::Error::Generic {
                    store: "GCS",
                    source: error.into(),
                })?;
        let (bearer, lifetime) = (grant.access_token, u64::from(grant.expires_in));
        let until = Instant::now() + Duration::from_secs(lifetime / 2);
        Ok(Arc::clone(
            &cached.insert((Arc::new(GcpCredential { bearer }), until)).0,
        ))
    }
}

//! Simulated TLS and accounts, and their invariants.

use std::convert::Infallible;

use backlot_core::model::snapshot::UsableImage;
use backlot_core::records::keyring::{
    CertificateTerms, KeyGenerator, Keyring, KeyringUpdate, Pair, Signed,
};
use backlot_standard::accounts::AppliedAccounts;
use backlot_standard::link::LinkReport;
use backlot_standard::rotation::AppliedRotation;
use backlot_standard::sealed::Files;
use backlot_standard::tls::Stage;
use backlot_standard::view::ClusterView;
use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::{Shape, World, from};

/// Issues fake certificates that consist of their own name followed by the signer's name.
struct Names;

fn pair(certificate: String) -> Pair {
    Pair {
        key: "key;".into(),
        fingerprint: certificate.clone(),
        certificate,
    }
}

impl KeyGenerator for Names {
    type Error = Infallible;

    fn authority(&self, terms: &CertificateTerms) -> Result<(Pair, Pair), Infallible> {
        let since = terms.since;
        Ok((
            pair(format!("root {since};")),
            pair(format!("peer {since};")),
        ))
    }

    fn certificate(&self, root: &Pair, terms: &CertificateTerms) -> Result<Pair, Infallible> {
        Ok(pair(format!(
            "server {} by {}",
            terms.since, root.certificate
        )))
    }
}

/// Returns the Secret patch for a certificate renewal or CA rotation step. Simulated issuers sign
/// certificates for 30 days and use a new CA each year. The issuer `broken` never signs.
pub fn keyring(order: &KeyringUpdate) -> Value {
    if order
        .signer()
        .is_some_and(|it| it.to_string().ends_with("broken"))
    {
        return json!({});
    }
    let signed = order.signer().map(|issuer| {
        let since = order.terms.since;
        let root = pair(format!("{issuer} {};", since.strftime("%Y")));
        Signed {
            server: Names.certificate(&root, &order.terms).unwrap(),
            ends: since + jiff::SignedDuration::from_hours(24 * 30),
            root,
        }
    });
    let text = serde_json::to_vec(&order.apply(&Names, signed.as_ref()).unwrap()).unwrap();
    json!({"data": {Keyring::ENTRY: ByteString(text)}})
}

impl Shape {
    /// Returns this test image with added support for TLS and accounts.
    pub fn with_tls_and_accounts(self) -> UsableImage {
        let mut image = self.image();
        let port = image.manifest.binding.port.clone();
        image.pinned += "-security";
        image.manifest.tls = from(
            json!({"port": port, "uri": "acmes://{username}@{host}", "extra": {"verify": "yes"}, "sharedAuthority": true}),
        );
        let grant = json!({"kind": "database", "access": ["Read", "Own"], "description": ""});
        image.manifest.accounts =
            from(json!({"overlap": "twinUser", "reserved": ["app"], "grants": [grant]}));
        image
    }
}

impl World {
    /// Returns a member's simulated replication link report: the link configuration is applied, and
    /// the member has no data.
    pub fn link(&self, member: &str) -> Option<LinkReport> {
        let view = self.held_view(member)?.link.clone()?;
        Some(LinkReport {
            link: view.link,
            serial: view.serial,
            applied: true,
            seeded: view.seed,
            output: from(json!({"empty": true})),
        })
    }

    /// Decrypts the keys and passwords in the configuration that a member received.
    pub fn unsealed(&self, member: &str) -> Option<Files> {
        let view = self.held_view(member)?;
        let key = self
            .objects
            .secret
            .as_ref()?
            .data
            .as_ref()?
            .get(&format!("{member}.key"))?;
        view.sealed.as_ref()?.open(member, &key.0)
    }

    /// Returns the agent configuration (`ClusterView`) that is stored on a member's volume.
    pub fn held_view(&self, member: &str) -> Option<&ClusterView> {
        self.volumes.get(&self.volume_name(member)?)?.view.as_ref()
    }

    /// Makes a member's agent confirm the credential rotation step that `digest` identifies.
    pub fn confirm(&mut self, member: &str, digest: String) {
        let config = &mut self.agents.get_mut(member).unwrap().config;
        config.rotation = Some(AppliedRotation {
            digest,
            error: None,
        });
    }

    /// Returns the value of `key` in the Database's connection (binding) Secret.
    pub fn bound(&self, key: &str) -> Option<String> {
        let value = self.objects.binding.as_ref()?.data.as_ref()?.get(key)?;
        String::from_utf8(value.0.clone()).ok()
    }

    /// Applies the TLS settings and accounts in each running member's configuration, and checks the
    /// related invariants.
    pub(super) fn tick_security(&mut self) {
        if self.image.manifest.tls.is_none() {
            return;
        }
        let up: Vec<_> = self
            .agents
            .keys()
            .filter(|it| self.is_up(it))
            .cloned()
            .collect();
        let mut all = vec![];
        for name in &up {
            let (view, files) = (self.volume(name).view.clone().unwrap(), self.unsealed(name));
            let accounts = view.accounts.iter();
            let accounts = AppliedAccounts {
                error: None,
                is_error_persistent: false,
                writable: self.report(name).role.unwrap().writable,
                digests: accounts
                    .clone()
                    .map(|it| (it.username.clone(), it.digest.clone()))
                    .collect(),
                refused: accounts
                    .filter(|it| it.drop && it.username == "owner")
                    .map(|it| (it.username.clone(), "it owns a table".into()))
                    .collect(),
            };
            let config = &mut self.agents.get_mut(name).unwrap().config;
            (config.tls, config.accounts) = (view.tls.as_ref().map(|it| it.at(0)), Some(accounts));
            // With an old copy of the Secret, only the member has the key to its view.
            if files.is_some() || view.sealed.is_none() {
                all.push((
                    view.tls.map(|it| it.stage).unwrap_or_default(),
                    files.and_then(|mut it| it.remove("tls")),
                ));
            }
        }
        for ((stage, files), (other, others)) in
            all.iter().flat_map(|a| all.iter().map(move |b| (a, b)))
        {
            if *stage < Stage::Preferred {
                assert_ne!(
                    *other,
                    Stage::Required,
                    "a member uses plaintext, which a peer rejects"
                );
                continue;
            }
            assert_ne!(
                *other,
                Stage::Disabled,
                "a member uses TLS, which a peer has disabled"
            );
            let signer = others.as_ref().unwrap()["server.pem"]
                .split_once(" by ")
                .unwrap()
                .1;
            assert!(
                files.as_ref().unwrap()["ca.crt"].contains(signer),
                "members do not trust each other's CA"
            );
            assert!(
                self.bound("ca.crt").is_none_or(|it| it.contains(signer)),
                "clients do not trust a member's CA"
            );
        }
    }
}

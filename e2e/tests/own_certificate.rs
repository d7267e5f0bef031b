//! A Database serves the user's own RSA certificate with an intermediate CA, loads a renewed one,
//! keeps serving when the Secret receives an unusable one, and changes to another CA.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use backlot_dev_cluster::process::capture;
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::wait_for;
use serde_json::json;
use tempfile::TempDir;

#[test]
fn own_certificate_is_served_renewed_and_validated() -> Result<()> {
    let profiles = profiles()?;
    for profile in profiles
        .iter()
        .filter(|it| it.capabilities.tls_restarts.is_some())
    {
        let Some(fixture) = fixture(&format!("own-certificate-{}", profile.class))? else {
            return Ok(());
        };
        let database = Database::new(&fixture.kubectl, "orders", profile);
        let domain = format!("{}.svc.cluster.local", fixture.kubectl.namespace);
        let names = format!("DNS:*.{domain},DNS:*.orders-members.{domain}");
        let authority = Authority::new()?;
        authority.issue(&database, &names, 2)?;
        let mut object = database.manifest(profile.members);
        let is_dedicated = !profile.capabilities.takes_issuers;
        object["spec"]["tls"] = json!({"secretRef": {"name": "own", "dedicatedCA": is_dedicated}});
        fixture.kubectl.apply(&object.to_string())?;
        database.wait_ready(profile.members)?;
        database.start_client(&fixture.image("client")?)?;
        database.write(1, 10)?;
        ensure!(authority.is_only_ca_of(&database)?, "unexpected CA");

        let expiry = || anyhow::Ok(database.get()?["status"]["tls"]["notAfter"].clone());
        let first = expiry()?;
        authority.issue(&database, &names, 3)?;
        wait_for("the renewed certificate", LIMIT, || {
            Ok((expiry()? != first).then_some(()))
        })?;
        database.wait_ready(profile.members)?;

        authority.issue(&database, "DNS:example.com", 4)?;
        wait_for("the report of the missing names", LIMIT, || {
            let conditions = database.get()?["status"]["conditions"].to_string();
            Ok(conditions.contains("lacks these DNS names").then_some(()))
        })?;
        database.write(11, 20)?;

        database.edit(&json!({"tls": {"rotation": {"overlap": "20s"}}}))?;
        let successor = Authority::new()?;
        successor.issue(&database, &names, 5)?;
        wait_for("the end of the CA rotation", LIMIT, || {
            Ok(successor.is_only_ca_of(&database)?.then_some(()))
        })?;
        database.wait_ready(profile.members)?;
        database.refresh_binding()?;
        database.write(21, 30)?;
        database.verify(1, 30)?;
        fixture.clean_up()?;
    }
    Ok(())
}

/// A root CA and an intermediate CA, made with OpenSSL.
struct Authority(TempDir);

impl Authority {
    fn new() -> Result<Self> {
        let authority = Self(TempDir::new()?);
        let request = "req -x509 -newkey rsa:2048 -noenc -days 9 -addext keyUsage=keyCertSign";
        authority.openssl(&format!(
            "{request} -subj /CN=root -keyout root.key -out root.crt"
        ))?;
        authority.openssl(&format!(
            "{request} -subj /CN=issuing -keyout issuing.key -out issuing.crt -CA root.crt \
             -CAkey root.key"
        ))?;
        Ok(authority)
    }

    /// Stores a new certificate for `names` in the Secret `own`. Its key has the PKCS #1 format.
    fn issue(&self, database: &Database, names: &str, days: u32) -> Result<()> {
        self.openssl("genrsa -traditional -out server.key 2048")?;
        self.openssl(&format!(
            "req -x509 -key server.key -subj /CN=orders -days {days} -out server.crt \
             -CA issuing.crt -CAkey issuing.key -addext basicConstraints=CA:FALSE \
             -addext extendedKeyUsage=serverAuth,clientAuth -addext subjectAltName={names}"
        ))?;
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
            "metadata": {"name": "own", "labels": {"backlot.dev/readable": "true"}},
            "stringData": {
                "tls.crt": self.read("server.crt")? + &self.read("issuing.crt")?,
                "tls.key": self.read("server.key")?,
                "ca.crt": self.read("root.crt")?,
            },
        });
        database.kubectl.apply(&secret.to_string()).map(drop)
    }

    /// Whether the Database's binding contains this root CA and no other.
    fn is_only_ca_of(&self, database: &Database) -> Result<bool> {
        let entry = r#"go-template={{index .data "ca.crt" | base64decode}}"#;
        let get = ["get", "secret", database.binding(), "-o", entry];
        Ok(database.kubectl.run(&get)? == self.read("root.crt")?)
    }

    fn openssl(&self, arguments: &str) -> Result<()> {
        let mut command = Command::new("openssl");
        capture(command.current_dir(&self.0).args(arguments.split(' '))).map(drop)
    }

    fn read(&self, file: &str) -> Result<String> {
        Ok(fs::read_to_string(self.0.path().join(file))?)
    }
}

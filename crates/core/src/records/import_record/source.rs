//! Validates the user's Secret with the connection details of an import's source.
//!
//! Invariant: members receive only a single host that the administrator has allowed.

use core::net::IpAddr;
use std::collections::BTreeMap;

use backlot_api::import::ImportPhase;
use backlot_standard::import::{Connection, FILES};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::ImportRecord;

const SSL_MODES: [&str; 4] = ["verify-full", "verify-ca", "require", "disable"];
const MAX_VALUE_BYTES: usize = 4096;
/// The cluster Secret is copied into an annotation, which limits its size.
const MAX_CA_BYTES: usize = 32 << 10;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Credentials {
    pub(crate) connection: Connection,
    /// The contents of [`FILES`].
    pub(crate) files: BTreeMap<String, String>,
    /// Changes with the other fields, and does not reveal them.
    pub(super) revision: String,
}

#[derive(Debug, PartialEq, thiserror::Error)]
enum InvalidSource {
    #[error("the key {0} must be {1}")]
    Key(&'static str, &'static str),
    #[error("the key {0} must be one line of text, of at most 4 KiB")]
    NotALine(String),
    #[error(
        "importing from {0} is not allowed. Ask an administrator to add it to the chart value \
         allow.importSources"
    )]
    NotAllowed(String),
    #[error(
        "the host, port or database has changed, so the import keeps its earlier connection. To \
         start again with the new source, increase spec.importFrom.attempt"
    )]
    Moved,
}

impl ImportRecord {
    /// Takes the source's connection from the `entries` of the user's Secret, or records why it
    /// cannot. `allowed` is the chart value `allow.importSources`.
    pub fn read_secret(&mut self, entries: &BTreeMap<String, Vec<u8>>, allowed: &[String]) {
        if self.phase == ImportPhase::Preflight {
            self.credentials = None;
        }
        self.allowed_hosts = allowed.to_vec();
        self.secret_error = self.accept(entries, allowed).err().map(|it| it.to_string());
    }

    fn accept(
        &mut self,
        entries: &BTreeMap<String, Vec<u8>>,
        allowed: &[String],
    ) -> Result<(), InvalidSource> {
        let (connection, files) = (connection(entries, &self.option_keys)?, files(entries)?);
        // Anyone can get a certificate from a public CA.
        if connection.ssl_mode == "verify-ca" && !files.contains_key("ca.crt") {
            return Err(InvalidSource::Key("ca.crt", "set if sslmode is verify-ca"));
        }
        let place = |it: &Connection| (it.host.clone(), it.port, it.database.clone());
        match &self.credentials {
            // The cleanup has to reach the server that the import has changed.
            Some(known) if place(&known.connection) != place(&connection) => {
                Err(InvalidSource::Moved)
            }
            Some(known) if known.connection == connection && known.files == files => Ok(()),
            None if !allowed
                .iter()
                .any(|pattern| matches(pattern, &connection.host)) =>
            {
                Err(InvalidSource::NotAllowed(connection.host))
            }
            _ => {
                let revision = self.secret_digest.clone();
                self.credentials = Some(Credentials {
                    connection,
                    files,
                    revision,
                });
                Ok(())
            }
        }
    }
}

/// Returns the value of a key without its trailing newline, or an empty string if it is missing.
fn line(entries: &BTreeMap<String, Vec<u8>>, key: &str) -> Result<String, InvalidSource> {
    let text = str::from_utf8(entries.get(key).map_or(&[], |it| it)).ok();
    text.map(|it| it.trim_end_matches(['\r', '\n']).to_owned())
        .filter(|it| it.len() <= MAX_VALUE_BYTES && !it.contains(char::is_control))
        .ok_or_else(|| InvalidSource::NotALine(key.to_owned()))
}

fn connection(
    entries: &BTreeMap<String, Vec<u8>>,
    option_keys: &[String],
) -> Result<Connection, InvalidSource> {
    let host = line(entries, "host")?.to_ascii_lowercase();
    // Clients also accept lists of hosts and paths of sockets.
    let is_name = host.starts_with(|it: char| it.is_ascii_alphanumeric())
        && host
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it));
    if !is_name && host.parse::<IpAddr>().is_err() {
        return Err(InvalidSource::Key(
            "host",
            "one DNS name or IP address, without a port",
        ));
    }
    let port = line(entries, "port")?.parse().ok().filter(|port| *port > 0);
    let ssl_mode = line(entries, "sslmode")?;
    let ssl_mode = SSL_MODES
        .iter()
        .find(|it| ssl_mode.is_empty() || **it == ssl_mode);
    let modes = InvalidSource::Key("sslmode", "verify-full, verify-ca, require or disable");
    let options = option_keys.iter().filter(|key| entries.contains_key(*key));
    let options = options.map(|key| Ok((key.clone(), line(entries, key)?)));
    Ok(Connection {
        options: options.collect::<Result<_, InvalidSource>>()?,
        host,
        port: port.ok_or(InvalidSource::Key("port", "a number from 1 to 65535"))?,
        username: line(entries, "username")?,
        database: line(entries, "database")?,
        ssl_mode: (*ssl_mode.ok_or(modes)?).to_owned(),
    })
}

fn files(entries: &BTreeMap<String, Vec<u8>>) -> Result<BTreeMap<String, String>, InvalidSource> {
    let [password, ca] = FILES;
    let mut files = BTreeMap::from([(password.to_owned(), line(entries, password)?)]);
    if let Some(bundle) = entries.get(ca) {
        let bundle = str::from_utf8(bundle)
            .ok()
            .filter(|it| it.len() <= MAX_CA_BYTES);
        let expected = "PEM text of at most 32 KiB. Use the bundle of the source's region";
        files.insert(
            ca.to_owned(),
            bundle.ok_or(InvalidSource::Key(ca, expected))?.to_owned(),
        );
    }
    Ok(files)
}

/// Whether an entry of the allow-list matches. Names are not resolved, so a CIDR block matches only
/// an IP address.
fn matches(pattern: &str, host: &str) -> bool {
    match (pattern.strip_prefix('*'), pattern.parse::<IpNet>()) {
        (Some(suffix), _) => host.ends_with(suffix),
        (None, Ok(block)) => host.parse::<IpAddr>().is_ok_and(|it| block.contains(&it)),
        (None, Err(_)) => pattern == host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(record: &mut ImportRecord, host: &str, password: &str) -> Result<(), InvalidSource> {
        let entries = [("host", host), ("port", "5432\n"), ("password", password)];
        let allowed = [
            "db.example.org",
            "*.corp.example",
            "10.1.0.0/16",
            "fd00::/8",
        ];
        let entries = entries.map(|(key, value)| (key.into(), value.into()));
        record.accept(&entries.into(), &allowed.map(String::from))
    }

    #[test]
    fn only_a_single_listed_host_is_accepted() {
        for host in ["DB.example.org", "a.b.corp.example", "10.1.2.3", "fd00::1"] {
            assert_eq!(read(&mut ImportRecord::default(), host, ""), Ok(()));
        }
        for host in [
            "",
            "evilcorp.example",
            "db.example.org.evil",
            "10.2.0.1",
            "10.1.2.3.evil",
            "010.1.2.3",
            "evil,a.corp.example",
            "/run/db/a.corp.example",
            "@a.corp.example",
            "evil a.corp.example",
        ] {
            assert!(
                read(&mut ImportRecord::default(), host, "").is_err(),
                "{host}"
            );
        }
    }

    #[test]
    fn a_started_import_accepts_a_new_password_but_no_new_host() {
        let mut record = ImportRecord::default();
        read(&mut record, "10.1.0.1", "old").unwrap();
        read(&mut record, "10.1.0.1", "new").unwrap();
        assert_eq!(
            read(&mut record, "10.1.0.2", "other"),
            Err(InvalidSource::Moved)
        );
        let credentials = record.credentials.unwrap();
        assert_eq!(credentials.files["password"], "new");
        assert_eq!(credentials.connection.ssl_mode, "verify-full");
    }
}

//! `backlot-image manifest`: applies the operator's manifest validation before an image is built.

use std::path::Path;

use anyhow::{Context as _, Result};
use backlot_standard::manifest::Manifest;

/// The result of validating a manifest.
pub struct Report {
    /// Whether the manifest conforms to the standard.
    pub is_valid: bool,
    /// Human-readable summary or list of problems.
    pub text: String,
}

/// Reads and validates the manifest at `file`.
///
/// # Errors
///
/// Fails if the file cannot be read.
pub fn check(file: &Path) -> Result<Report> {
    let text =
        std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let manifest: Manifest = match serde_norway::from_str(&text) {
        Ok(manifest) => manifest,
        Err(error) => {
            return Ok(Report {
                is_valid: false,
                text: format!("{}: {error}", file.display()),
            });
        }
    };
    let problems: Vec<_> = manifest
        .check()
        .iter()
        .map(|problem| format!("{}: {problem}", file.display()))
        .collect();
    if problems.is_empty() {
        let (engine, version, settings) =
            (&manifest.engine, &manifest.version, manifest.config.len());
        let text = format!(
            "{}: {engine} {version} conforms to standard {} and declares {settings} settings",
            file.display(),
            manifest.standard
        );
        return Ok(Report {
            is_valid: true,
            text,
        });
    }
    Ok(Report {
        is_valid: false,
        text: problems.join("\n"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(manifest: &str) -> Report {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("manifest.yaml");
        std::fs::write(&file, manifest).unwrap();
        check(&file).unwrap()
    }

    const VALID: &str = r#"
standard: "0.1"
engine: acme
version: 2.11.3
ports: [{name: client, port: 8500, purpose: client}]
volumes: [{name: data, path: /data}]
binding: {type: acme, port: client, uri: "acme://{host}:{port}"}
"#;

    #[test]
    fn valid_manifest_reports_engine_and_version() {
        let report = report(VALID);
        assert!(report.is_valid);
        assert!(
            report
                .text
                .ends_with("acme 2.11.3 conforms to standard 0.1 and declares 0 settings"),
            "{}",
            report.text
        );
    }

    #[test]
    fn every_problem_names_its_field() {
        let report = report(
            &VALID
                .replace("8500", "7443")
                .replace("port: client, uri", "port: clients, uri"),
        );
        assert!(!report.is_valid);
        assert!(
            report.text.contains("ports[0].port: `7443` is reserved"),
            "{}",
            report.text
        );
        assert!(
            report
                .text
                .contains("binding.port: `clients` is not listed in `ports`"),
            "{}",
            report.text
        );
        let closed = self::report(&VALID.replace("purpose: client", "purpose: admin"));
        assert!(!closed.is_valid);
        assert!(
            closed
                .text
                .contains("binding.port: `client` is not a client port"),
            "{}",
            closed.text
        );
    }

    #[test]
    fn unknown_enum_value_is_named_in_the_error() {
        let report = report(&VALID.replace("purpose: client", "purpose: clients"));
        assert!(!report.is_valid);
        assert!(report.text.contains("clients"), "{}", report.text);
    }
}

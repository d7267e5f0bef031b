//! `backlot explain`: prints the settings that a DatabaseClass supports, from its image's manifest.

use anyhow::{Result, ensure};
use backlot_api::Shared;
use backlot_client::class;
use backlot_core::lifecycle::preview::point_of_no_return;
use backlot_core::model::quantity::format_bytes;
use backlot_standard::config::{Setting, SettingType};
use backlot_standard::manifest::Manifest;
use backlot_standard::pass_through::PassThrough;
use clap::Args;
use kube::Client;
use serde_json::json;

use crate::table::{Output, display_value, table};

/// Selects a DatabaseClass and one of its versions.
#[derive(Args, Debug)]
pub struct Class {
    /// Name of the DatabaseClass.
    class: String,
    /// Database version to describe. Defaults to the default version of the DatabaseClass.
    #[arg(long)]
    version: Option<String>,
}

impl Class {
    /// Fetches the image manifest of the selected version.
    ///
    /// # Errors
    ///
    /// Fails if the class or version is unknown, the image has not been inspected, or an API
    /// request fails.
    pub async fn manifest(&self, client: Client) -> Result<Shared<Manifest>> {
        let class = class::Class::read(&client, &self.class, self.version.as_deref()).await?;
        Ok(class.manifest)
    }
}

/// Arguments of `backlot explain`.
#[derive(Args, Debug)]
pub struct QueryArguments {
    #[command(flatten)]
    class: Class,
    /// Only show settings whose name contains this text.
    part: Option<String>,
    #[command(flatten)]
    output: Output,
}

/// Prints the settings and capabilities of a class.
///
/// # Errors
///
/// Fails if the manifest cannot be fetched or no setting matches the filter.
pub async fn print(client: Client, arguments: QueryArguments) -> Result<()> {
    let manifest = &arguments.class.manifest(client).await?;
    let mut settings = manifest.config.clone();
    if let Some(part) = &arguments.part {
        settings.retain(|key, _| key.contains(part));
        ensure!(
            !settings.is_empty() || manifest.pass_through.is_some(),
            "no setting has `{part}` in its name"
        );
    }
    let data = json!({"settings": settings, "passThrough": manifest.pass_through, "upgrade": manifest.upgrade, "resize": manifest.resize, "maintenance": manifest.maintenance,
        "tls": manifest.tls, "accounts": manifest.accounts, "objects": manifest.objects, "links": manifest.links});
    let more = if arguments.part.is_none() {
        capabilities(manifest)
    } else {
        String::new()
    };
    let others = manifest.pass_through.as_ref().map(pass_through);
    let more = others.unwrap_or_default() + &more;
    arguments
        .output
        .print(&data, |_| text(settings.iter()) + &more)
}

/// Describes which undeclared settings the image accepts.
fn pass_through(rules: &PassThrough) -> String {
    let list = |title: &str, keys: &[String]| match keys {
        [] => String::new(),
        _ => format!("{title}: {}.\n", keys.join(", ")),
    };
    format!(
        "\nAll other settings are passed to the engine unchanged, in its own syntax.\n{}{}{}",
        list(
            "Settings that are managed by Backlot and cannot be set",
            &rules.reserved
        ),
        list(
            "Settings that can be set only if the DatabaseClass allows them",
            &rules.restricted
        ),
        list(
            "File settings, which take /run/db/files/NAME for a file in spec.files",
            &rules.file_settings
        ),
    )
}

/// Describes the features that the image supports, other than settings.
fn capabilities(manifest: &Manifest) -> String {
    let resize = manifest.resize.iter().map(|it| {
        format!(
            "Increasing the {} resource of a member does not require a restart.",
            display_value(&json!(it))
        )
    });
    let ranges = manifest.upgrade.ranges.iter().map(|range| {
        let point = point_of_no_return(range, &manifest.version).unwrap_or("none".to_owned());
        format!(
            "Upgrades from version {} are supported. Point of no return: {point}.",
            range.from
        )
    });
    let tasks = manifest
        .maintenance
        .iter()
        .map(|it| format!("Maintenance task {}: {}.", it.name, it.description));
    let tls = manifest.tls.iter().map(|_| "TLS is supported.".to_owned());
    let link = manifest.link().map(|(family, it)| {
        format!(
            "DatabaseLinks are supported. Topology: {family:?}. Replication mechanism: {}.",
            it.mechanism
        )
    });
    let grants = manifest.accounts.iter().flat_map(|it| &it.grants);
    let grants = grants.map(|it| {
        format!(
            "DatabaseAccounts can be granted {:?} access to objects of the kind {}: {}.",
            it.access, it.kind, it.description
        )
    });
    let objects = manifest.objects.iter().map(|(kind, it)| {
        let others = it.pass_through.as_ref().map(|_| "any native setting");
        let keys = it.config.keys().map(String::as_str).chain(others);
        let keys = keys.collect::<Vec<_>>().join(", ");
        let keys = if keys.is_empty() { "none" } else { &keys };
        format!(
            "DatabaseObjects of type {kind} are supported: {}. Settings: {keys}.",
            it.description
        )
    });
    let lines: Vec<_> = resize
        .chain(ranges)
        .chain(tasks)
        .chain(tls)
        .chain(link)
        .chain(grants)
        .chain(objects)
        .collect();
    if lines.is_empty() {
        String::new()
    } else {
        format!("\n{}\n", lines.join("\n"))
    }
}

fn text<'a>(settings: impl Iterator<Item = (&'a String, &'a Setting)>) -> String {
    let row = |(key, it): (&String, &Setting)| {
        let default = it.default.as_ref().map_or("-".to_owned(), display_value);
        [
            key.clone(),
            display_value(&json!(it.kind)),
            range(it),
            default,
            display_value(&json!(it.apply)),
            it.description.clone(),
        ]
    };
    table(
        [
            "SETTING",
            "TYPE",
            "VALUES",
            "DEFAULT",
            "APPLIED",
            "DESCRIPTION",
        ],
        settings.map(row),
    )
}

fn range(setting: &Setting) -> String {
    let show = |limit: f64| match (setting.kind, limit.to_string()) {
        (SettingType::Bytes, text) => text.parse().map_or(text, format_bytes),
        (SettingType::Duration, text) => text + "ms",
        (_, text) => text,
    };
    match (setting.minimum.map(show), setting.maximum.map(show)) {
        _ if !setting.allowed.is_empty() => setting.allowed.join("|"),
        (Some(min), Some(max)) => format!("{min} to {max}"),
        (Some(min), None) => format!("at least {min}"),
        (None, Some(max)) => format!("up to {max}"),
        (None, None) => "-".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn formats_capabilities() {
        let manifest = json!({
            "standard": "0.5", "engine": "acme", "version": "1.1.0", "ports": [], "binding": {"type": "acme", "port": "", "uri": ""},
            "resize": ["cpu"], "maintenance": [{"name": "compact", "description": "Gives room back"}],
            "upgrade": {"ranges": [{"from": "1.0", "pointOfNoReturn": "none"}]},
        });
        assert_eq!(
            capabilities(&serde_json::from_value(manifest).unwrap()),
            "\nIncreasing the cpu resource of a member does not require a restart.\nUpgrades from version 1.0 are supported. Point of no return: none.\nMaintenance task compact: Gives room back.\n"
        );
    }

    #[test]
    fn formats_settings_table() {
        let settings = json!({
            "cache": {"type": "bytes", "minimum": 1 << 20, "default": "64Mi", "apply": "live", "description": "Kept in memory"},
            "mode": {"type": "string", "enum": ["fast", "safe"]},
            "pause": {"type": "duration", "minimum": 1, "maximum": 1000},
        });
        let settings: BTreeMap<_, _> = serde_json::from_value(settings).unwrap();
        assert_eq!(
            text(settings.iter()),
            "\
SETTING   TYPE       VALUES          DEFAULT   APPLIED   DESCRIPTION
cache     bytes      at least 1Mi    64Mi      live      Kept in memory
mode      string     fast|safe       -         restart
pause     duration   1ms to 1000ms   -         restart
"
        );
    }
}

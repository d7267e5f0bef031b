//! The Helm chart, with the operator and the database classes pinned by digest.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use backlot_dev_cluster::process::capture;
use serde_json::{Value, json};

use crate::image::{Store, find_source};
use crate::parallel;

/// Images that a cluster can run, each as `REPOSITORY@DIGEST`.
pub struct Images {
    /// The operator image.
    pub operator: String,
    /// Name (`CLASS` or `CLASS@VERSION`) and reference of each database image, oldest version first.
    pub classes: Vec<(String, String)>,
}

impl Images {
    /// Calls `deliver` concurrently for the operator and each class. It must make the named image
    /// available to the cluster and return its pinned reference.
    ///
    /// # Errors
    ///
    /// Fails if `deliver` fails for any image.
    pub fn deliver(
        classes: &[String],
        deliver: impl Fn(&str) -> Result<String> + Sync,
    ) -> Result<Self> {
        let names = [&["operator".to_owned()], classes].concat();
        let mut pinned = parallel::map(&names, |name| deliver(name))?;
        Ok(Self {
            operator: pinned.remove(0),
            classes: classes.iter().cloned().zip(pinned).collect(),
        })
    }

    /// Sets `image` and `classes` in chart values.
    ///
    /// # Errors
    ///
    /// Fails if the operator image has no digest or an engine version cannot be read.
    pub fn pin(&self, store: &Store, values: &mut Value) -> Result<()> {
        let (repository, digest) = self
            .operator
            .split_once('@')
            .context("the operator image has no digest")?;
        values["image"]["repository"] = json!(repository);
        values["image"]["digest"] = json!(digest);
        let mut classes = BTreeMap::<_, Vec<_>>::new();
        for (name, image) in &self.classes {
            let source = find_source(store, name)?;
            let row = source.class_version()?;
            let class = name.split_once('@').map_or(&**name, |(class, _)| class);
            let entry = json!({"version": row.version, "image": image, "tier": row.tier});
            classes.entry(class).or_default().push(entry);
        }
        for (class, versions) in classes {
            // No defaultVersion: Helm would merge it into values that list other versions.
            values["classes"][class] = json!({"versions": versions});
        }
        Ok(())
    }
}

/// Packages the chart into `folder` with `images` in its default values, and returns the archive.
///
/// # Errors
///
/// Fails if the chart cannot be copied, pinned or packaged.
pub fn package(store: &Store, images: &Images, version: &str, folder: &Path) -> Result<PathBuf> {
    let copy = tempfile::tempdir()?;
    let chart = copy.path().join("backlot");
    capture(
        Command::new("cp")
            .arg("-R")
            .arg(store.checkout().join("deploy/chart"))
            .arg(&chart),
    )?;
    let file = chart.join("values.yaml");
    let text = fs::read_to_string(&file)?;
    let mut values: Value = serde_norway::from_str(&text)?;
    images.pin(store, &mut values)?;
    fs::write(&file, replace_keys(&text, &values, &["image", "classes"])?)?;
    let mut helm = Command::new("helm");
    helm.args(["package", "--version", version, "--app-version", version]);
    capture(helm.arg("--destination").arg(folder).arg(&chart))?;
    Ok(folder.join(format!("backlot-{version}.tgz")))
}

/// Replaces top-level keys in YAML text. Serializing all values would drop the comments, which are
/// the documentation that `helm show values` prints.
fn replace_keys(text: &str, values: &Value, keys: &[&str]) -> Result<String> {
    let mut result = String::new();
    let mut lines = text.split_inclusive('\n').peekable();
    while let Some(line) = lines.next() {
        match line.split_once(':') {
            Some((key, _)) if keys.contains(&key) => {
                result += &serde_norway::to_string(&json!({key: values[key]}))?;
                while lines.next_if(|line| line.starts_with(' ')).is_some() {}
            }
            _ => result += line,
        }
    }
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pinning_keeps_the_other_values_and_their_comments() {
        let text = include_str!("../../deploy/chart/values.yaml");
        let mut values: Value = serde_norway::from_str(text).unwrap();
        values["image"]["digest"] = json!("sha256:1");
        values["classes"]["acme"]["versions"] =
            json!([{"version": "1.10", "image": "acme@sha256:2"}]);
        let pinned = replace_keys(text, &values, &["image", "classes"]).unwrap();
        assert_eq!(serde_norway::from_str::<Value>(&pinned).unwrap(), values);
        assert_eq!(pinned.matches("\n#").count(), text.matches("\n#").count());
    }
}

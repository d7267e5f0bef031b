//! The Kubernetes version of the local cluster, selected by `BACKLOT_KUBERNETES`.

use std::{env, fmt, fs};

use anyhow::{Context as _, Result, ensure};

use crate::files::write;
use crate::layout::Layout;

/// A Kubernetes 1.x release.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Version {
    /// The second number of the version.
    pub minor: u32,
    patch: u32,
}

impl Version {
    /// The version used unless another is selected.
    pub const DEFAULT: Self = Self {
        minor: 34,
        patch: 3,
    };
    /// A release of the oldest minor version that the Helm chart accepts.
    const OLDEST: Self = Self {
        minor: 30,
        patch: 3,
    };
    const FILE: &str = "kubernetes-version";

    /// The version that the environment selects, if any.
    ///
    /// # Errors
    /// `BACKLOT_KUBERNETES` is not a supported version.
    pub fn selected() -> Result<Option<Self>> {
        let text = env::var("BACKLOT_KUBERNETES")
            .ok()
            .filter(|text| !text.is_empty());
        text.map(|text| Self::parse(&text).context("BACKLOT_KUBERNETES"))
            .transpose()
    }

    /// The version that the cluster was created with, or will be. Upgrades are not supported.
    ///
    /// # Errors
    /// A version is invalid, or `BACKLOT_KUBERNETES` differs from the recorded version.
    pub fn of(layout: &Layout) -> Result<Self> {
        let selected = Self::selected()?;
        let Ok(recorded) = fs::read_to_string(layout.directory.join(Self::FILE)) else {
            return Ok(selected.unwrap_or(Self::DEFAULT));
        };
        let recorded = Self::parse(&recorded)?;
        ensure!(
            selected.is_none_or(|selected| selected == recorded),
            "cluster {name} runs Kubernetes {recorded}: unset BACKLOT_KUBERNETES, or remove the \
             cluster with `cargo xtask cluster down --name {name}`",
            name = layout.name
        );
        Ok(recorded)
    }

    /// Records this as the cluster's version, for later commands.
    ///
    /// # Errors
    /// The version file cannot be written.
    pub fn record(self, layout: &Layout) -> Result<()> {
        write(&layout.directory.join(Self::FILE), self.to_string())
    }

    fn parse(text: &str) -> Result<Self> {
        if text == "oldest" {
            return Ok(Self::OLDEST);
        }
        let numbers = text
            .strip_prefix("1.")
            .and_then(|rest| rest.split_once('.'));
        numbers
            .and_then(|(minor, patch)| Some(Self { minor: minor.parse().ok()?, patch: patch.parse().ok()? }))
            .filter(|version| version.minor >= Self::OLDEST.minor)
            .with_context(|| format!(
                "Kubernetes version {text:?} is not supported: use `oldest`, or a full version from {} on",
                Self::OLDEST
            ))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "1.{}.{}", self.minor, self.patch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_is_the_minimum_of_the_chart() {
        let chart = fs::read_to_string(crate::checkout().join("deploy/chart/Chart.yaml")).unwrap();
        let minor = Version::parse("oldest").unwrap().minor;
        assert!(
            chart.contains(&format!("kubeVersion: \">=1.{minor}.0-0\"")),
            "{chart}"
        );
    }

    #[test]
    fn only_full_supported_versions_are_accepted() {
        assert_eq!(Version::parse("1.32.3").unwrap().to_string(), "1.32.3");
        for text in ["1.32", "1.29.4", "latest", "1.32.3/.."] {
            assert!(Version::parse(text).is_err(), "{text}");
        }
    }
}

//! Rules of TLS, accounts, discovery, links and metrics.

use super::Errors;
use crate::binding::Told;
use crate::layout::{AGENT_PORT, TUNNEL_PORT};
use crate::manifest::{Manifest, PortPurpose};

impl Manifest {
    pub(super) fn check_doors(&self, errors: &mut Errors) {
        let has_doors = self.tls.is_some() || self.accounts.is_some();
        if has_doors && !self.is_written_for("0.6") {
            errors.add("standard", "must be 0.6 or later for `tls` and `accounts`");
        }
        if has_doors
            && self
                .secrets
                .iter()
                .any(|it| it.name == crate::tls::DIRECTORY)
        {
            errors.add(
                "secrets",
                "`tls` is where certificates lie; choose another name",
            );
        }
        let restarts = self.tls.as_ref().is_some_and(|it| !it.restarts.is_empty());
        let has_panels = self
            .metrics
            .as_ref()
            .is_some_and(|it| !it.panels.is_empty());
        // An older operator would take the image, and keep its manifest without them.
        if (self.discovery.is_some() || restarts || has_panels) && !self.is_written_for("0.7") {
            errors.add(
                "standard",
                "must be 0.7 or later for `discovery`, `tls.restarts` and `metrics.panels`",
            );
        }
        let reads_once = self.tls.iter().any(|it| !it.read_at_start.is_empty());
        if (reads_once || !self.objects.is_empty()) && !self.is_written_for("0.8") {
            errors.add(
                "standard",
                "must be 0.8 or later for `tls.readAtStart` and `objects`",
            );
        }
        let rotates = self.secrets.iter().any(|it| it.rotation.is_some());
        if (rotates || self.discovery.iter().any(|it| it.needs_tls)) && !self.is_written_for("0.9")
        {
            errors.add(
                "standard",
                "must be 0.9 or later for `secrets[].rotation` and `discovery.needsTls`",
            );
        }
        let discovery = self
            .discovery
            .as_ref()
            .filter(|it| it.by == Told::Advertised);
        let tls = self.tls.iter().map(|it| ("tls.port", self.port(&it.port)));
        let advertised = discovery.map(|_| ("discovery.port", self.advertised_port()));
        for (field, port) in tls.chain(advertised) {
            if port.is_none_or(|it| it.purpose != PortPurpose::Client) {
                errors.add(field, "names no port with `purpose: client`");
            }
        }
        for (index, grant) in self.accounts.iter().flat_map(|it| &it.grants).enumerate() {
            errors.name(&format!("accounts.grants[{index}].kind"), &grant.kind);
        }
        for kind in self.objects.keys() {
            errors.name("objects", kind);
        }
        self.check_metrics(errors);
        self.check_links(errors);
    }

    fn check_links(&self, errors: &mut Errors) {
        let Some(mirror) = self.mirror() else { return };
        if !self.is_written_for("0.10") {
            errors.add("standard", "must be 0.10 or later for `links.mirror`");
        }
        let mut ports = self.ports.iter().map(|it| it.port).chain([mirror.port]);
        if mirror.port == 0 || ports.any(|it| (AGENT_PORT..=TUNNEL_PORT).contains(&it)) {
            errors.add(
                "links.mirror.port",
                "neither it nor any of `ports` may be 0, or 7443 to 7446",
            );
        }
        if mirror
            .worker
            .as_ref()
            .is_some_and(|it| self.component(it).is_none())
        {
            errors.add("links.mirror.worker", "names no component");
        }
        if self
            .secrets
            .iter()
            .any(|it| it.name == crate::link::DIRECTORY)
        {
            errors.add(
                "secrets",
                "`link` is where a link's password lies; choose another name",
            );
        }
    }

    fn check_metrics(&self, errors: &mut Errors) {
        let Some(metrics) = &self.metrics else { return };
        if self.port(&metrics.port).is_none() {
            errors.add("metrics.port", "names no port of this manifest");
        }
        for (index, panel) in metrics.panels.iter().enumerate() {
            let is_part = |it: char| it.is_ascii_alphanumeric() || it == '_';
            if !panel
                .metric
                .starts_with(|it: char| it.is_ascii_alphabetic())
                || !panel.metric.chars().all(is_part)
            {
                errors.add(
                    format!("metrics.panels[{index}].metric"),
                    "must be a name of letters, digits and _",
                );
            }
        }
    }
}

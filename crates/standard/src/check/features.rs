//! Validates a manifest's optional features: TLS, accounts, discovery, objects, links and metrics.

use super::Errors;
use crate::binding::AddressKind;
use crate::layout::{AGENT_PORT, LAST_TUNNEL_PORT, TUNNEL_PORT};
use crate::link::{Links, Topology};
use crate::manifest::{Elections, Manifest, PortPurpose};

impl Manifest {
    pub(super) fn check_features(&self, errors: &mut Errors) {
        let has_tls_or_accounts = self.tls.is_some() || self.accounts.is_some();
        if has_tls_or_accounts && !self.is_written_for("0.6") {
            errors.add("standard", "must be 0.6 or later for `tls` and `accounts`");
        }
        if has_tls_or_accounts
            && self
                .secrets
                .iter()
                .any(|it| it.name == crate::tls::DIRECTORY)
        {
            errors.add(
                "secrets",
                "the name `tls` is reserved for certificates; choose another name",
            );
        }
        let restarts = self.tls.as_ref().is_some_and(|it| !it.restarts.is_empty());
        let has_panels = self
            .metrics
            .as_ref()
            .is_some_and(|it| !it.panels.is_empty());
        // An older operator would accept the image and drop these fields from the stored manifest.
        if (self.discovery.is_some() || restarts || has_panels) && !self.is_written_for("0.7") {
            errors.add(
                "standard",
                "must be 0.7 or later for `discovery`, `tls.restarts` and `metrics.panels`",
            );
        }
        let reads_at_start = self.tls.iter().any(|it| !it.read_at_start.is_empty());
        if (reads_at_start || !self.objects.is_empty()) && !self.is_written_for("0.8") {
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
            .filter(|it| it.by == AddressKind::Advertised);
        let tls = self.tls.iter().map(|it| ("tls.port", self.port(&it.port)));
        let advertised = discovery.map(|_| ("discovery.port", self.advertised_port()));
        for (field, port) in tls.chain(advertised) {
            if port.is_none_or(|it| it.purpose != PortPurpose::Client) {
                errors.add(field, "must name a port with `purpose: client`");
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
        if self.import.as_ref().is_some_and(|it| it.modes.is_empty()) {
            errors.add("import.modes", "list Live, Offline or both");
        }
    }

    fn check_links(&self, errors: &mut Errors) {
        let Some((family, link)) = self.link() else {
            return;
        };
        let field_path = format!("links.{family:?}").to_lowercase();
        let is_single_port_mirror = family == Topology::Mirror && link.other_ports.is_empty();
        let standard = if is_single_port_mirror {
            "0.10"
        } else {
            "0.11"
        };
        if !self.is_written_for(standard) {
            errors.add(
                "standard",
                format!("must be {standard} or later for the features used in `{field_path}`"),
            );
        }
        if self.links.iter().flat_map(Links::offered).count() > 1 {
            errors.add("links", "set only one of mirror and peer");
        }
        if family != Topology::Mirror && self.elections == Elections::Agent {
            errors.add(
                &field_path,
                "`elections: agent` supports only `links.mirror`",
            );
        }
        let last = (TUNNEL_PORT..=LAST_TUNNEL_PORT).nth(link.other_ports.len());
        let mut ports = self.ports.iter().map(|it| it.port).chain(link.ports());
        match last {
            None => errors.add(
                format!("{field_path}.otherPorts"),
                "must have at most three entries",
            ),
            Some(last) if ports.any(|it| it == 0 || (AGENT_PORT..=last).contains(&it)) => errors
                .add(
                    format!("{field_path}.port"),
                    format!(
                        "no port in the manifest may be 0 or {AGENT_PORT} to {last}; that \
                         range is reserved for the agent"
                    ),
                ),
            Some(_) => {}
        }
        if link
            .worker
            .as_ref()
            .is_some_and(|it| self.component(it).is_none())
        {
            errors.add(
                format!("{field_path}.worker"),
                "must name a component listed in `components`",
            );
        }
        if self
            .secrets
            .iter()
            .any(|it| it.name == crate::link::DIRECTORY)
        {
            errors.add(
                "secrets",
                "the name `link` is reserved for the replication link's password; choose \
                 another name",
            );
        }
    }

    fn check_metrics(&self, errors: &mut Errors) {
        let Some(metrics) = &self.metrics else { return };
        if self.port(&metrics.port).is_none() {
            errors.add("metrics.port", "must name an entry of `ports`");
        }
        for (index, panel) in metrics.panels.iter().enumerate() {
            let is_name_char = |it: char| it.is_ascii_alphanumeric() || it == '_';
            if !panel
                .metric
                .starts_with(|it: char| it.is_ascii_alphabetic())
                || !panel.metric.chars().all(is_name_char)
            {
                errors.add(
                    format!("metrics.panels[{index}].metric"),
                    "must start with a letter and contain only letters, digits and _",
                );
            }
        }
    }
}

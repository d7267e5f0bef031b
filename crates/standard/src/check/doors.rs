//! Rules of TLS, accounts, discovery, links and metrics.

use super::Errors;
use crate::binding::Told;
use crate::layout::{AGENT_PORT, LAST_TUNNEL_PORT, TUNNEL_PORT};
use crate::link::{Family, Links};
use crate::manifest::{Elections, Manifest, PortPurpose};
use crate::verb::{EngineState, Verb};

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
        let Some((family, link)) = self.link() else {
            return;
        };
        let at = format!("links.{family:?}").to_lowercase();
        let is_plain = family == Family::Mirror && link.other_ports.is_empty();
        let standard = if is_plain { "0.10" } else { "0.11" };
        if !self.is_written_for(standard) {
            errors.add(
                "standard",
                format!("must be {standard} or later for this `{at}`"),
            );
        }
        if self.links.iter().flat_map(Links::offered).count() > 1 {
            errors.add("links", "name only one of mirror, stretch and peer");
        }
        if family != Family::Mirror && self.elections == Elections::Agent {
            errors.add(&at, "with `elections: agent` there is only `links.mirror`");
        }
        let last = (TUNNEL_PORT..=LAST_TUNNEL_PORT).nth(link.other_ports.len());
        let mut ports = self.ports.iter().map(|it| it.port).chain(link.ports());
        match last {
            None => errors.add(format!("{at}.otherPorts"), "must be three at most"),
            Some(last) if ports.any(|it| it == 0 || (AGENT_PORT..=last).contains(&it)) => errors
                .add(
                    format!("{at}.port"),
                    format!("neither it nor any other port may be 0, or {AGENT_PORT} to {last}"),
                ),
            Some(_) => {}
        }
        if link
            .worker
            .as_ref()
            .is_some_and(|it| self.component(it).is_none())
        {
            errors.add(format!("{at}.worker"), "names no component");
        }
        let is_replaced = |key| family == Family::Stretch && self.binding.extra.contains_key(key);
        if !link.guest_binding.keys().all(is_replaced) {
            errors.add(
                format!("{at}.guestBinding"),
                "is for a stretch, and for keys that `binding.extra` has",
            );
        }
        if family == Family::Stretch && self.rule(Verb::LinkSeed).engine != EngineState::Stopped {
            errors.add("verbs.link-seed.engine", "must be `stopped` for a stretch");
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

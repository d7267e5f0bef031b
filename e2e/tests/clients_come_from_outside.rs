//! An external client connects with only the binding, through a name that external-dns publishes in
//! a real DNS server. Access works before, during and after a failover, and ends when the exposure
//! is removed.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::load::Load;
use backlot_e2e::outside::{MACHINE, Outside};
use backlot_e2e::probe::WriteProbe;
use backlot_standard::binding::AddressKind;
use serde_json::{Value, json};

#[test]
fn a_client_outside_connects_by_name_before_during_and_after_a_failover() -> Result<()> {
    for profile in profiles()?.iter().filter(|it| it.can_be_exposed()) {
        let Some(fixture) = fixture(&format!("outside-{}", profile.class))? else {
            return Ok(());
        };
        let mode = profile
            .capabilities
            .tls_restarts
            .map_or("Disabled", |_| "Required");
        let load = Load::new(&fixture, profile, &json!({"tls": {"mode": mode}}))?;
        let keep = [
            "exec",
            "-i",
            load.database.client_pod(),
            "--",
            "sh",
            "-c",
            "cat > /tmp/client",
        ];
        fixture.kubectl.run_with(&keep, &profile.client()?)?;
        let mut client = ExternalClient {
            outside: Outside::new(&fixture)?,
            load: &load,
            last: 20,
        };
        client
            .test_exposure_types()
            .with_context(|| load.database.diagnostics())?;
        load.database.verify(1, client.last)?;
        fixture.clean_up()?;
    }
    Ok(())
}

struct ExternalClient<'a> {
    outside: Outside,
    load: &'a Load,
    /// The last acknowledged record.
    last: u32,
}

impl ExternalClient<'_> {
    fn test_exposure_types(&mut self) -> Result<()> {
        let database = &self.load.database;
        if database.profile.capabilities.discovery != Some(AddressKind::Address) {
            self.through_a_load_balancer()?;
            database.edit(
                &json!({"exposure": {"type": "NodePort", "perMember": true, "sourceRanges": null}}),
            )?;
            self.test_failover("NodePort")?;
            if database.profile.capabilities.tls_restarts.is_some() {
                database.edit(&json!({"exposure": {"type": "TLSRoute"}}))?;
                self.test_failover("TLSRoute")?;
            }
        }
        self.outside.route_to_pods()?;
        database.edit(&json!({"exposure": {"type": "PodAddress", "perMember": true}}))?;
        self.test_failover("PodAddress")?;
        database.edit(&json!({"exposure": null}))?;
        database.wait_ready(self.load.members)?;
        self.until("the name is gone", "getent hosts $(cat host); [ $? = 2 ]")?;
        let is_inside = |it: &Value| {
            it["spec"]["type"] == "ClusterIP" && it["metadata"]["annotations"].is_null()
        };
        ensure!(
            self.load.list("services")?.iter().all(is_inside)
                && self.load.list("tlsroutes")?.is_empty(),
            "a Service is still exposed"
        );
        Ok(())
    }

    fn through_a_load_balancer(&mut self) -> Result<()> {
        let database = &self.load.database;
        let allow = |range: &str| {
            database.edit(&json!({"exposure": {"type": "LoadBalancer", "sourceRanges": [range]}}))
        };
        allow(&format!("{MACHINE}/32"))?;
        self.load.wait_for_reason(&["ExposurePending"])?;
        ensure!(
            database
                .condition("Ready")?
                .is_some_and(|it| it.0 == "False"),
            "Ready without a load balancer"
        );
        Outside::assign_load_balancer_ips(database)?;
        self.test_failover("LoadBalancer")?;
        let connect =
            "getent hosts $(cat host) && timeout 3 bash -c ': < /dev/tcp/$(cat host)/$(cat port)'";
        self.until("a connection from an allowed source", connect)?;
        allow("10.9.0.0/16")?;
        // Packets from other sources are dropped, so `timeout` ends the attempt.
        self.until(
            "a timeout from a blocked source",
            &format!("{connect}; [ $? = 124 ]"),
        )
    }

    fn until(&self, what: &str, script: &str) -> Result<()> {
        wait_for(what, Duration::from_mins(2), || {
            self.outside
                .run(&self.load.database, script)
                .map(|_| Some(()))
        })
    }

    fn write(&mut self) -> Result<()> {
        self.last += 1;
        self.until(
            "a write from outside",
            &format!("sh /tmp/client write {0} {0}", self.last),
        )
    }

    fn test_failover(&mut self, exposure: &str) -> Result<()> {
        let database = &self.load.database;
        database.wait_ready(self.load.members)?;
        wait_for_external_binding(database)?;
        self.until("the name is known", "getent hosts $(cat host)")?;
        self.write()?;
        if database.profile.script("once").is_some() {
            WriteProbe::new(database)?;
            self.until("a client that checks the name", "sh /tmp/once /bindings/db")?;
        }
        let lost = database
            .leader()?
            .map_or_else(|| anyhow::Ok(database.members()?.remove(0)), Ok)?;
        database
            .kubectl
            .run(&["delete", "pod", &lost, "--grace-period=0", "--force"])?;
        let started = Instant::now();
        // The deleted pod may still accept one write.
        self.write()?;
        wait_for("another pod", LIMIT, || database.node_of(&lost).map(Some))?;
        self.write()?;
        let seconds = started.elapsed().as_secs_f32();
        database.wait_ready(self.load.members)?;
        self.write()?;
        self.until(
            "all records",
            &format!("sh /tmp/client verify 1 {}", self.last),
        )?;
        println!(
            "{:<14} {exposure:<13} {seconds:>5.1} s until two writes were done after the loss of {lost}",
            database.name
        );
        Ok(())
    }
}

/// Waits until the binding in the client pod has the external address from the status.
fn wait_for_external_binding(database: &Database) -> Result<()> {
    let address = database.get()?["status"]["externalAddress"].clone();
    database.refresh_binding()?;
    let read = "cd /bindings/db; echo $(cat external-host):$(cat external-port)";
    let bound = database
        .kubectl
        .run(&["exec", database.client_pod(), "--", "sh", "-c", read])?;
    ensure!(
        address == bound.trim(),
        "status has {address}, the binding {bound}"
    );
    Ok(())
}

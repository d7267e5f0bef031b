//! A client on another machine gets in by the binding alone, through a name that external-dns has put into a real DNS server:
//! before, during and after the loss of the leader, and no longer when the way is closed.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{profiles, scene};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::knocker::Knocker;
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::load::Load;
use backlot_e2e::outside::{MACHINE, Outside};
use backlot_standard::binding::Told;
use serde_json::{Value, json};

#[test]
fn a_client_outside_connects_by_name_before_during_and_after_a_failover() -> Result<()> {
    for profile in profiles()?.iter().filter(|it| it.can_be_exposed()) {
        let Some(scene) = scene(&format!("outside-{}", profile.class))? else {
            return Ok(());
        };
        let mode = profile
            .offers
            .tls_restarts
            .map_or("Disabled", |_| "Required");
        let load = Load::new(&scene, profile, &json!({"tls": {"mode": mode}}))?;
        let keep = [
            "exec",
            "-i",
            load.database.client_pod(),
            "--",
            "sh",
            "-c",
            "cat > /tmp/client",
        ];
        scene.kubectl.run_with(&keep, &profile.client()?)?;
        let mut visitor = Visitor {
            outside: Outside::new(&scene)?,
            load: &load,
            last: 20,
        };
        visitor
            .tries_every_way()
            .with_context(|| load.database.story())?;
        load.database.verify(1, visitor.last)?;
        scene.clean_up()?;
    }
    Ok(())
}

struct Visitor<'a> {
    outside: Outside,
    load: &'a Load,
    /// The last record that was confirmed.
    last: u32,
}

impl Visitor<'_> {
    fn tries_every_way(&mut self) -> Result<()> {
        let database = &self.load.database;
        if database.profile.offers.discovery != Some(Told::Address) {
            self.through_a_load_balancer()?;
            database.edit(
                &json!({"exposure": {"type": "NodePort", "perMember": true, "sourceRanges": null}}),
            )?;
            self.outlives_the_leader("NodePort")?;
            if database.profile.offers.tls_restarts.is_some() {
                database.edit(&json!({"exposure": {"type": "TLSRoute"}}))?;
                self.outlives_the_leader("TLSRoute")?;
            }
        }
        self.outside.route_to_pods()?;
        database.edit(&json!({"exposure": {"type": "PodAddress", "perMember": true}}))?;
        self.outlives_the_leader("PodAddress")?;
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
        Outside::give_balancers(database)?;
        self.outlives_the_leader("LoadBalancer")?;
        let knock =
            "getent hosts $(cat host) && timeout 3 bash -c ': < /dev/tcp/$(cat host)/$(cat port)'";
        self.until("it is let in", knock)?;
        allow("10.9.0.0/16")?;
        // Packets from other sources are dropped, so `timeout` ends the attempt.
        self.until("it is kept out", &format!("{knock}; [ $? = 124 ]"))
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

    fn outlives_the_leader(&mut self, way: &str) -> Result<()> {
        let database = &self.load.database;
        database.wait_ready(self.load.members)?;
        has_its_binding(database)?;
        self.until("the name is known", "getent hosts $(cat host)")?;
        self.write()?;
        if database.profile.script("once").is_some() {
            Knocker::new(database)?;
            self.until("a client that checks the name", "sh /tmp/once /bindings/db")?;
        }
        let lost = database
            .leader()?
            .map_or_else(|| anyhow::Ok(database.members()?.remove(0)), Ok)?;
        database
            .kubectl
            .run(&["delete", "pod", &lost, "--grace-period=0", "--force"])?;
        let begun = Instant::now();
        // The pod that was deleted may take one more.
        self.write()?;
        wait_for("another pod", LIMIT, || database.node_of(&lost).map(Some))?;
        self.write()?;
        let seconds = begun.elapsed().as_secs_f32();
        database.wait_ready(self.load.members)?;
        self.write()?;
        self.until(
            "all is there",
            &format!("sh /tmp/client verify 1 {}", self.last),
        )?;
        println!(
            "{:<14} {way:<13} {seconds:>5.1} s until two writes were done after the loss of {lost}",
            database.name
        );
        Ok(())
    }
}

/// Waits until the application's pod has the binding with the address that status tells.
fn has_its_binding(database: &Database) -> Result<()> {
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

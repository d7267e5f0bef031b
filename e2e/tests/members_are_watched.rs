//! A real Prometheus scrapes every member with the chart's configuration, and scrapes without the
//! client certificate fail. Every dashboard panel has data, and alerts fire as expected.
//!
//! The Prometheus Operator does not run. The test validates the chart's objects against its types
//! and generates the scrape configuration itself.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::process::capture;
use backlot_dev_cluster::{Layout, packages};
use backlot_e2e::browser::LocalConsole;
use backlot_e2e::cluster::{Fixture, backlot, fixture, profiles, program};
use backlot_e2e::database::Database;
use backlot_e2e::faults::restart_by;
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::outside::{Daemon, within};
use backlot_e2e::profile::{Profile, checkout};
use serde::Deserialize as _;
use serde_json::{Value, json};
use tempfile::TempDir;

#[test]
fn prometheus_reads_every_member_and_every_panel_has_numbers() -> Result<()> {
    for profile in profiles()? {
        let Some(fixture) = fixture(&format!("watched-{}", profile.class))? else {
            return Ok(());
        };
        watch(&fixture, &profile)?;
        fixture.clean_up()?;
    }
    Ok(())
}

fn watch(fixture: &Fixture, profile: &Profile) -> Result<()> {
    let database = Database::create_with_records(fixture, "db", profile, 20)?;
    let prometheus = Prometheus::start(fixture)?;
    let (name, members) = (
        format!("{}/db", fixture.kubectl.namespace),
        profile.members as usize,
    );
    for (job, series) in [("members", members), ("engines", members), ("anonymous", 0)] {
        prometheus.has(
            &format!(r#"up{{job="backlot-{job}", database="{name}"}} == 1"#),
            series,
        )?;
    }
    prometheus.has(r#"up{job="backlot-anonymous"} == 0"#, members)?;
    prometheus.has("backlot_leader_epoch > 0", 1)?;
    let dashboard: Value = serde_json::from_str(&backlot(&["dashboard", &profile.class])?)?;
    fits_its_schema(&dashboard)?;
    let panels = dashboard["panels"].as_array().context("no panels")?;
    let is_shown = |title: &str| panels.iter().any(|it| it["title"] == title);
    ensure!(
        profile
            .capabilities
            .panels
            .iter()
            .all(|it| is_shown(&it.title)),
        "a panel of the manifest is missing"
    );
    for panel in panels {
        let query = panel["targets"][0]["expr"].as_str().context("no query")?;
        prometheus.has(
            &query
                .replace("$database", &name)
                .replace("$__rate_interval", "1m"),
            members,
        )?;
    }
    console_draws_every_panel(&prometheus, &name, profile)?;
    prometheus.has("ALERTS{alertstate='firing'}", 0)?;
    let member = database.members()?.pop().context("no members")?;
    for _ in 0..4 {
        restart_by(&database, &member, "kill -KILL $engine")?;
    }
    prometheus.has(&format!("ALERTS{{alertname='BacklotMemberCrashLooping', alertstate='firing', member='{member}'}}"), 1)?;
    for line in database
        .kubectl
        .run(&["logs", &member, "-c", "engine"])?
        .lines()
    {
        let output: Value = serde_json::from_str(line).with_context(|| line.to_owned())?;
        ensure!(
            output["database"] == "db" && output["member"] == *member,
            "{line}"
        );
    }
    println!(
        "{:<14} {} panels have numbers of {members} members",
        profile.class,
        panels.len()
    );
    Ok(())
}

/// Reads the data of the console's graphs, once from Prometheus and once from the agents.
fn console_draws_every_panel(
    prometheus: &Prometheus,
    database: &str,
    profile: &Profile,
) -> Result<()> {
    for (url, is_live) in [
        ("http://127.0.0.1:9090", false),
        ("http://127.0.0.1:9", true),
    ] {
        let mut backlot = within(&prometheus.network);
        backlot
            .arg(program("backlot")?)
            .env("BACKLOT_PROMETHEUS", url);
        let console = LocalConsole::start(&mut backlot)?;
        let path = format!(
            "{}/databases/local/{database}/metrics.json",
            console.origin()
        );
        wait_for("a series for every member", Duration::from_mins(2), || {
            let curl = [
                "curl",
                "--silent",
                "--noproxy",
                "*",
                "--cookie",
                "",
                &console.sign_in,
                &path,
            ];
            let data: Value =
                serde_json::from_str(&capture(within(&prometheus.network).args(curl))?)?;
            let charts = data["charts"].as_array().context("no charts")?;
            let is_complete = |it: &Value| {
                it["series"]
                    .as_object()
                    .is_some_and(|it| it.len() == profile.members as usize)
            };
            ensure!(
                data["isLive"] == is_live && charts.iter().all(is_complete),
                "{data}"
            );
            ensure!(
                charts.len() == 3 + profile.capabilities.panels.len(),
                "{data}"
            );
            Ok(Some(()))
        })?;
    }
    Ok(())
}

/// Validates an object against its upstream Go types.
fn fits_its_schema(object: &Value) -> Result<()> {
    let mut go = Command::new("go");
    capture(
        go.current_dir(checkout().join("dev/schemas"))
            .args(["run", ".", &object.to_string()]),
    )
    .map(drop)
}

struct Prometheus {
    network: String,
    _daemon: Daemon,
    _files: TempDir,
}

impl Prometheus {
    fn start(fixture: &Fixture) -> Result<Self> {
        packages::ensure(&[("prometheus", "prometheus")])?;
        let (cluster, files, chart) = (
            Layout::new(&fixture.cluster)?,
            TempDir::new()?,
            checkout().join("deploy/chart"),
        );
        capture(
            Command::new("promtool")
                .args(["test", "rules"])
                .arg(checkout().join("deploy/alerts-test.yaml")),
        )?;
        let mut helm = Command::new("helm");
        let made = capture(
            helm.args([
                "template",
                "--namespace=backlot-system",
                "--kube-version=1.34.0",
                "--set=metrics.enabled=true,alerts.enabled=true",
            ])
            .arg(&chart),
        )?;
        let mut jobs = vec![];
        for document in serde_norway::Deserializer::from_str(&made) {
            let object = Value::deserialize(document)?;
            if object["apiVersion"] != "monitoring.coreos.com/v1" {
                continue;
            }
            fits_its_schema(&object)?;
            for endpoint in object["spec"]["podMetricsEndpoints"]
                .as_array()
                .into_iter()
                .flatten()
            {
                jobs.push(job(
                    &object["spec"],
                    endpoint,
                    &fixture.kubectl,
                    files.path(),
                )?);
            }
        }
        let mut anonymous = jobs.first().context("no PodMonitor")?.clone();
        anonymous["tls_config"] = json!({"insecure_skip_verify": true});
        let rules = anonymous["relabel_configs"]
            .as_array_mut()
            .context("no rules")?;
        rules.push(json!({"target_label": "job", "replacement": "backlot-anonymous"}));
        jobs.push(anonymous);
        for (index, job) in jobs.iter_mut().enumerate() {
            job["job_name"] = json!(index.to_string());
        }
        let often = json!({"scrape_interval": "5s", "evaluation_interval": "5s"});
        let settings = json!({"global": often, "rule_files": [chart.join("alerts.yaml")], "scrape_configs": jobs});
        fs::write(files.path().join("prometheus.yml"), settings.to_string())?;
        let mut command = within(&cluster.network());
        command.current_dir(files.path());
        command.args([
            "prometheus",
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            "--web.listen-address=127.0.0.1:9090",
        ]);
        Ok(Self {
            network: cluster.network(),
            _daemon: Daemon::start(&cluster, "prometheus", &mut command)?,
            _files: files,
        })
    }

    /// Waits until `query` returns exactly `series` series.
    fn has(&self, query: &str, series: usize) -> Result<()> {
        wait_for(
            &format!("{series} of {query}"),
            Duration::from_mins(2),
            || {
                let ask = [
                    "promtool",
                    "query",
                    "instant",
                    "-o",
                    "json",
                    "http://127.0.0.1:9090",
                    query,
                ];
                let found: Vec<Value> =
                    serde_json::from_str(&capture(within(&self.network).args(ask))?)?;
                ensure!(found.len() == series, "{found:?}");
                Ok(Some(()))
            },
        )
    }
}

/// Builds the scrape job that the Prometheus Operator would generate for a `PodMonitor` endpoint.
fn job(spec: &Value, endpoint: &Value, own: &Kubectl, folder: &Path) -> Result<Value> {
    let keep = |label: &str, value: &Value| json!({"action": "keep", "source_labels": [format!("__meta_kubernetes_pod_{label}")], "regex": value});
    let labels = spec["selector"]["matchLabels"]
        .as_object()
        .into_iter()
        .flatten();
    let mut rules: Vec<_> = labels
        .map(|(key, value)| keep(&format!("label_{}", plain(key)), value))
        .collect();
    rules.push(keep("container_port_name", &endpoint["port"]));
    let renamed = endpoint["relabelings"]
        .to_string()
        .replace("targetLabel", "target_label")
        .replace("sourceLabels", "source_labels");
    rules.extend(serde_json::from_str::<Vec<Value>>(&renamed)?);
    let pods = [
        own.list("pods", "")?,
        Kubectl::new("backlot-system").list("pods", "")?,
    ]
    .concat();
    let targets: Vec<_> = pods.iter().flat_map(targets).collect();
    let mut job = json!({"static_configs": targets, "relabel_configs": rules});
    let tls = &endpoint["tlsConfig"];
    if !tls.is_null() {
        (job["scheme"], job["metrics_path"]) =
            (endpoint["scheme"].clone(), endpoint["path"].clone());
        job["tls_config"]["insecure_skip_verify"] = tls["insecureSkipVerify"].clone();
        for (field, from) in [
            ("cert_file", &tls["cert"]["secret"]),
            ("key_file", &tls["keySecret"]),
        ] {
            let (name, key) = (from["name"].as_str().context("no Secret")?, &from["key"]);
            let template = format!("go-template={{{{index .data {key} | base64decode}}}}");
            fs::write(
                folder.join(field),
                Kubectl::new("backlot-system").run(&["get", "secret", name, "-o", &template])?,
            )?;
            job["tls_config"][field] = json!(field);
        }
    }
    Ok(job)
}

/// Emulates Kubernetes service discovery for a pod, which Debian's Prometheus build omits.
fn targets(pod: &Value) -> Vec<Value> {
    let (metadata, address) = (
        &pod["metadata"],
        pod["status"]["podIP"].as_str().unwrap_or_default(),
    );
    let target = |port: &Value| {
        let mut labels = json!({
            "__meta_kubernetes_namespace": metadata["namespace"],
            "__meta_kubernetes_pod_name": metadata["name"],
            "__meta_kubernetes_pod_container_port_name": port["name"],
        });
        for (key, value) in metadata["labels"].as_object().into_iter().flatten() {
            labels[format!("__meta_kubernetes_pod_label_{}", plain(key))] = value.clone();
        }
        json!({"targets": [format!("{address}:{}", port["containerPort"])], "labels": labels})
    };
    pod["spec"]["containers"][0]["ports"]
        .as_array()
        .into_iter()
        .flatten()
        .map(target)
        .collect()
}

fn plain(label: &str) -> String {
    label.replace(['.', '/', '-'], "_")
}

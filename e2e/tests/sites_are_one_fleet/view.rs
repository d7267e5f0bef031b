//! The fleet view, its authorization and queries, and quotas.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::packages;
use backlot_dev_cluster::process::{capture, run};
use backlot_e2e::fleet::HUB;
use backlot_e2e::store;
use serde_json::json;

use crate::fixture::{Fleet, assert_contains, fails_with, wait_for_output};

pub fn kubectl_lists_explains_and_watches(fleet: &Fleet) -> Result<()> {
    let table = fleet.kubectl("get fleetdatabases -A --sort-by=.spec.site")?;
    println!("{table}");
    for words in [
        "orders.east",
        "ledger.west",
        "VERIFIED",
        &fleet.profile.capabilities.version,
    ] {
        assert_contains(&table, words);
    }
    wait_for_output("restore verification", || {
        fleet.kubectl("explain fdb.status.lastVerificationTime")
    })?;
    assert_contains(
        &fleet.kubectl("delete fdb -n shop orders.west")?,
        "read-only",
    );
    let wait = [
        "wait",
        "fdb/orders.west",
        "--for=jsonpath={.metadata.labels.tier}=gold",
    ];
    let mut watcher = fleet
        .east
        .kubectl("shop")
        .command(&wait)
        .stdout(Stdio::null())
        .spawn()?;
    std::thread::sleep(std::time::Duration::from_secs(3));
    fleet
        .west
        .kubectl("shop")
        .run(&["label", "db", "orders", "tier=gold"])?;
    ensure!(
        watcher.wait()?.success(),
        "the watch did not deliver the label change"
    );
    Ok(())
}

pub fn access_is_scoped_by_site_and_namespace(fleet: &Fleet) -> Result<()> {
    let as_developer = |command| {
        fleet.kubectl(&format!(
            "{command} --as=system:serviceaccount:shop:developer"
        ))
    };
    let grant = |role, rule| {
        fleet.kubectl(&format!("create role {role} -n shop {rule}"))?;
        fleet.kubectl(&format!(
            "create rolebinding {role} -n shop --role={role} --serviceaccount=shop:developer"
        ))
    };
    assert_contains(&as_developer("get fdb -n shop")?, "Forbidden");
    grant(
        "databases",
        "--verb=get,list,watch --resource=fleetdatabases",
    )?;
    assert_contains(&as_developer("get fdb -n shop")?, "No resources found");
    grant(
        "west",
        "--verb=get --resource=fleetsites --resource-name=west",
    )?;
    assert_eq!(
        as_developer("get fdb -n shop -o name")?,
        "fleetdatabase.fleet.backlot.dev/orders.west\n"
    );
    for other in [
        "get fdb -n shop orders.east",
        "get fdb -n billing",
        "get fdb -A",
    ] {
        assert_contains(&as_developer(other)?, "Forbidden");
    }
    Ok(())
}

/// The hub accepts identity headers only from the API server, not even from a client with an
/// administrator certificate.
pub fn only_the_api_server_is_trusted(fleet: &Fleet) -> Result<()> {
    packages::ensure(&[("curl", "curl"), ("openssl", "openssl")])?;
    let (cluster, pods) = (
        &fleet.east.cluster,
        fleet.east.kubectl(HUB).list("pods", "")?,
    );
    let address = pods[0]["status"]["podIP"].as_str().context("no address")?;
    let pki = cluster.certificates().display().to_string();
    let untrusted = format!(
        "req -x509 -newkey rsa:2048 -nodes -subj /CN=untrusted -addext basicConstraints=CA:FALSE \
        -CA {pki}/front-proxy/ca.crt -CAkey {pki}/front-proxy/ca.key -keyout {pki}/untrusted.key -out {pki}/untrusted.crt"
    );
    run("openssl", untrusted.split(' '))?;
    let ask = |identity: Option<&str>| {
        let mut curl = std::process::Command::new("nsenter");
        curl.arg(format!("--net=/run/netns/{}", cluster.network()));
        curl.args(
            "curl -ksS --noproxy * -H X-Remote-User:me -H X-Remote-Group:system:masters".split(' '),
        );
        if let Some(name) = identity {
            curl.args([
                "--cert",
                &format!("{pki}/{name}.crt"),
                "--key",
                &format!("{pki}/{name}.key"),
            ]);
        }
        capture(curl.arg(format!(
            "https://{address}:6443/apis/fleet.backlot.dev/v1beta1/fleetdatabases"
        )))
    };
    assert_contains(&ask(Some("front-proxy/client"))?, "orders.west");
    [None, Some("admin"), Some("untrusted")]
        .into_iter()
        .try_for_each(|it| fails_with(ask(it), "curl: (5"))
}

pub fn queries_filter_the_fleet(fleet: &Fleet) -> Result<()> {
    let ask = |question: &str| fleet.east.backlot(&format!("fleet {question}"));
    let (class, version) = (&fleet.profile.class, &fleet.profile.capabilities.version);
    assert_contains(
        &ask(&format!("--class {class} --below {version}"))?,
        "0 of 4",
    );
    assert_contains(
        &ask(&format!("--class {class} --below {version}.999"))?,
        "4 of 4",
    );
    assert_contains(&ask("--one-zone")?, "3 of 4");
    assert_contains(&ask("--behind")?, "0 of 4");
    assert_contains(&ask("--unverified")?, "4 of 4");
    let orders = &fleet.databases[2];
    orders.edit(
        &json!({"backup": {"storeName": store::make(&orders.kubectl)?, "verify": "Daily"}}),
    )?;
    wait_for_output("3 of 4", || ask("--unverified"))?;
    assert_contains(&ask("usage -n billing")?, &fleet.profile.memory);
    wait_for_output("west/billing", || ask("usage --month this"))
}

/// Creates five Databases concurrently under a quota of one member. One is admitted, and the next
/// only after that one is deleted.
pub fn quotas_hold(fleet: &Fleet) -> Result<()> {
    let kubectl = fleet.west.kubectl("crowd");
    kubectl.make_namespace()?;
    kubectl.apply(&json!({"apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseQuota", "metadata": {"name": "team"}, "spec": {"members": 1}}).to_string())?;
    let items = ["a", "b", "c", "d", "e"].map(|name| {
        let mut database = fleet.databases[1].manifest(1);
        (
            database["metadata"]["name"],
            database["spec"]["deletionPolicy"],
        ) = (json!(name), json!("Delete"));
        database
    });
    kubectl.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string())?;
    for refused in ["4 of 5", "3 of 4"] {
        let waiting = || fleet.east.backlot("fleet -n crowd --not-ready");
        wait_for_output(refused, waiting)?;
        assert_contains(&waiting()?, "DatabaseQuota team allows 1");
        let pods = kubectl.list("pods", "")?;
        ensure!(pods.len() == 1, "{} pods", pods.len());
        kubectl.run(&[
            "delete",
            "db",
            pods[0]["metadata"]["labels"]["backlot.dev/database"]
                .as_str()
                .context("no label")?,
        ])?;
    }
    kubectl.run(&["delete", "db", "--all"]).map(drop)
}

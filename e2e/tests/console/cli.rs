//! The commands `create`, `restore` and `report`, as a user with the role `edit` in one namespace.

use anyhow::{Result, ensure};
use backlot_dev_cluster::process::run;
use backlot_e2e::cluster::backlot;
use backlot_e2e::database::Database;
use backlot_e2e::refusal::fails_with;
use jiff::Timestamp;

use crate::journeys::RECORDS;
use crate::team::{Team, has_exactly};

pub fn create(team: &Team) -> Result<()> {
    let (class, namespace) = (&team.class, &team.fixture.kubectl.namespace);
    let create = |flags| team.backlot(&format!("create cart --class {class} {flags}"));
    fails_with(
        create("--preset huge"),
        "Available presets: single, replicated",
    )?;
    fails_with(create("--memory 1Mi"), "would refuse")?;
    ensure!(
        create("--dry-run")?.contains(&format!("storeName: {namespace}")),
        "backups are off"
    );
    // kubectl's flags work before the command, and select the user for every request.
    let viewer = format!("--as=system:serviceaccount:{namespace}:view");
    fails_with(
        backlot(&["-n", namespace, &viewer, "create", "cart", "--class", class]),
        "forbidden",
    )?;
    fails_with(
        backlot(&["-n", namespace, "--as=nobody", "status", "orders"]),
        "forbidden",
    )?;
    create("--timeout 10m")?;
    let cart = Database::new(&team.fixture.kubectl, "cart", &team.orders.profile);
    cart.start_client(&team.fixture.image("client")?)?;
    cart.write(1, RECORDS)
}

pub fn restore(team: &Team) -> Result<()> {
    let cart = Database::new(&team.fixture.kubectl, "cart", &team.orders.profile);
    let output = team.backlot("backup cart")?;
    let name = output.split(['/', ' ']).nth(1).unwrap_or_default();
    cart.write(RECORDS + 1, RECORDS + 1)?;
    let after_last_write = Timestamp::now();
    let restore = |flags| team.backlot(&format!("restore cart --timeout 15m {flags}"));
    fails_with(
        restore("--to early --time 2020-01-01T00:00:00Z".to_owned()),
        "outside the recovery window",
    )?;
    fails_with(restore("--in-place".to_owned()), "add --confirm cart")?;
    fails_with(
        restore("--in-place --confirm orders".to_owned()),
        "nothing was changed",
    )?;
    restore(format!("--backup {name} --to cart-before"))?;
    team.verify_and_delete("cart-before", RECORDS)?;
    restore(format!("--backup {name} --in-place --confirm cart"))?;
    let query = "jsonpath={.spec.backup.logArchive}";
    if cart.kubectl.run(&["get", "db", "cart", "-o", query])? != "true" {
        return team.verify_and_delete("cart", RECORDS);
    }
    has_exactly(&cart, RECORDS)?;
    // The restore went too far back. The replaced cluster's backup and log allow a second attempt.
    let in_place =
        |time: Timestamp| format!("--backup {name} --time {time} --in-place --confirm cart");
    fails_with(
        restore(in_place(Timestamp::UNIX_EPOCH)),
        "Select an earlier backup",
    )?;
    restore(in_place(after_last_write))?;
    team.verify_and_delete("cart", RECORDS + 1)
}

pub fn report(team: &Team) -> Result<()> {
    let (orders, path) = (
        &team.orders,
        team.file("report.tar.gz").display().to_string(),
    );
    let template = "go-template={{or .data.password .data.uri | base64decode}}";
    let password = orders
        .kubectl
        .run(&["get", "secret", orders.binding(), "-o", template])?;
    // The password has leaked into an annotation and into a log.
    orders
        .kubectl
        .run(&["annotate", "database/orders", &format!("note={password}")])?;
    let member = orders.members()?.remove(0);
    let leak = format!("echo leaked {password} >/proc/1/fd/1");
    orders
        .kubectl
        .run(&["exec", &member, "-c", "engine", "--", "sh", "-c", &leak])?;
    team.backlot(&format!("report orders --logs --file {path}"))?;
    fails_with(
        team.backlot(&format!("report orders --file {path}")),
        "exists",
    )?;
    let content = run("tar", ["-xOzf", &path])?;
    for part in [
        "kind: Database",
        "kind: Pod",
        "bootId",
        "note: REDACTED",
        "leaked REDACTED",
        "not included: the operator's log",
    ] {
        ensure!(content.contains(part), "the bundle lacks `{part}`");
    }
    ensure!(
        !content.contains(password.trim()),
        "the bundle contains the password"
    );
    orders
        .kubectl
        .run(&["annotate", "database/orders", "note-"])
        .map(drop)
}

//! `plan`, `apply` and `approve`: what an edit will do, by the operator's own functions.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use backlot_api::{Database, DatabaseClass, DatabaseImage, Shared, labels};
use backlot_core::class::{self, Recorded};
use backlot_core::names;
use backlot_core::preview::{Action, Preview, Step, WriteGap};
use backlot_core::snapshot::{Answers, Objects, Observed, OperatorFacts, Snapshot};
use backlot_core::validate;
use clap::Args;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use serde::Serialize;
use serde_json::{Value, json};

use crate::acts::wait;
use crate::cluster::{Named, without_kind};
use crate::kubectl::Kubectl;
use crate::table::{Output, about, table};

/// Arguments of `backlot plan`.
#[derive(Args, Debug)]
pub struct PlanArguments {
    /// A Database as it is: what is still to come for it.
    #[arg(value_parser = without_kind, required_unless_present = "filename", conflicts_with = "filename")]
    database: Option<String>,
    /// A file with Databases as you would apply it; - for standard input.
    #[arg(long, short)]
    filename: Option<PathBuf>,
    /// Their namespace; that of your context when absent.
    #[arg(long, short)]
    namespace: Option<String>,
    #[command(flatten)]
    output: Output,
}

/// Arguments of `backlot apply`.
#[derive(Args, Debug)]
pub struct ApplyArguments {
    /// A file with Databases; - for standard input. Their classes and namespaces must be there already.
    #[arg(long, short)]
    filename: PathBuf,
    /// Their namespace; that of your context when absent.
    #[arg(long, short)]
    namespace: Option<String>,
    /// Wait until all are as their specs say.
    #[arg(long)]
    wait: bool,
}

/// The plan for one Database.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    database: String,
    namespace: String,
    /// Why the spec would be refused; then there is no plan.
    refused: Vec<String>,
    #[serde(flatten)]
    preview: Preview,
    /// What members have on their volumes, as far as they were heard.
    used_bytes: BTreeMap<String, u64>,
    /// What else a person should know.
    notes: Vec<String>,
}

impl Report {
    fn named(&self) -> Named {
        Named {
            database: self.database.clone(),
            namespace: Some(self.namespace.clone()),
        }
    }
}

/// Prints plans; fails if a spec would be refused.
pub async fn print(client: Client, kubectl: Kubectl, arguments: PlanArguments) -> Result<()> {
    let namespace = arguments.namespace;
    let databases = match (arguments.filename, arguments.database) {
        (Some(file), _) => merged(&kubectl, namespace.as_deref(), &read(&file)?).await?,
        (None, database) => vec![
            Named {
                database: database.unwrap_or_default(),
                namespace,
            }
            .get(&client)
            .await?,
        ],
    };
    show(&client, &kubectl, databases, Some(arguments.output))
        .await
        .map(drop)
}

/// Prints plans, and applies the file unless a spec would be refused.
pub async fn apply(client: Client, kubectl: Kubectl, edit: ApplyArguments) -> Result<()> {
    let (file, namespace) = (read(&edit.filename)?, edit.namespace.as_deref());
    let plans = show(
        &client,
        &kubectl,
        merged(&kubectl, namespace, &file).await?,
        None,
    )
    .await?;
    print!(
        "{}",
        kubectl
            .capture(namespace, &["apply", "-f", "-"], &file)
            .await?
    );
    for plan in plans.iter().filter(|_| edit.wait) {
        wait(client.clone(), plan.named()).await?;
    }
    Ok(())
}

/// Approves the plan that waits, if it is still the one with this hash, and waits until it is carried out.
pub async fn approve(client: Client, named: Named, hash: String) -> Result<()> {
    let held = named.get(&client).await?.status.and_then(|it| it.plan);
    let name = &named.database;
    let held = held.with_context(|| format!("no plan of {name} waits"))?;
    ensure!(
        held.hash == hash,
        "another plan waits by now: see kubectl backlot plan {name}"
    );
    let patch = Patch::Merge(json!({"metadata": {"annotations": {labels::APPROVED: hash}}}));
    named
        .api::<Database>(&client)
        .patch(name, &PatchParams::default(), &patch)
        .await?;
    println!("approved: {}", held.changes.join(", "));
    wait(client, named).await
}

fn read(file: &Path) -> Result<String> {
    let text = if file == Path::new("-") {
        std::io::read_to_string(std::io::stdin())
    } else {
        std::fs::read_to_string(file)
    };
    text.with_context(|| format!("--filename {}", file.display()))
}

/// The Databases of a file as the API server would have them; nothing is stored.
async fn merged(kubectl: &Kubectl, namespace: Option<&str>, file: &str) -> Result<Vec<Database>> {
    let tried = kubectl
        .capture(
            namespace,
            &["apply", "--dry-run=server", "-o", "json", "-f", "-"],
            file,
        )
        .await?;
    let tried: Value = serde_json::from_str(&tried)?;
    let mut objects = tried["items"]
        .as_array()
        .cloned()
        .unwrap_or_else(|| vec![tried]);
    objects.retain(|it| {
        it["kind"] == "Database"
            && it["apiVersion"]
                .as_str()
                .is_some_and(|it| it.starts_with("backlot.dev/"))
    });
    ensure!(
        !objects.is_empty(),
        "--filename: there is no Database in it"
    );
    Ok(serde_json::from_value(objects.into())?)
}

async fn show(
    client: &Client,
    kubectl: &Kubectl,
    databases: Vec<Database>,
    output: Option<Output>,
) -> Result<Vec<Report>> {
    let images = Api::<DatabaseImage>::all(client.clone())
        .list(&ListParams::default())
        .await?
        .items;
    let mut plans = vec![];
    for database in databases {
        plans.push(plan(client, kubectl, database, &images).await?);
    }
    let all = |_| plans.iter().map(text).collect::<Vec<_>>().join("\n");
    match output {
        Some(output) => output.print(&plans, all)?,
        None => print!("{}", all(false)),
    }
    if plans.iter().any(|plan| !plan.refused.is_empty()) {
        bail!("refused; nothing was changed");
    }
    Ok(plans)
}

/// Looks at what the operator would see, as far as the person may.
async fn plan(
    client: &Client,
    kubectl: &Kubectl,
    mut database: Database,
    images: &[DatabaseImage],
) -> Result<Report> {
    let mut report = Report {
        database: database.name_any(),
        namespace: database.namespace().unwrap_or_default(),
        ..Report::default()
    };
    let named = report.named();
    let own = ListParams::default().labels(&format!("{}={}", labels::DATABASE, report.database));
    let pods = named.own::<Pod>(client, &database).await?;
    let claims = named
        .api::<PersistentVolumeClaim>(client)
        .list(&own)
        .await?;
    // Its annotation has the founding record; keys and passwords are not read.
    let secret = named
        .api::<Secret>(client)
        .get_metadata(&names::cluster_secret(&report.database))
        .await;
    let secret = secret.ok().map(|it| Secret {
        metadata: it.metadata,
        ..Secret::default()
    });
    let class = Api::<DatabaseClass>::all(client.clone())
        .get_opt(&database.spec.class)
        .await?;
    let recorded = Recorded::of(&database, secret.as_ref());
    let find = |pinned: &str| images.iter().find(|image| class::is_kept(image, pinned));
    let (image, images) = class::images_of(&database, &recorded, class.as_ref(), find);
    let inspections = kubectl.inspect(&pods).await;
    if inspections.len() < pods.len() {
        report.notes.push(
            "Not all members could be asked: settings of an earlier edit may restart more of them."
                .to_owned(),
        );
        if let Some(status) = &mut database.status {
            let led = status.groups.iter_mut().filter(|it| {
                it.members
                    .iter()
                    .any(|it| Some(&it.name) == status.leader.as_ref())
            });
            led.for_each(|group| group.leader.clone_from(&status.leader));
        }
    }
    report.used_bytes = inspections
        .iter()
        .map(|(name, it)| (name.clone(), it.used_bytes))
        .collect();
    let rests = database.spec.paused || database.spec.stopped;
    report.notes.extend(
        rests.then(|| "It is paused or stopped: the plan begins when it goes on.".to_owned()),
    );
    // One of an edit is made anew here; that of an upgrade's last step stays while the spec does.
    let status = database.status.as_ref();
    let is_as_accepted =
        status.is_some_and(|it| it.accepted_spec.as_deref() == Some(&database.spec));
    let is_upgrading =
        status.is_some_and(|it| it.groups.iter().any(|group| group.upgrade.is_some()));
    let held = status
        .and_then(|it| it.plan.clone())
        .filter(|_| is_as_accepted && is_upgrading);
    let snapshot = Snapshot {
        now: jiff::Timestamp::now(),
        database,
        class: class.map(Shared::from),
        image,
        images,
        objects: Objects {
            secret: secret.map(Shared::from),
            pods: pods.into_iter().map(Shared::from).collect(),
            claims: claims.into_iter().map(Shared::from).collect(),
            ..Objects::default()
        },
        agents: inspections
            .into_iter()
            .map(|(name, it)| (name, Observed::Known(it.status)))
            .collect(),
        answers: Answers::default(),
        // What only the operator's own settings refuse is not foreseen.
        operator: OperatorFacts {
            control_plane: true,
            ..OperatorFacts::default()
        },
    };
    match validate::preview(&snapshot) {
        Ok(preview) => report.preview = preview,
        Err(refusals) => report.refused = refusals.into_iter().map(|it| it.message).collect(),
    }
    // The last step of an upgrade.
    if let Some(held) =
        held.filter(|it| report.preview.changes.is_empty() && it.point_of_no_return.is_some())
    {
        let preview = &mut report.preview;
        (
            preview.changes,
            preview.point_of_no_return,
            preview.approval,
        ) = (held.changes, held.point_of_no_return, Some(held.hash));
    }
    Ok(report)
}

fn text(report: &Report) -> String {
    let Report {
        database,
        namespace,
        preview,
        ..
    } = report;
    if !report.refused.is_empty() {
        return format!(
            "{database} would be refused:\n  {}\n",
            report.refused.join("\n  ")
        );
    }
    let mut text = match (&preview.changes[..], &preview.steps[..]) {
        _ if preview.stops == Some(true) => {
            return format!(
                "{database}: ALL MEMBERS STOP; volumes stay. Other edits wait until it starts.\n"
            );
        }
        ([], []) if preview.stops.is_some() => format!("{database}: all members start\n"),
        ([], []) => format!("{database}: nothing changes for its members\n"),
        ([], _) => format!("{database}: still to come\n"),
        (changes, []) => format!(
            "{database}: {}\nNo member restarts or moves.\n",
            changes.join(", ")
        ),
        (changes, _) => format!("{database}: {}\n", changes.join(", ")),
    };
    if !preview.steps.is_empty() {
        let rows = preview
            .steps
            .iter()
            .zip(1..)
            .map(|(step, number)| row(report, step, number));
        text += &table(
            ["STEP", "ACTION", "MEMBER", "COPIES", "WRITES", "FOR"],
            rows,
        );
    }
    if !preview.changes.is_empty() {
        let _ = writeln!(
            text,
            "Point of no return: {}.",
            preview.point_of_no_return.as_deref().unwrap_or("none")
        );
    }
    let moves = preview
        .steps
        .iter()
        .any(|it| matches!(it.action, Action::Move | Action::MoveOrRestart));
    let moves = moves.then(|| "A moved member gets a successor with another name; what becomes of its volumes says deletionPolicy.".to_owned());
    let window = preview.window_opens.map(|opens| {
        format!("Restarts and moves wait for the maintenance window, which opens at {opens}.")
    });
    let approval = preview.approval.as_ref().map(|hash| {
        format!("It waits for: kubectl backlot approve {database} {hash} -n {namespace}")
    });
    let kept = preview.kept.iter().map(|why| format!("Mind: {why}."));
    for line in moves
        .into_iter()
        .chain(kept)
        .chain(report.notes.clone())
        .chain(window)
        .chain(approval)
    {
        let _ = writeln!(text, "{line}");
    }
    text
}

fn row(report: &Report, step: &Step, number: usize) -> [String; 6] {
    let own = report.used_bytes.get(&step.member);
    let (action, copies) = match step.action {
        Action::Remove => ("remove", None),
        Action::Add => ("add", report.used_bytes.values().max()),
        Action::Move => ("move", own),
        Action::MoveOrRestart => ("move or restart", own),
        Action::Resize => ("resize in place", None),
        Action::Restart => ("restart", None),
    };
    let writes = match step.write_gap {
        WriteGap::None => "go on",
        WriteGap::Handover => "wait for a new leader",
        WriteGap::Restart => "STOP until it is back",
    };
    let copies = copies.map_or("-".to_owned(), |bytes| format!("up to {}", about(*bytes)));
    [
        number.to_string(),
        action.to_owned(),
        step.member.clone(),
        copies,
        writes.to_owned(),
        step.why.join(", "),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_looks_like_this() {
        let step = |action, member: &str, why: &[&str], write_gap| Step {
            action,
            member: member.to_owned(),
            why: why.iter().map(ToString::to_string).collect(),
            write_gap,
        };
        let mut report = Report {
            database: "cart".into(),
            namespace: "shop".into(),
            ..Report::default()
        };
        assert_eq!(text(&report), "cart: nothing changes for its members\n");
        report.used_bytes = [("cart-0".to_owned(), 3 << 29)].into();
        report.preview.changes = vec!["version 1.0.2 → 1.1.0".into(), "members 2 → 3".into()];
        report.preview.steps = vec![
            step(Action::Add, "cart-2", &[], WriteGap::None),
            step(
                Action::Restart,
                "cart-1",
                &["version 1.0.2 → 1.1.0"],
                WriteGap::None,
            ),
            step(
                Action::Restart,
                "cart-0",
                &["version 1.0.2 → 1.1.0"],
                WriteGap::Handover,
            ),
        ];
        report.preview.point_of_no_return =
            Some("when the first member runs 1.1.0: files are converted".into());
        report.preview.approval = Some("0123456789ab".into());
        assert_eq!(
            text(&report),
            "\
cart: version 1.0.2 → 1.1.0, members 2 → 3
STEP   ACTION    MEMBER   COPIES        WRITES                  FOR
1      add       cart-2   up to 1.5Gi   go on
2      restart   cart-1   -             go on                   version 1.0.2 → 1.1.0
3      restart   cart-0   -             wait for a new leader   version 1.0.2 → 1.1.0
Point of no return: when the first member runs 1.1.0: files are converted.
It waits for: kubectl backlot approve cart 0123456789ab -n shop
"
        );
        report.preview.steps.drain(..2);
        assert_eq!(
            serde_norway::to_string(&report).unwrap(),
            "\
database: cart
namespace: shop
refused: []
changes:
- version 1.0.2 → 1.1.0
- members 2 → 3
steps:
- action: restart
  member: cart-0
  why:
  - version 1.0.2 → 1.1.0
  writeGap: handover
stops: null
pointOfNoReturn: 'when the first member runs 1.1.0: files are converted'
approval: 0123456789ab
windowOpens: null
kept: []
usedBytes:
  cart-0: 1610612736
notes: []
"
        );
        report.preview.stops = Some(true);
        assert!(text(&report).starts_with("cart: ALL MEMBERS STOP"));
        report.refused = vec!["spec.members: 0 refused".into()];
        assert_eq!(
            text(&report),
            "cart would be refused:\n  spec.members: 0 refused\n"
        );
    }
}

//! `backlot status`: a Database and its members on one screen.

use std::fmt::Write as _;

use anyhow::Result;
use backlot_api::{Database, DatabaseOperation};
use backlot_client::members::{self, Inspections, Member, Query};
use backlot_core::model::quantity::format_bytes;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::ListParams;
use kube::{Client, ResourceExt as _};
use serde::Serialize;

use crate::cluster::find;
use crate::diagnostics::ShowArguments;
use crate::table::table;
use crate::terminal::single_line;

/// The data that `backlot status` displays.
#[derive(Serialize)]
struct Overview {
    database: Database,
    members: Inspections,
    /// Unfinished operations.
    operations: Vec<DatabaseOperation>,
    #[serde(skip)]
    pods: Vec<Pod>,
    #[serde(skip)]
    claims: Vec<PersistentVolumeClaim>,
}

/// Prints the status of a Database.
///
/// # Errors
///
/// Fails if an API request fails.
pub async fn print(
    client: Client,
    ShowArguments {
        database_ref,
        output,
    }: ShowArguments,
) -> Result<()> {
    let database = database_ref.get(&client).await?;
    let pods = members::list_pods(&client, &database).await?;
    let mut operations = database_ref
        .api::<DatabaseOperation>(&client)
        .list(&ListParams::default())
        .await?
        .items;
    operations.retain(|it| it.spec.database_name == database_ref.database && !it.is_over());
    let overview = Overview {
        members: members::inspect(&client, &pods, Query::Status).await,
        claims: database_ref.list_owned(&client, &database).await?,
        database,
        operations,
        pods,
    };
    output.print(&overview, |wide| text(&overview, wide))
}

fn warning_line(warning: &backlot_api::database::Warning) -> String {
    format!(
        "Warning from member {}: {}",
        warning.member, warning.message
    )
}

fn text(overview: &Overview, wide: bool) -> String {
    let database = &overview.database;
    let status = database.status.clone().unwrap_or_default();
    let (name, version) = (database.name_any(), status.version.unwrap_or_default());
    let summary = status
        .summary
        .as_deref()
        .unwrap_or("not yet reconciled by the operator");
    let class = &database.spec.class_name;
    let mut text = single_line(&format!("{name}   {class} {version}   {summary}")) + "\n";
    if status.observed_generation < database.metadata.generation {
        text +=
            "The latest spec change has not been reconciled yet; this status may be outdated.\n";
    }
    if let Some(address) = &status.external_address {
        let _ = writeln!(text, "External address: {address}");
    }
    let members = members::of(database, &overview.pods, &overview.members);
    let rows = members.iter().map(|it| row(it, &overview.claims));
    let wide_only = |head| if wide { head } else { "" };
    let head = [
        "COMPONENT",
        "MEMBER",
        "ROLE",
        "READY",
        "BEHIND",
        "VERSION",
        "MEMORY",
        wide_only("CPU"),
        "VOLUME",
        wide_only("STORAGECLASS"),
        "ZONE",
        "NODE",
    ];
    let _ = writeln!(text, "\n{}", table(head, rows));
    let change = status.last_leader.and_then(|it| {
        Some(format!(
            "Last change of leader: {} → {} at {:.0}",
            it.previous_member?, it.member, it.start_time.0
        ))
    });
    let backup = status
        .backup
        .and_then(|it| Some(format!("Last backup: {:.0}", it.last_backup_time?.0)));
    let operations = overview.operations.iter().map(|it| {
        let condition = it
            .status
            .as_ref()
            .and_then(|it| find(&it.conditions, "Complete"));
        format!(
            "databaseoperation/{}: {}",
            it.name_any(),
            condition.map_or("pending", |it| &it.message)
        )
    });
    let warnings = status.warnings.iter().map(warning_line);
    let history = operations.chain(change).chain(backup);
    let lines: Vec<_> = history.chain(warnings).map(|it| single_line(&it)).collect();
    if !lines.is_empty() {
        let _ = writeln!(text, "{}\n", lines.join("\n"));
    }
    text + &conditions(&status.conditions)
}

fn conditions(all: &[Condition]) -> String {
    let kinds = [
        "Ready",
        "Available",
        "Progressing",
        "Degraded",
        "UpToDate",
        "Encrypted",
        "Protected",
        "Restored",
        "Stalled",
    ];
    let conditions = kinds.iter().filter_map(|kind| find(all, kind));
    let rows = conditions.map(|it| {
        let since = it.last_transition_time.0.to_string();
        [
            it.type_.clone(),
            it.status.clone(),
            since,
            format!("{}: {}", it.reason, it.message),
        ]
    });
    table(["CONDITION", "STATUS", "SINCE", "MESSAGE"], rows)
}

fn row(member: &Member<'_>, claims: &[PersistentVolumeClaim]) -> [String; 12] {
    let (name, revision) = (&member.record.name, member.revision());
    let is_first = member.group.members.first() == Some(member.record);
    let ready = match member.pod {
        None => "no pod",
        Some(pod) if pod.metadata.deletion_timestamp.is_some() => "terminating",
        Some(_) if member.is_ready() => "yes",
        Some(_) => "no",
    };
    let claim = claims.iter().find(|claim| claim.name_any() == *name);
    let size = claim.and_then(|it| it.status.as_ref()?.capacity.as_ref()?.get("storage"));
    let used = member
        .volume_percent()
        .map(|percent| format!(", {percent} % used"));
    [
        Some(if is_first {
            member.group.component.clone()
        } else {
            String::new()
        }),
        Some(name.clone()),
        Some(member.role()),
        Some(ready.to_owned()),
        member.lag().map(|it| it.to_string()),
        revision.map(|it| it.version.clone()),
        revision.map(|it| format_bytes(it.memory_bytes)),
        revision
            .filter(|it| it.cpu_millis > 0)
            .map(|it| format!("{}m", it.cpu_millis)),
        size.map(|size| format!("{}{}", size.0, used.unwrap_or_default())),
        claim.and_then(|it| it.spec.as_ref()?.storage_class_name.clone()),
        member.record.zone.clone(),
        member.node().map(str::to_owned),
    ]
    .map(|cell| cell.unwrap_or("-".to_owned()))
}

#[cfg(test)]
mod tests {
    use backlot_api::labels;
    use serde_json::{from_value, json};

    use super::*;
    use crate::diagnostics::tests::inspection;

    #[test]
    fn formats_status() {
        let member = |name: &str| json!({"name": name, "ordinal": 0, "state": "Joined", "revision": 2, "zone": "a"});
        let revisions = json!([{"number": 1, "version": "1.0", "memoryBytes": 1 << 30}, {"number": 2, "version": "1.1", "memoryBytes": 1 << 30}]);
        let database = json!({
            "metadata": {"name": "cart", "generation": 2}, "spec": {"className": "acme"},
            "status": {
                "observedGeneration": 2, "version": "1.0", "leader": "cart-0",
                "lastLeader": {"member": "cart-0", "previousMember": "cart-1", "startTime": "2026-01-01T00:00:00Z"}, "summary": "Updating: cart-1 gets a new pod",
                "groups": [{"component": "data", "revisions": revisions, "members": [member("cart-0"), member("cart-1")]}],
                "conditions": [{"type": "Ready", "status": "False", "reason": "Updating", "message": "1 of 2", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
            },
        });
        let pods = json!([{
            "metadata": {"name": "cart-0", "labels": {labels::REVISION: "1"}}, "spec": {"containers": [], "nodeName": "n1"},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        }]);
        let claims =
            json!([{"metadata": {"name": "cart-0"}, "status": {"capacity": {"storage": "20Gi"}}}]);
        let members = [
            ("cart-0", inspection("leader", 90)),
            ("cart-1", inspection("follower", 50)),
        ];
        let overview = Overview {
            database: from_value(database).unwrap(),
            members: members.map(|(name, it)| (name.to_owned(), it)).into(),
            operations: vec![],
            pods: from_value(pods).unwrap(),
            claims: from_value(claims).unwrap(),
        };
        assert!(
            text(&overview, true).contains("MEMORY   CPU   VOLUME            STORAGECLASS   ZONE")
        );
        assert_eq!(
            text(&overview, false),
            "cart   acme 1.0   Updating: cart-1 gets a new pod

COMPONENT   MEMBER   ROLE       READY    BEHIND   VERSION   MEMORY   VOLUME            ZONE   NODE
data        cart-0   leader     yes      -        1.0       1Gi      20Gi, 25 % used   a      n1
            cart-1   follower   no pod   40       1.1       1Gi      -                 a      -

Last change of leader: cart-1 → cart-0 at 2026-01-01T00:00:00Z

CONDITION   STATUS   SINCE                  MESSAGE
Ready       False    2026-01-01T00:00:00Z   Updating: 1 of 2
"
        );
    }
}

//! The `logs`, `events` and `top` commands, which cover all members of a Database.

use anyhow::{Result, ensure};
use backlot_client::events;
use backlot_client::members::{self, Inspections, Query, selector};
use backlot_core::model::quantity::format_approximate;
use clap::Args;
use k8s_openapi::api::core::v1::Event;
use kube::Client;

use crate::cluster::DatabaseRef;
use crate::kubectl::Kubectl;
use crate::table::{Output, table};

/// Selects a Database and an output format.
#[derive(Args, Debug)]
pub struct ShowArguments {
    #[command(flatten)]
    pub database_ref: DatabaseRef,
    #[command(flatten)]
    pub output: Output,
}

/// Arguments of `backlot logs`.
#[derive(Args, Debug)]
pub struct Logs {
    #[command(flatten)]
    database_ref: DatabaseRef,
    /// Only show the logs of this member.
    member: Option<String>,
    /// Stream new log lines.
    #[arg(long, short)]
    follow: bool,
    /// Number of recent lines per member, or -1 for all.
    #[arg(long, default_value_t = 50, allow_negative_numbers = true)]
    tail: i64,
}

/// Prints the engine and agent logs.
///
/// # Errors
///
/// Fails if the Database cannot be read or kubectl fails.
pub async fn logs(client: Client, kubectl: Kubectl, logs: Logs) -> Result<()> {
    let all = format!(
        "--selector={}",
        selector(&logs.database_ref.get(&client).await?)
    );
    let (tail, follow) = (
        format!("--tail={}", logs.tail),
        format!("--follow={}", logs.follow),
    );
    let target = logs.member.as_ref().unwrap_or(&all);
    let arguments = [
        "logs",
        target,
        "-c",
        "engine",
        "--prefix",
        "--max-log-requests=99",
        &tail,
        &follow,
    ];
    kubectl
        .run_attached(logs.database_ref.namespace.as_deref(), &arguments)
        .await
}

/// Prints the events of a Database, and the warnings about its members' pods and claims.
///
/// # Errors
///
/// Fails if an API request fails.
pub async fn events(
    client: Client,
    ShowArguments {
        database_ref,
        output,
    }: ShowArguments,
) -> Result<()> {
    let all = events::list(&client, &database_ref.get(&client).await?).await?;
    output.print(&all, |_| events_table(&all))
}

fn events_table(all: &[Event]) -> String {
    table(events::COLUMNS, all.iter().map(events::row))
}

/// Prints the current resource usage of each member.
///
/// # Errors
///
/// Fails if no member responds or an API request fails.
pub async fn top(
    client: Client,
    ShowArguments {
        database_ref,
        output,
    }: ShowArguments,
) -> Result<()> {
    let pods = members::list_pods(&client, &database_ref.get(&client).await?).await?;
    let members = members::inspect(&client, &pods, Query::Status).await;
    ensure!(
        !members.is_empty(),
        "no member responded. Check that the pods are running and that you have pods/exec permission"
    );
    output.print(&members, |_| usage(&members))
}

fn usage(members: &Inspections) -> String {
    let rows = members.iter().map(|(name, it)| {
        let percent = (it.used_bytes * 100).checked_div(it.volume_bytes);
        let volume = percent.map(|percent| {
            format!(
                "{} of {} ({percent} %)",
                format_approximate(it.used_bytes),
                format_approximate(it.volume_bytes)
            )
        });
        let cpu = it.cpu_millis.map(|millis| format!("{millis}m"));
        [
            Some(name.clone()),
            cpu,
            it.memory_bytes.map(format_approximate),
            volume,
        ]
        .map(|cell| cell.unwrap_or("-".to_owned()))
    });
    table(["MEMBER", "CPU", "MEMORY", "VOLUMES"], rows)
}

#[cfg(test)]
pub mod tests {
    use backlot_standard::status::Inspection;
    use serde_json::{from_value, json};

    use super::*;

    /// Builds a test status report of a member with the given role and replication offset.
    pub fn inspection(role: &str, offset: u64) -> Inspection {
        let status = json!({
            "standard": "0.5", "revision": 1, "bootId": "b", "agent": {"version": "0", "sha256": "0"}, "member": "m",
            "clusterUid": "u", "address": "", "engine": {"phase": "running", "starts": 1}, "config": {},
            "role": {"role": role, "writable": role == "leader", "position": {"offset": offset}},
        });
        from_value(json!({"status": status, "cpuMillis": 12, "memoryBytes": 90 << 20, "usedBytes": 1 << 29, "volumeBytes": 2u64 << 30})).unwrap()
    }

    #[test]
    fn formats_usage_and_events() {
        assert_eq!(
            usage(&[("cart-0".to_owned(), inspection("leader", 0))].into()),
            "MEMBER   CPU   MEMORY   VOLUMES\ncart-0   12m   90Mi     512Mi of 2.0Gi (25 %)\n"
        );
        let event = json!({"metadata": {}, "involvedObject": {"name": "cart"}, "type": "Normal", "reason": "MemberLeft",
            "message": "cart-2 left", "eventTime": "2026-01-01T00:00:00.250000Z"});
        assert_eq!(
            events_table(&[from_value(event).unwrap()]),
            "\
TIME                   TYPE     OBJECT   REASON       MESSAGE
2026-01-01T00:00:00Z   Normal   cart     MemberLeft   cart-2 left
"
        );
    }
}

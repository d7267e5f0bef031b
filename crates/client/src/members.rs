//! The live state of a Database's members, from its status, its pods and their agents.

use std::collections::BTreeMap;
use std::time::Duration;

use backlot_api::database::{GroupStatus, MemberRecord, Revision};
use backlot_api::{Database, labels};
use backlot_core::model::pods;
use backlot_standard::layout::AGENT_BINARY;
use backlot_standard::request::MemberState;
use backlot_standard::status::Inspection;
use futures::{StreamExt as _, stream};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{AttachParams, ListParams, LogParams};
use kube::{Api, Client, ResourceExt as _};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::timeout;

/// Name of the container in which the agent and the engine run.
pub const CONTAINER: &str = "engine";
/// Timeout for querying a member. A member on a failed node never responds.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum number of agents that [`inspect`] queries at a time.
pub const MAX_CONCURRENT_INSPECTIONS: usize = 16;
/// Maximum size of an agent's report. A tenant controls what its containers print.
const MAX_REPORT_BYTES: u64 = 1 << 20;

/// The state that each member's agent reports, by member name.
pub type Inspections = BTreeMap<String, Inspection>;

/// What to request from the agents.
#[derive(Clone, Copy)]
pub enum Query {
    /// Status and resource usage.
    Status,
    /// Also the engine's key metrics, which makes the engine do some work.
    Metrics,
}

/// Returns the label selector for the objects of a Database's cluster.
pub fn selector(database: &Database) -> String {
    let status = database.status.as_ref();
    let uid = status.and_then(|it| it.cluster_uid.as_deref());
    format!("{}={}", labels::CLUSTER_UID, uid.unwrap_or("none"))
}

/// Lists the pods of a Database.
///
/// # Errors
///
/// Fails if the API request fails.
pub async fn list_pods(client: &Client, database: &Database) -> kube::Result<Vec<Pod>> {
    let api = Api::namespaced(client.clone(), &database.namespace().unwrap_or_default());
    let own = ListParams::default().labels(&selector(database));
    Ok(api.list(&own).await?.items)
}

/// Reads the log of a pod. Bytes that are not UTF-8 are replaced.
///
/// # Errors
///
/// Fails if the API request fails.
pub async fn read_log(client: &Client, pod: &Pod, options: &LogParams) -> kube::Result<String> {
    let api = Api::<Pod>::namespaced(client.clone(), &pod.namespace().unwrap_or_default());
    let mut stream = Box::pin(api.log_stream(&pod.name_any(), options).await?);
    let mut bytes = vec![];
    let read = futures::AsyncReadExt::read_to_end(&mut stream, &mut bytes).await;
    read.map_err(kube::Error::ReadEvents)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Queries the agent of each member, omitting members that do not respond. The result is empty if
/// the user lacks the `pods/exec` permission.
pub async fn inspect(client: &Client, pods: &[Pod], query: Query) -> Inspections {
    inspect_within(client, pods, query, &|_| true).await
}

/// Decides whether the next part of a report may be kept in memory.
pub type Admit<'a> = &'a (dyn Fn(&[u8]) -> bool + Sync);

/// Like [`inspect`], but also omits a member if `admit` rejects a part of its report.
pub async fn inspect_within(
    client: &Client,
    pods: &[Pod],
    query: Query,
    admit: Admit<'_>,
) -> Inspections {
    let requests: Vec<_> = pods
        .iter()
        .map(|pod| async move {
            let report = timeout(
                INSPECT_TIMEOUT,
                Box::pin(inspect_pod(client, pod, query, admit)),
            );
            Some((pod.name_any(), report.await.ok()??))
        })
        .collect();
    let reports = stream::iter(requests).buffer_unordered(MAX_CONCURRENT_INSPECTIONS);
    reports.filter_map(std::future::ready).collect().await
}

async fn inspect_pod(
    client: &Client,
    pod: &Pod,
    query: Query,
    admit: Admit<'_>,
) -> Option<Inspection> {
    let subcommand = match query {
        Query::Status => "status",
        Query::Metrics => "metrics",
    };
    let api = Api::<Pod>::namespaced(client.clone(), &pod.namespace()?);
    let options = AttachParams::default().container(CONTAINER).stderr(false);
    let name = pod.name_any();
    let process = api.exec(&name, [AGENT_BINARY, subcommand], &options);
    let mut process = process.await.ok()?;
    serde_json::from_slice(&read_report(process.stdout()?, admit).await?).ok()
}

async fn read_report(output: impl AsyncRead + Unpin, admit: Admit<'_>) -> Option<Vec<u8>> {
    let mut output = output.take(MAX_REPORT_BYTES);
    let (mut report, mut chunk) = (vec![], [0; 4096]);
    loop {
        match output.read(&mut chunk).await.ok()? {
            0 => return Some(report),
            length if admit(&chunk[..length]) => report.extend_from_slice(&chunk[..length]),
            _ => return None,
        }
    }
}

/// One member, with everything that is known about it.
pub struct Member<'a> {
    /// The member's replication group.
    pub group: &'a GroupStatus,
    /// The member's entry in the status of the Database.
    pub record: &'a MemberRecord,
    /// The member's pod, if it exists.
    pub pod: Option<&'a Pod>,
    /// The report of the member's agent, if it responded.
    pub inspection: Option<&'a Inspection>,
    /// The name of the Database's leader.
    leader: Option<&'a String>,
    leader_inspection: Option<&'a Inspection>,
}

/// Returns the members of a Database, ordered by group.
pub fn of<'a>(
    database: &'a Database,
    pods: &'a [Pod],
    inspections: &'a Inspections,
) -> Vec<Member<'a>> {
    let leader = database.status.as_ref().and_then(|it| it.leader.as_ref());
    let groups = database.status.iter().flat_map(|it| &it.groups);
    let records = groups.flat_map(|group| group.members.iter().map(move |it| (group, it)));
    let member = |(group, record): (_, &'a MemberRecord)| Member {
        group,
        record,
        pod: pods.iter().find(|pod| pod.name_any() == record.name),
        inspection: inspections.get(&record.name),
        leader,
        leader_inspection: leader.and_then(|it| inspections.get(it)),
    };
    records.map(member).collect()
}

impl Member<'_> {
    /// Returns the role that the agent reports, such as `leader`, or the stage of a member that is
    /// joining or leaving. Without a report, the role is derived from the Database's status.
    pub fn role(&self) -> String {
        let reported = self.inspection.and_then(|it| it.status.role.as_ref());
        let has_leader = |it: &MemberRecord| Some(&it.name) == self.leader;
        let role = match (self.record.state, reported) {
            (MemberState::Joined, _) if self.group.proxy => "proxy".to_owned(),
            (MemberState::Joined, Some(reported)) => format!("{:?}", reported.role),
            (MemberState::Joined, None) if has_leader(self.record) => "leader".to_owned(),
            (MemberState::Joined, None) if self.group.members.iter().any(has_leader) => {
                "follower".to_owned()
            }
            (MemberState::Joined, None) => "member".to_owned(),
            (state, _) => format!("{state:?}"),
        };
        role.to_lowercase()
    }

    /// Whether the pod exists, is not terminating and has the condition `Ready`.
    pub fn is_ready(&self) -> bool {
        let running = self
            .pod
            .filter(|it| it.metadata.deletion_timestamp.is_none());
        let conditions = running.and_then(|it| it.status.as_ref()?.conditions.as_ref());
        let mut conditions = conditions.into_iter().flatten();
        conditions.any(|it| it.type_ == "Ready" && it.status == "True")
    }

    /// Returns how far the member lags behind the leader, in the engine's own unit. Each position
    /// comes from that member's latest poll.
    pub fn lag(&self) -> Option<u64> {
        let [own, leaders] = [self.inspection, self.leader_inspection]
            .map(|it| it?.status.role.as_ref()?.position.as_ref());
        let (own, leaders) = own.zip(leaders)?;
        (Some(&self.record.name) != self.leader && own.history == leaders.history)
            .then(|| leaders.offset.saturating_sub(own.offset))
    }

    /// Returns the revision that the member runs. While a pod is being replaced, the member's
    /// record already has the new revision.
    pub fn revision(&self) -> Option<&Revision> {
        let number = self.pod.map_or(self.record.revision, pods::revision);
        self.group.revisions.iter().find(|it| it.number == number)
    }

    /// Returns the name of the pod's node.
    pub fn node(&self) -> Option<&str> {
        self.pod?.spec.as_ref()?.node_name.as_deref()
    }

    /// Returns the used share of the member's volumes, in percent.
    pub fn volume_percent(&self) -> Option<u64> {
        let it = self.inspection?;
        it.used_bytes
            .saturating_mul(100)
            .checked_div(it.volume_bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn a_report_is_read_only_while_its_parts_are_admitted() {
        let bytes = AtomicUsize::new(0);
        let admit = |it: &[u8]| bytes.fetch_add(it.len(), Ordering::Relaxed) < 20_000;
        let report = [b'x'; 10_000];
        assert_eq!(
            super::read_report(&report[..], &admit).await.unwrap(),
            report
        );
        assert_eq!(
            super::read_report(tokio::io::repeat(b'x'), &admit).await,
            None
        );
        assert!(bytes.into_inner() < 30_000);
    }
}

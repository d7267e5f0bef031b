//! Runs the read-only queries to members and Kubernetes that a plan depends on, within the same
//! reconcile.

use std::time::Duration;

use backlot_api::FIELD_MANAGER;
use backlot_api::Reason;
use backlot_core::database::reconcile;
use backlot_core::lifecycle::validate::Validation;
use backlot_core::model::snapshot::{Observed, PodUpdate, Question, Snapshot};
use backlot_core::operation::Request;
use backlot_core::planning::build::Kind;
use backlot_core::planning::plan::{Plan, working};
use backlot_core::planning::volume_locality;
use backlot_kubeio::cache::Key;
use backlot_kubeio::errors::describe;
use backlot_kubeio::writes::WriteOutcome;
use backlot_standard::operation::{
    OperationAction, OperationReport, OperationRequest, OperationState,
};
use backlot_standard::request::CallReason;
use backlot_standard::result::{Blocker, Exit};
use backlot_standard::verb::Verb;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    Node, PersistentVolume, PersistentVolumeClaim, Pod, ResourceQuota,
};
use kube::api::{Api, DynamicObject, ListParams, PostParams};
use kube::core::Status;
use kube::{Client, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use tokio::time::Instant;

use crate::agent_client::agents::Agents;
use crate::agent_client::connection::CallError;
use crate::controllers::database::next_pod;
use crate::controllers::database::resource_quota;
use crate::runtime::context::Operator;

/// Maximum number of times that one reconcile queries members or Kubernetes and plans again with
/// the results.
const MAX_QUERY_ROUNDS: usize = 6;

/// Plans a reconcile. If planning needs information from members or Kubernetes, runs those queries
/// and plans again with the results.
pub(crate) async fn plan<A: Agents>(
    operator: &Operator<A>,
    key: &Key,
    snapshot: &mut Snapshot,
    validation: &Validation,
) -> Plan {
    let mut plan = reconcile::plan(snapshot, validation);
    for _ in 0..MAX_QUERY_ROUNDS {
        if plan.questions.is_empty() {
            break;
        }
        for question in &plan.questions {
            run_query(operator, key, snapshot, question, operator.replace_after).await;
        }
        plan = reconcile::plan(snapshot, validation);
    }
    let homes = &snapshot.answers.volume_nodes;
    operator.memory(key, |memory| {
        memory
            .stranded
            .retain(|volume, _| homes.contains_key(volume));
    });
    if let Some(
        Question::Membership { member }
        | Question::CanDisrupt { member, .. }
        | Question::CanUpgrade { member, .. },
    ) = plan.questions.first()
    {
        let message = format!("waiting for a response from {member}");
        plan.activities
            .push(working(Reason::WaitingForMembers, message));
    }
    plan
}

/// Whether a volume has had no usable node for `node_timeout`. The delay gives a deleted node time
/// to register again, for example after a reinstallation.
fn has_node_timeout_expired<A>(
    operator: &Operator<A>,
    key: &Key,
    volume: &str,
    node_timeout: Duration,
) -> bool {
    operator.memory(key, |memory| {
        let since = memory.stranded.entry(volume.to_owned());
        since.or_insert_with(Instant::now).elapsed() >= node_timeout
    })
}

/// Runs a query and stores the result in `snapshot`. A volume counts as lost once it has had no
/// node for `node_timeout`.
pub(crate) async fn run_query<A: Agents>(
    operator: &Operator<A>,
    key: &Key,
    snapshot: &mut Snapshot,
    question: &Question,
    node_timeout: Duration,
) {
    match question {
        Question::Membership { member } => {
            let (verb, params) = (Verb::Membership, Map::new());
            let answer = call(operator, key, snapshot, member, verb, params).await;
            let answer = answer.map(|answer| (member.clone(), answer));
            snapshot.answers.memberships.extend(answer);
        }
        Question::CanDisrupt { member, subject } => {
            let mut params = Map::new();
            params.insert("members".to_owned(), json!([subject]));
            params.insert("kind".to_owned(), Value::from("restart"));
            let answer = call(operator, key, snapshot, member, Verb::CanDisrupt, params).await;
            let answer = answer.map(|answer| (subject.clone(), answer));
            snapshot.answers.disruptions.extend(answer);
        }
        Question::CanUpgrade { member, version } => {
            let params = Map::from_iter([("version".to_owned(), json!(version))]);
            let query = poll_request(member, Verb::CanUpgrade, params);
            let answer =
                request(operator, key, snapshot, &query)
                    .await
                    .map(|answer| match answer {
                        Ok(_) => Observed::Known(None),
                        Err(
                            it @ (RequestError::Blocked(_)
                            | RequestError::Failed {
                                exit: Some(Exit::Unsafe),
                                ..
                            }),
                        ) => Observed::Known(Some(it.to_string())),
                        Err(it) => Observed::Unknown(it.to_string()),
                    });
            (snapshot.answers.upgrades).extend(answer.map(|it| (member.clone(), it)));
        }
        Question::Pod {
            member,
            body,
            update,
            uses_default_nodes,
        } => {
            let (client, namespace) = (&operator.client, &key.namespace);
            let check = check_next_pod(client, namespace, body, *update, *uses_default_nodes);
            // Boxed so that this large future does not increase the size of every reconcile's
            // future.
            let answer = Box::pin(check).await;
            snapshot.answers.pods.insert(member.clone(), answer);
        }
        Question::Admission {
            member,
            revision,
            body,
        } => {
            let answer = Box::pin(is_admitted(&operator.client, &key.namespace, body)).await;
            (snapshot.answers.admissions).insert((member.clone(), *revision), answer);
        }
        Question::Claim { name } => {
            let claims: Api<PersistentVolumeClaim> =
                Api::namespaced(operator.client.clone(), &key.namespace);
            let answer = match claims.get_metadata_opt(name).await {
                Ok(Some(_)) => Observed::Known(()),
                Ok(None) => Observed::Absent,
                Err(error) => Observed::Unknown(describe(&error)),
            };
            snapshot.answers.claims.insert(name.clone(), answer);
        }
        Question::Home { volume } => {
            let answer = match has_usable_node(&operator.client, volume).await {
                Ok(true) => {
                    operator.memory(key, |memory| memory.stranded.remove(volume));
                    Observed::Known(())
                }
                Ok(false) if has_node_timeout_expired(operator, key, volume, node_timeout) => {
                    Observed::Absent
                }
                Ok(false) => Observed::Known(()),
                Err(error) => Observed::Unknown(describe(&error)),
            };
            snapshot.answers.volume_nodes.insert(volume.clone(), answer);
        }
        Question::Reach { volume, selector } => {
            let answer = match is_mountable(&operator.client, volume, selector).await {
                Ok(true) => Observed::Known(()),
                Ok(false) => Observed::Absent,
                Err(error) => Observed::Unknown(describe(&error)),
            };
            snapshot.answers.reaches.insert(volume.clone(), answer);
        }
        Question::Zone { node } => {
            let label = snapshot.database.spec.placement.zone_label();
            let answer = zone_of(&operator.client, node, label).await;
            snapshot.answers.zones.insert(node.clone(), answer);
        }
    }
}

/// Whether a member's replacement pod would be admitted, and could start.
async fn check_next_pod(
    client: &Client,
    namespace: &str,
    body: &str,
    update: PodUpdate,
    uses_default_nodes: bool,
) -> Observed<()> {
    let admitted = dry_run(client, namespace, body).await;
    let (Observed::Known(()), Ok(mut pod)) = (&admitted, serde_json::from_str(body)) else {
        return admitted;
    };
    let blocker = async {
        // Unlike the selector of the spec, the default selector yields to existing volumes.
        if uses_default_nodes {
            for claim in next_pod::claims(&pod) {
                keep_pod_with_claim(client, &mut pod, &claim).await?;
            }
        }
        next_pod::blocker(client, namespace, &pod, update).await
    };
    match blocker.await {
        Ok(blocker) => blocker.map_or(admitted, Observed::Unknown),
        Err(error) => Observed::Unknown(describe(&error)),
    }
}

/// Submits a pod as a dry run, and returns the response if it is rejected. A name conflict means
/// success, because the API server checks the name last.
async fn dry_run_rejection(
    pods: &Api<DynamicObject>,
    pod: &DynamicObject,
) -> kube::Result<Option<Box<Status>>> {
    let parameters = PostParams {
        dry_run: true,
        field_manager: Some(FIELD_MANAGER.to_owned()),
    };
    match pods.create(&parameters, pod).await {
        Ok(_) => Ok(None),
        // Admission webhooks with side effects cannot be checked by a dry run.
        Err(kube::Error::Api(it))
            if it.code == 409 || it.message.contains("does not support dry run") =>
        {
            Ok(None)
        }
        Err(kube::Error::Api(status)) => Ok(Some(status)),
        Err(error) => Err(error),
    }
}

/// Whether an error of a dry run is unrelated to the pod. An unreachable webhook rejects every pod.
fn is_inconclusive(status: &Status) -> bool {
    status.code >= 500 || !WriteOutcome::of_response(status.code, String::new()).is_rejected()
}

/// Checks by dry run whether Kubernetes would admit the pod of a member that has none.
async fn is_admitted(client: &Client, namespace: &str, body: &str) -> Observed<bool> {
    let pods = Api::namespaced_with(client.clone(), namespace, &Kind::Pod.resource());
    let pod = match serde_json::from_str(body) {
        Ok(pod) => pod,
        Err(error) => return Observed::Unknown(describe(&error)),
    };
    match dry_run_rejection(&pods, &pod).await {
        Ok(None) => Observed::Known(true),
        Ok(Some(status)) if is_inconclusive(&status) => Observed::Unknown(status.message),
        Ok(Some(_)) => Observed::Known(false),
        Err(error) => Observed::Unknown(describe(&error)),
    }
}

/// Checks by dry run whether Kubernetes would admit a replacement pod.
async fn dry_run(client: &Client, namespace: &str, body: &str) -> Observed<()> {
    let pods = Api::namespaced_with(client.clone(), namespace, &Kind::Pod.resource());
    let pod: DynamicObject = match serde_json::from_str(body) {
        Ok(pod) => pod,
        Err(error) => return Observed::Unknown(describe(&error)),
    };
    let status = match dry_run_rejection(&pods, &pod).await {
        Ok(None) => return Observed::Known(()),
        Ok(Some(status)) => status,
        Err(error) => return Observed::Unknown(describe(&error)),
    };
    let why = &status.message;
    if why.contains("exceeded quota")
        && let Ok(Some(present)) = pods.get_opt(&pod.name_any()).await
        && resource_quota::has_room_in_place_of(&present.data["spec"], why)
    {
        return check_quotas(client, namespace, &present.data["spec"], &pod.data["spec"]).await;
    }
    if is_inconclusive(&status) {
        return Observed::Unknown(format!(
            "cannot check whether Kubernetes admits the member's replacement pod: {why}"
        ));
    }
    Observed::Unknown(format!(
        "Kubernetes refuses the member's replacement pod: {why}"
    ))
}

/// Checks that every `ResourceQuota` has room for the pod spec `next` in place of `present`.
async fn check_quotas(
    client: &Client,
    namespace: &str,
    present: &Value,
    next: &Value,
) -> Observed<()> {
    let api: Api<ResourceQuota> = Api::namespaced(client.clone(), namespace);
    let quotas = match api.list(&ListParams::default()).await {
        Ok(quotas) => quotas,
        Err(error) => return Observed::Unknown(describe(&error)),
    };
    let shortage = (quotas.iter()).find_map(|it| resource_quota::shortage(it, present, next));
    shortage.map_or(Observed::Known(()), |why| {
        Observed::Unknown(format!("the member's replacement pod does not fit: {why}"))
    })
}

/// Reads a node's zone from `label`.
async fn zone_of(client: &Client, node: &str, label: &str) -> Observed<String> {
    let nodes: Api<Node> = Api::all(client.clone());
    match nodes.get_metadata_opt(node).await {
        Ok(found) => found.map_or(Observed::Absent, |node| {
            let zone = node.labels().get(label);
            Observed::Known(zone.cloned().unwrap_or_default())
        }),
        Err(error) => Observed::Unknown(describe(&error)),
    }
}

/// Whether any node that is not out of service can mount the volume.
async fn has_usable_node(client: &Client, volume: &str) -> Result<bool, kube::Error> {
    let volumes: Api<PersistentVolume> = Api::all(client.clone());
    let nodes: Api<Node> = Api::all(client.clone());
    let Some(selectors) = volume_locality::selectors(&volumes.get(volume).await?) else {
        return Ok(true);
    };
    for selector in selectors {
        let found = nodes.list(&ListParams::default().labels(&selector)).await?;
        if found
            .iter()
            .any(|node| !volume_locality::is_out_of_service(node))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a node that matches `labels` can mount the volume.
async fn is_mountable(client: &Client, volume: &str, labels: &str) -> Result<bool, kube::Error> {
    let volumes: Api<PersistentVolume> = Api::all(client.clone());
    let nodes: Api<Node> = Api::all(client.clone());
    let Some(selectors) = volume_locality::selectors_with(&volumes.get(volume).await?, labels)
    else {
        return Ok(true);
    };
    for selector in selectors {
        let found = nodes
            .list_metadata(&ListParams::default().labels(&selector))
            .await?;
        if !found.items.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Clears the pod's node selector if no matching node can mount the volume of `claim`, because the
/// pod could otherwise never be scheduled.
pub(crate) async fn keep_pod_with_claim(
    client: &Client,
    pod: &mut Pod,
    claim: &str,
) -> kube::Result<()> {
    let namespace = pod.namespace().unwrap_or_default();
    let selector = pod
        .spec
        .as_mut()
        .and_then(|spec| spec.node_selector.as_mut());
    if let Some(selector) = selector.filter(|it| !it.is_empty())
        && let Some(volume) = next_pod::bound_volume(client, &namespace, claim).await?
        && !is_mountable(client, &volume, &volume_locality::label_selector(selector)).await?
    {
        selector.clear();
    }
    Ok(())
}

/// Runs a read-only image command on a member and parses its output. Returns `None` while the
/// response is pending.
async fn call<A: Agents, T: DeserializeOwned>(
    operator: &Operator<A>,
    key: &Key,
    snapshot: &Snapshot,
    member: &str,
    verb: Verb,
    params: Map<String, Value>,
) -> Option<Observed<T>> {
    let query = poll_request(member, verb, params);
    let answer = request(operator, key, snapshot, &query).await?;
    Some(match answer {
        Ok(output) => {
            let output = output.map(serde_json::from_value);
            output.and_then(Result::ok).map_or_else(
                || {
                    Observed::Unknown(format!(
                        "the image's command `{}` on {member} returned no valid output",
                        verb.name()
                    ))
                },
                Observed::Known,
            )
        }
        Err(error) => Observed::Unknown(error.to_string()),
    })
}

fn poll_request(member: &str, verb: Verb, params: Map<String, Value>) -> Request {
    Request {
        id: None,
        member: member.to_owned(),
        verb,
        subject: None,
        reason: CallReason::Poll,
        params,
    }
}

/// Why an image command (verb) that a member was asked to run did not succeed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error(transparent)]
    Call(CallError),
    #[error("{}", describe_blockers(.0))]
    Blocked(Vec<Blocker>),
    #[error("{} on {member}: {message}", .verb.name())]
    Failed {
        verb: Verb,
        member: String,
        exit: Option<Exit>,
        message: String,
    },
    #[error("the image's command `{}` on {member} did not succeed and returned no error message", .verb.name())]
    Unexplained { verb: Verb, member: String },
}

/// Asks a member to run an image command (verb) immediately. Returns the output or the cause of the
/// failure, or `None` while the response is pending.
pub(crate) async fn request<A: Agents>(
    operator: &Operator<A>,
    key: &Key,
    snapshot: &Snapshot,
    query: &Request,
) -> Option<Result<Option<Value>, RequestError>> {
    let Request { member, verb, .. } = query;
    let status = snapshot.agents.get(member).and_then(Observed::known);
    let stored_generation = status.and_then(|status| status.view_generation);
    let now = Timestamp::now().as_nanosecond();
    let request = OperationRequest {
        id: (query.id.clone()).unwrap_or_else(|| format!("{}/{member}/{now}", verb.name())),
        operator_epoch: snapshot.operator.epoch,
        view_generation: stored_generation.unwrap_or(0),
        act: OperationAction::Verb(*verb),
        reason: query.reason,
        subject: query.subject.clone(),
        via: None,
        params: query.params.clone(),
    };
    match operator.agents.operate(key, member, &request).await {
        Ok(report) if report.state == OperationState::Done && report.result.blockers.is_empty() => {
            Some(Ok(report.result.output))
        }
        Ok(report) if query.id.is_some() && report.state == OperationState::Running => None,
        Ok(report) => Some(Err(verb_error(member, *verb, report))),
        Err(CallError::Late) => None,
        Err(error) => {
            operator.seen_epoch.raise(error.seen_epoch());
            Some(Err(RequestError::Call(error)))
        }
    }
}

/// Returns why an image command (verb) failed or is blocked.
fn verb_error(member: &str, verb: Verb, report: OperationReport) -> RequestError {
    if !report.result.blockers.is_empty() {
        return RequestError::Blocked(report.result.blockers);
    }
    let member = member.to_owned();
    match report.result.error {
        Some(error) => RequestError::Failed {
            verb,
            member,
            exit: report.exit,
            message: error.message,
        },
        None => RequestError::Unexplained { verb, member },
    }
}

fn describe_blockers(blockers: &[Blocker]) -> String {
    let blockers: Vec<_> = blockers
        .iter()
        .map(|it| {
            format!("{}: {}. {}", it.object, it.reason, it.hint)
                .trim_end()
                .to_owned()
        })
        .collect();
    blockers.join("; ")
}

#[cfg(test)]
mod tests {
    use backlot_testkit::api_server::ApiServer;

    use super::*;

    #[tokio::test]
    async fn a_dry_run_succeeds_while_the_replaced_pod_exists() {
        let server = ApiServer::new();
        server.create_namespace("shop");
        let pod = |spec: Value, name: &str| json!({"metadata": {"name": name, "namespace": "shop"}, "spec": spec});
        let good = pod(
            json!({"containers": [{"name": "engine", "image": "acme"}]}),
            "db-0",
        );
        let client = server.client();
        let query = |pod: &Value| {
            let (client, body) = (client.clone(), pod.to_string());
            async move { check_next_pod(&client, "shop", &body, PodUpdate::Replace, true).await }
        };
        assert_eq!(query(&good).await, Observed::Known(()));
        for (pod, expected) in [(&good, true), (&pod(json!({}), "no name"), false)] {
            let answer = is_admitted(&client, "shop", &pod.to_string()).await;
            assert_eq!(answer, Observed::Known(expected));
        }
        server.insert_unchecked::<Pod>(good.clone());
        assert_eq!(query(&good).await, Observed::Known(()));
        let Observed::Unknown(why) = query(&pod(json!({}), "no name")).await else {
            panic!("a pod with an invalid name was admitted");
        };
        assert!(
            why.starts_with("Kubernetes refuses the member's replacement pod: "),
            "{why}"
        );
    }

    #[tokio::test]
    async fn a_node_selector_does_not_separate_a_mover_from_the_stores_volume() {
        let server = ApiServer::new();
        server.create_namespace("system");
        let metadata = json!({"name": "store", "namespace": "system"});
        let zone = json!({"key": "zone", "operator": "In", "values": ["a"]});
        let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [zone]}]}});
        server.insert_unchecked::<PersistentVolume>(
            json!({"metadata": {"name": "disk"}, "spec": {"nodeAffinity": affinity}}),
        );
        server.insert_unchecked::<PersistentVolumeClaim>(
            json!({"metadata": metadata, "spec": {"volumeName": "disk"}}),
        );
        server.insert_unchecked::<Node>(
            json!({"metadata": {"name": "a", "labels": {"zone": "a", "pool": "old"}}}),
        );
        for (pool, is_kept) in [("old", true), ("new", false)] {
            let pod = json!({"metadata": metadata, "spec": {"nodeSelector": {"pool": pool}}});
            let mut pod = serde_json::from_value(pod).unwrap();
            keep_pod_with_claim(&server.client(), &mut pod, "store")
                .await
                .unwrap();
            assert_eq!(json!(pod)["spec"]["nodeSelector"]["pool"] == pool, is_kept);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_local_volume_needs_a_matching_node_in_service() {
        let server = ApiServer::new();
        let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["a", "b"]});
        let terms = json!([{"matchExpressions": [host]}]);
        server.insert_unchecked::<PersistentVolume>(json!({"metadata": {"name": "disk"}, "spec": {
            "capacity": {"storage": "1Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": "/disk"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": terms}},
        }}));
        let client = server.client();
        let node = |name: &str, taints: Value| {
            let labels = json!({"kubernetes.io/hostname": name});
            let object =
                json!({"metadata": {"name": name, "labels": labels}, "spec": {"taints": taints}});
            server.insert_unchecked::<Node>(object);
        };
        node("c", json!([]));
        assert!(!has_usable_node(&client, "disk").await.unwrap());
        let gone = json!([{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]);
        node("a", gone);
        assert!(!has_usable_node(&client, "disk").await.unwrap());
        node("b", json!([]));
        assert!(has_usable_node(&client, "disk").await.unwrap());
        assert!(has_usable_node(&client, "no such disk").await.is_err());
    }
}

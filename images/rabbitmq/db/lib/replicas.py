"""Places the replicas of quorum queues and streams."""

import time
from collections import Counter

import broker
import sdk
from broker import describe

STARTED = time.monotonic()
# After this many seconds, the verb reports progress and is called again.
TIME_SLICE = 45


def check_time(queue):
    if time.monotonic() - STARTED > TIME_SLICE:
        sdk.pending(f"replicating {describe(queue)}")


def wanted_replicas(queue, nodes):
    """Returns the replica count that the queue was declared with, or RabbitMQ's default."""
    if queue["type"] == "stream":
        policy = queue.get("effective_policy_definition") or {}
        default = policy.get("initial-cluster-size", len(nodes))
        count = queue["arguments"].get("x-initial-cluster-size", default)
    else:
        default = sdk.settings(typed=False).get("quorum_queue.initial_cluster_size", 3)
        count = queue["arguments"].get("x-quorum-initial-group-size", default)
    return min(int(count), len(nodes)) if int(count) > 0 else len(nodes)


def change_replica(action, queue, node, is_removed=False):
    try:
        if queue["type"] == "stream":
            broker.stream_command(f"{action}_replica", queue, node)
        elif is_removed:  # The HTTP API accepts only nodes of the cluster.
            arguments = "--vhost", queue["vhost"], "--", queue["name"], node
            broker.cli("rabbitmq-queues", f"{action}_member", *arguments)
        else:
            path = "queues", "quorum", queue["vhost"], queue["name"], "replicas", action
            broker.api("POST" if action == "add" else "DELETE", *path, body={"node": node})
    except broker.Refused as error:
        sdk.later(f"cannot {action} the replica of {describe(queue)} on {node} yet. {error}")


def working_voters(queue):
    """Returns the nodes whose replica of a quorum queue can acknowledge messages."""
    rows = [row for row in broker.quorum_status(queue) if row["Membership"] == "voter"]
    return [row["Node Name"] for row in rows if row["Raft State"] in ("leader", "follower")]


def wait_for_voters(queue, nodes):
    """Waits until the replicas on `nodes` have caught up. Until then, they do not vote."""
    while True:
        rows = broker.quorum_status(queue)
        if all(row["Membership"] == "voter" for row in rows if row["Node Name"] in nodes):
            return
        check_time(queue)
        time.sleep(0.5)


def wait_for_stream(stream, nodes):
    """Waits until the replicas on `nodes` have everything that the writer had at the call."""
    offsets, target = broker.stream_offsets(stream)
    while any(offsets.get(node, -2) < target for node in stream["members"] if node in nodes):
        check_time(stream)
        offsets, _ = broker.stream_offsets(stream)


def replicated(queues):
    queues = [queue for queue in queues if queue["type"] in ("quorum", "stream")]
    for queue in queues:
        if "members" not in queue:
            sdk.later(f"{describe(queue)} has no leader")
    return queues


def is_lost(queue, cluster):
    """Whether so many of the queue's replicas were on removed nodes that it cannot recover."""
    remaining = len([node for node in queue["members"] if node in cluster])
    if queue["type"] == "stream":
        return remaining == 0  # The stream coordinator can remove replicas without their majority.
    return 2 * remaining <= len(queue["members"])


def delete_on_removed_nodes(queues, cluster):
    """Deletes the replicas on nodes that are not in `cluster`. Returns whether there were any.

    `forget_cluster_node` removes the node first, so an interruption leaves its replicas behind."""
    stale = [(queue, node) for queue in queues for node in queue["members"] if node not in cluster]
    for queue, node in stale:
        check_time(queue)
        change_replica("delete", queue, node, is_removed=True)
        queue["members"].remove(node)
    return bool(stale)


def repair(nodes):
    """Gives each queue its replicas on `nodes`. Returns whether it changed any."""
    cluster, queues = broker.cluster_nodes(), replicated(broker.list_queues())
    if lost := [describe(queue) for queue in queues if is_lost(queue, cluster)]:
        sdk.warn(
            "These queues are unavailable, because too many of their replicas were on removed "
            f"members: {broker.summarize(lost)}. Delete and recreate them."
        )
    queues = [queue for queue in queues if not is_lost(queue, cluster)]
    is_changed = delete_on_removed_nodes(queues, cluster)
    return add_missing(queues, nodes) or is_changed


def add_missing(queues, nodes):
    """Adds replicas on the least loaded of `nodes`. Returns whether it added any."""
    queues, is_changed = replicated(queues), False
    load = Counter(node for queue in queues for node in queue["members"])
    for vhost in {queue["vhost"] for queue in queues}:
        broker.allow_internal_user(vhost)
    for queue in queues:
        free = sorted(set(nodes) - set(queue["members"]), key=lambda node: (load[node], node))
        missing = wanted_replicas(queue, nodes) - (len(nodes) - len(free))
        for node in free[: max(missing, 0)]:
            check_time(queue)
            if queue["type"] == "quorum":
                wait_for_voters(queue, nodes)
            change_replica("add", queue, node)
            queue["members"].append(node)
            load[node] += 1
            is_changed = True
    for queue in queues:
        if queue["type"] == "quorum":
            wait_for_voters(queue, nodes)
    return is_changed


def move_away(nodes):
    """Moves this member's replicas to `nodes`."""
    own, cluster = broker.node_name(), broker.cluster_nodes()
    queues = [queue for queue in replicated(broker.list_queues()) if own in queue["members"]]
    reason = "it has lost its quorum, and this member may have the last copy of its messages"
    if lost := [queue for queue in queues if is_lost(queue, cluster)]:
        sdk.refuse(*[(describe(queue), reason, "delete the queue") for queue in lost[:10]])
    delete_on_removed_nodes(queues, cluster)
    add_missing(queues, nodes)
    for queue in queues:
        check_time(queue)
        if not set(queue["members"]) & set(nodes):
            sdk.later(f"no remaining member has a replica of {describe(queue)}")
        # Raft accepts the removal even if the other replicas cannot commit it.
        if not broker.has_quorum({it: cluster[it] for it in queue["members"] if it != own}):
            sdk.later(f"too few other replicas of {describe(queue)} are running")
        if queue["type"] == "stream":
            wait_for_stream(queue, nodes)
        change_replica("delete", queue, own)

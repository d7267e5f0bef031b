"""Places replicas on brokers, and keeps each topic's replication factor.

The default factor is three, or the number of brokers if that is smaller. Kafka does not record
whether a topic was created with the default, so a topic that has the default factor follows it.
While a topic may lack its factor (during moves, with too few brokers, or after a restore), it is
recorded in the cluster's metadata, in the same way as the state of accounts.
"""

from collections import Counter

from accounts import acls, change, note
from kafka import INTERNAL, LINK_TOPIC_PREFIX, list_topics
from sdk import env, later, pending, refuse, warn

DEFAULT = 3
PREFIX = "backlot replicas "
CLUSTER = "default"  # key of the default factor at the last reassignment; other keys are topic ids


def records(client):
    """The ACLs that hold recorded factors, by key."""
    own = (it for it in acls(client) if it == note("backlot", it.name))
    return {it.name.split()[-2]: it for it in own if it.name.startswith(PREFIX)}


def record(client, factors):
    """Records replication factors by key."""
    entries = [note("backlot", f"{PREFIX}{key} {factor}") for key, factor in factors.items()]
    change(client, "CreateAcls", entries)


def intended_factor(factor, broker_count):
    """The factor that a topic should have when there are enough brokers."""
    return DEFAULT if factor == min(DEFAULT, broker_count) else factor


def wanted_factors(client, brokers, assignment):
    """The factors by topic name. They are recorded first: a move adds replicas for a while."""
    states, stored = Counter(brokers.values()), records(client)
    recorded = {key: int(it.name.split()[-1]) for key, it in stored.items()}
    staying = states["joined"]
    default = min(DEFAULT, staying)
    previous = recorded.get(CLUSTER, min(DEFAULT, staying + states["leaving"]))
    factors, new = {}, {}
    for name, topic in client.topics().items():
        current = len(assignment.get((name, 0), []))
        if name in INTERNAL or name.startswith(LINK_TOPIC_PREFIX):
            factors[name] = DEFAULT
        elif topic["id"] in recorded:
            factors[name] = recorded[topic["id"]]
        elif current:
            factors[name] = new[topic["id"]] = intended_factor(current, previous)
        is_chosen = factors.get(name, DEFAULT) != DEFAULT
        if env["DB_VERB"] == "leave" and is_chosen and min(current, factors[name]) > staying:
            reason = f"its replication factor is {current}, but only {staying} brokers would remain"
            refuse(
                (
                    f"topic {name}",
                    reason,
                    "Keep more members, or delete the topic to discard its data",
                )
            )
    record(client, new)
    if recorded.get(CLUSTER) != default:
        change(client, "DeleteAcls", [stored[CLUSTER]] if CLUSTER in stored else [])
        record(client, {CLUSTER: default})
    return factors


def reassign(client, brokers):
    """Spreads replicas evenly over the brokers that stay and over their zones. A replica moves only
    if that improves the balance, so this terminates. `brokers` maps node ids to member states."""
    stay = {number for number, state in brokers.items() if state == "joined"}
    racks = {number: one["rack"] for number, one in client.brokers().items()}
    if not stay <= racks.keys():
        later(
            "cannot reassign partitions until these brokers are available: "
            f"{sorted(stay - racks.keys())}",
            10,
        )
    listed = client.call("ListPartitionReassignments", timeout=10000, topics=None)["topics"]
    moving = {(topic["name"], it["index"]): it for topic in listed for it in topic["partitions"]}
    now = {key: it["replicas"] for key, it in client.partitions().items()}
    for key, it in moving.items():
        now[key] = [node for node in it["replicas"] if node not in it["removing"]]
    factors = wanted_factors(client, brokers, now)
    load = Counter(node for nodes in now.values() for node in nodes)
    leaders = Counter(nodes[0] for nodes in now.values())
    steps = {}
    for key, old in now.items():
        load.subtract(old)
        leaders.subtract(old[:1])
        new = []
        while len(new) < min(factors.get(key[0], len(old)), len(stay)):
            used = [racks[node] for node in new]
            rank = {node: (used.count(racks[node]), load[node], node not in old) for node in stay}
            new.append(min(stay - set(new), key=rank.get))
        new.sort(key=lambda node: (leaders[node], node != old[0]))
        load.update(new)
        leaders.update(new[:1])
        if set(new) != set(old) or new[0] != old[0]:
            steps[key] = {"index": key[1], "replicas": new}
    # A broker's metadata can still list the extra replicas of a move that has just ended.
    before = {key: len(now[key][: factors.get(key[0])]) for key in steps}
    if resized := {key[0] for key, it in steps.items() if len(it["replicas"]) != before[key]}:
        warn(f"Adjusting the replication factor of {list_topics(resized)} to the broker count.")
    free = max(0, 20 - len(moving.keys() - steps.keys()))  # limits concurrent reassignments
    topics = [{"name": key[0], "partitions": [step]} for key, step in steps.items()][:free]
    if topics:
        client.call("AlterPartitionReassignments", timeout=20000, topics=topics)
    if left := len(steps.keys() | moving.keys()):
        pending(f"{left} partitions remain to be reassigned")
    if len(stay) >= max([DEFAULT, *factors.values()]):
        change(client, "DeleteAcls", [it for key, it in records(client).items() if key != CLUSTER])

"""Places replicas on brokers, and keeps each topic's replication factor.

Unless default.replication.factor is set, the default factor is three, or the number of brokers if
that is smaller. Kafka does not record whether a topic was created with the default, so a topic that
has the default factor follows it, unless a DatabaseObject declares its factor. While a topic may
lack its factor (during moves, with too few brokers, or after a restore), the state topic has it.
"""

from collections import Counter

import throttle
from balance import Balance
from kafka import by_topic, is_internal, list_topics
from sdk import env, fail, later, pending, refuse, settings, warn
from state import MIN_IN_SYNC, TOPIC, State
from usage import Usage

DEFAULT = 3
MAX_COPIES = 10  # to one broker at a time
MAX_STEPS = 500  # in one call
FACTOR_SETTINGS = {
    "__consumer_offsets": "offsets.topic.replication.factor",
    "__transaction_state": "transaction.state.log.replication.factor",
    "__share_group_state": "share.coordinator.state.topic.replication.factor",
}
FACTOR_KEYS = "default.replication.factor", *FACTOR_SETTINGS.values()


def configured_factor(key):
    value = settings(typed=False).get(key)
    return int(value) if value else None


def assignments(client):
    """Returns each partition's replicas after running moves, and the partitions that are moving."""
    moving = client.reassignments()
    return {key: it["replicas"] for key, it in client.partitions().items()} | moving, moving.keys()


def move(client, targets):
    entries = ((name, {"Partition": at, "Replicas": it}) for (name, at), it in targets.items())
    if targets:
        client.call("AlterPartitionAssignments", Topics=by_topic(entries), TimeoutMillis=4000)


def move_throttled(client, usage, targets):
    """Also removes the throttles of finished moves."""
    limit = int(settings(typed=False)["rebalance.bytesPerSecond"])
    throttle.update(client, usage, limit, client.reassignments() | targets)
    move(client, targets)


def intended_factors(client, assignment=None, broker_count=None):
    """Returns the factors that topics should have when there are enough brokers, by name."""
    recorded, factors = State(client).read(), {}
    assignment = assignment or assignments(client)[0]
    default = recorded.get("default", min(DEFAULT, broker_count or len(client.brokers(True))))
    if configured_factor("default.replication.factor"):
        default = None
    for name, topic in client.topics().items():
        current = len(assignment.get((name, 0), []))
        known = recorded.get(f"factor {topic['id']}")
        # The image is not notified when a DatabaseObject is deleted and its topic is retained. A
        # declaration therefore only keeps the current factor, and never restores an earlier one.
        if not known and recorded.get(f"declared {topic['id']}") == current:
            known = current
        if is_internal(name):
            factors[name] = name in FACTOR_SETTINGS and configured_factor(FACTOR_SETTINGS[name])
            factors[name] = factors[name] or DEFAULT
        elif known or current:
            factors[name] = known or (DEFAULT if current == default else current)
    return factors


def check_leave(client, state, factors, assignment, staying):
    """Refuses to go below a factor that a user has chosen."""
    declared = state.section("declared")
    for key in FACTOR_KEYS:
        if (configured_factor(key) or 0) > staying:
            reason = f"it is {configured_factor(key)}, but only {staying} brokers would remain"
            refuse((f"setting {key}", reason, "Keep more members, or lower the setting"))
    for name, topic in client.topics().items():
        current = len(assignment.get((name, 0), []))
        is_chosen = factors.get(name, DEFAULT) != DEFAULT or declared.get(topic["id"]) == DEFAULT
        if is_chosen and min(current, factors.get(name, 0)) > staying:
            reason = f"its replication factor is {current}, but only {staying} brokers would remain"
            hint = "Keep more members, or lower the topic's replication factor"
            refuse((f"topic {name}", reason, hint))


def wanted_factors(client, state, brokers, assignment):
    """The factors by topic name. They are recorded first: a move adds replicas for a while."""
    states = Counter(brokers.values())
    factors = intended_factors(client, assignment, states["joined"] + states["leaving"])
    if env["DB_VERB"] == "leave":
        check_leave(client, state, factors, assignment, states["joined"])
    stored, topics = state.read(), client.topics()
    new = {
        f"factor {topic['id']}": factors[name]
        for name, topic in topics.items()
        if name in factors and not is_internal(name)
    }
    new["default"] = min(DEFAULT, states["joined"])
    state.write({key: it for key, it in new.items() if stored.get(key) != it})
    return factors


def set_factor(client, name, factor):
    """Starts adding or removing replicas of one topic. Available replicas stay where they are."""
    (now, _), usage = assignments(client), Usage(client)
    racks = {number: one["rack"] for number, one in client.brokers().items()}
    balance = Balance(now, racks, usage)
    keys = [key for key in balance.weights if key[0] == name and len(now[key]) != factor]
    if not all(balance.resize(key, factor) for key in keys):
        why = f"the brokers have no room for {factor} replicas of topic {name}"
        fail(30, "NoRoom", f"{why}. Increase spec.storage.size, or add members")
    move_throttled(client, usage, {key: balance.targets[key] for key in keys})


def repair_state_topic(client, assignment, stay):
    """Other topics are moved only after a write to the state topic, so it is repaired first."""
    key = TOPIC, 0
    partition = client.partitions().get(key)
    if not partition or len(partition["isr"]) >= min(MIN_IN_SYNC, len(partition["replicas"])):
        return
    current = assignment.get(key, [])
    ranked = sorted(stay, key=lambda node: (node not in partition["isr"], node not in current))
    if ranked and set(ranked[:DEFAULT]) != set(current):
        move(client, {key: ranked[:DEFAULT]})
    pending(f"waiting for the replicas of topic {TOPIC} to catch up")


def clear_factors(client, state, factors, broker_count):
    """Removes the recorded factors that the assignment implies, so that they cannot revert a later
    change by an administrator."""
    declared, needed = state.section("declared"), set()
    for name, topic in client.topics().items():
        factor = factors.get(name, 0)
        resembles_default = factor == broker_count < DEFAULT and declared.get(topic["id"]) != factor
        if factor > broker_count or resembles_default:
            needed.add(topic["id"])
    state.write({f"factor {it}": None for it in state.section("factor").keys() - needed})


def describe_unplaced(key, usage):
    partition = f"partition {key[1]} ({usage.sizes.get(key, 0) >> 20} MiB)"
    return f"topic {key[0]}", f"no remaining broker in a suitable zone has room for {partition}"


def next_steps(steps, now, moving):
    """Limits the concurrent copies. `moving` has the brokers that are copying each partition. A
    step that replaces such a move is always included."""

    def copies(key):
        return set(steps[key]) - set(now[key])

    chosen = {key: it for key, it in steps.items() if key in moving}
    busy = Counter(node for key in moving for node in moving[key])
    for key in steps:
        has_slot = all(busy[node] < MAX_COPIES for node in copies(key))
        if key not in chosen and has_slot and len(chosen) < MAX_STEPS:
            chosen[key] = steps[key]
            busy.update(copies(key))
    return chosen


def reassign(client, brokers):
    """Spreads replicas by size over the brokers that stay and over their zones. A replica moves
    only if that improves the balance, so this terminates. `brokers` has the member states by ID."""
    stay = {number for number, state in brokers.items() if state == "joined"}
    racks = {number: one["rack"] for number, one in client.brokers().items()}
    if not stay <= racks.keys():
        later(
            "cannot reassign partitions until these brokers are available: "
            f"{sorted(stay - racks.keys())}",
            10,
        )
    (now, moving), state = assignments(client), State(client)
    repair_state_topic(client, now, stay)
    factors = wanted_factors(client, state, brokers, now)
    usage = Usage(client)
    balance = Balance(now, {node: racks[node] for node in stay}, usage)
    wanted = {key: factors.get(key[0], len(now[key])) for key in balance.weights}
    unplaced = [key for key, factor in wanted.items() if not balance.resize(key, factor)]
    if unplaced and env["DB_VERB"] == "leave":
        topic, reason = describe_unplaced(unplaced[0], usage)
        refuse((topic, reason, "Increase spec.storage.size, or keep more members"))
    balance.spread({*moving, *unplaced})
    balance.spread_leaders({*moving, *unplaced})
    steps = {key: balance.targets[key] for key in wanted if balance.targets[key] != now[key]}
    # A broker's metadata can still list the extra replicas of a move that has just ended.
    before = {key: len(now[key][: factors.get(key[0])]) for key in steps}
    if resized := {key[0] for key, it in steps.items() if len(it) != before[key]}:
        warn(f"Adjusting the replication factor of {list_topics(resized)} to the broker count.")
    copying = {key: [it for it in now[key] if usage.missing(key, it)] for key in moving}
    move_throttled(client, usage, next_steps(steps, now, copying))
    if left := steps.keys() | moving:
        remaining = sum(usage.missing(key, node) for key in left for node in balance.targets[key])
        pending(f"{len(left)} partitions remain to be reassigned", remaining_bytes=remaining)
    if unplaced:
        topic, reason = describe_unplaced(unplaced[0], usage)
        fail(30, "NoRoom", f"{topic} lacks a replica: {reason}. Increase spec.storage.size")
    clear_factors(client, state, factors, len(stay))

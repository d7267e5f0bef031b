"""Manages declared topics."""

from decimal import Decimal
from time import monotonic, sleep

from kafka import TOPIC_SOURCE, UNKNOWN_TOPIC, Refused, is_internal
from replicas import assignments, set_factor
from sdk import env, fail, later
from state import State

SHAPE = "partitions", "replicationFactor"  # not topic configs
# Kafka's error codes for an invalid name, partition count, replication factor, config or request.
INVALID = 17, 37, 38, 40, 42


def is_same(value, declared):
    """Kafka reports numbers in its own notation, such as 1.0 for 1."""
    try:
        return Decimal(value) == Decimal(declared)
    except (ArithmeticError, TypeError):
        return value == declared


def read(client, name, wanted):
    if not (topic := client.topics([name]).get(name)):
        return {"exists": False}
    try:
        configs = client.configs("TOPIC", [name])[name]
    except Refused as error:
        if error.code != UNKNOWN_TOPIC:
            raise
        return {"exists": False}
    # Ignore inherited values, which change with the Database's settings.
    values = {key: it["Value"] for key, it in configs.items() if it["Source"] == TOPIC_SOURCE}
    values["partitions"] = str(len(topic["partitions"]))
    if "replicationFactor" in wanted:
        counts = {len(it) for key, it in assignments(client)[0].items() if key[0] == name}
        values["replicationFactor"] = ",".join(map(str, sorted(counts)))
    named = {key: it for key, it in values.items() if key in wanted}
    named |= {key: wanted[key] for key, it in named.items() if is_same(it, wanted[key])}
    return {"exists": True, "id": topic["id"], "values": named}


def apply(client, name, wanted, found):
    count, factor = (int(wanted.get(key, -1)) for key in SHAPE)
    configs = {key: it for key, it in wanted.items() if key not in SHAPE}
    if not found["exists"]:
        client.create_topic(name, count, factor, configs)
        return
    # Validate first, so that a rejected declaration changes nothing.
    client.alter_configs("TOPIC", name, configs, validate_only=True)
    if factor > (available := len(client.brokers())):
        why = f"topic {name} cannot have {factor} replicas with {available} available brokers"
        fail(20, "TooFewBrokers", f"{why}. Add members or lower replicationFactor")
    if count > 0 and str(count) != found["values"]["partitions"]:
        topics = [{"Topic": name, "Count": count}]
        client.call("CreatePartitions", Topics=topics, TimeoutMillis=4000)
    client.alter_configs("TOPIC", name, configs)
    if factor > 0:
        record_factor(client, found, factor)
        set_factor(client, name, factor)


def record_factor(client, found, factor):
    """Keeps scaling from changing a declared factor that happens to equal the default."""
    state, declared, interim = State(client), f"declared {found['id']}", f"factor {found['id']}"
    stored = state.read()
    keys = [declared, interim] if interim in stored else [declared]
    state.write({key: factor for key in keys if stored.get(key) != factor})


def reconcile(client):
    """Returns whether anything changed, and the topic's state."""
    act, name, known = env["DB_PARAM_ACT"], env["DB_PARAM_NAME"], env.get("DB_PARAM_ID")
    wanted = dict(it.split("=", 1) for it in env.get("DB_PARAM_CONFIG", "").split())
    factor = wanted.get("replicationFactor")
    if is_internal(name.replace(".", "_")):  # names that differ only in . versus _ collide
        why = f"the name {name} is reserved for an internal topic. Choose another name"
        fail(20, "Reserved", why)

    def is_done(found):
        if act == "create":
            return found["exists"]
        if act == "apply":
            return found["exists"] and wanted.items() <= found["values"].items()
        return act == "read" or not found["exists"] or found["id"] != known

    if changed := not is_done(found := read(client, name, wanted)):
        if client.is_fenced():
            later(
                "this Database is read-only because of a DatabaseLink. Declare "
                "the topic on the primary Database"
            )
        try:
            client.delete_topic(known) if act == "drop" else apply(client, name, wanted, found)
        except Refused as error:
            if error.code not in INVALID:
                raise
            fail(20, "InvalidTopic", f"Kafka rejected topic {name}: {error}")
        # Wait for the change to reach this broker.
        deadline = monotonic() + 2
        while not is_done(found := read(client, name, wanted)) and monotonic() < deadline:
            sleep(0.1)
    if act in ("create", "apply") and factor and is_done(found):
        if found["values"]["replicationFactor"] == factor:
            record_factor(client, found, int(factor))
    return changed, found

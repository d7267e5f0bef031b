"""Manages declared topics."""

from time import monotonic, sleep

from kafka import INTERNAL, LINK_TOPIC_PREFIX, Refused
from sdk import env, fail, later

TOPIC, SET, OWN, UNKNOWN, WAIT = 2, 0, 1, 3, 4000


def read(client, name, keys):
    if not (topic := client.topics().get(name)):
        return {"exists": False}
    resources = [{"kind": TOPIC, "name": name, "keys": None}]
    try:
        reply = client.call("DescribeConfigs", resources=resources, synonyms=False, docs=False)
    except Refused as error:
        if error.code != UNKNOWN:
            raise
        return {"exists": False}
    # Ignore inherited values, which change with the Database's settings.
    own = [it for it in reply["results"][0]["configs"] if it["source"] == OWN]
    values = {it["name"]: it["value"] for it in own} | {"partitions": str(len(topic["partitions"]))}
    named = {key: it for key, it in values.items() if key in keys}
    return {"exists": True, "id": topic["id"], "values": named}


def apply(client, name, wanted, found):
    count = int(wanted.get("partitions", -1))
    configs = [{"name": key, "value": it} for key, it in wanted.items() if key != "partitions"]
    if not found["exists"]:
        topic = dict(name=name, partitions=count, copies=-1, assignments=[], configs=configs)
        client.call("CreateTopics", topics=[topic], timeout=WAIT, check=False)
        return
    # Change the partition count first, because Kafka may reject it.
    if count > 0 and str(count) != found["values"]["partitions"]:
        topic = {"name": name, "count": count, "assignments": None}
        client.call("CreatePartitions", topics=[topic], timeout=WAIT, check=False)
    resource = {"kind": TOPIC, "name": name, "configs": [it | {"operation": SET} for it in configs]}
    client.call("IncrementalAlterConfigs", resources=[resource], check=False)


def reconcile(client):
    """Returns whether anything changed, and the topic's state."""
    act, name, known = env["DB_PARAM_ACT"], env["DB_PARAM_NAME"], env.get("DB_PARAM_ID")
    wanted = dict(it.split("=", 1) for it in env.get("DB_PARAM_CONFIG", "").split())
    normalized = name.replace(".", "_")  # in Kafka, names that differ only in . versus _ collide
    if normalized in INTERNAL or normalized.startswith(LINK_TOPIC_PREFIX):
        fail(
            20,
            "Reserved",
            f"the name {name} is reserved for an internal topic. Choose another name",
        )

    def is_done(found):
        if act == "create":
            return found["exists"]
        if act == "apply":
            return found["exists"] and wanted.items() <= found["values"].items()
        return act == "read" or not found["exists"] or found["id"] != known

    if is_done(found := read(client, name, wanted)):
        return False, found
    if client.is_fenced():
        later(
            "this Database is read-only because of a DatabaseLink. Declare "
            "the topic on the primary Database"
        )
    if act != "drop":
        apply(client, name, wanted, found)
    else:
        client.call("DeleteTopics", topics=[{"name": None, "id": known}], timeout=WAIT)
    # Wait for the change to reach this broker.
    deadline = monotonic() + 2
    while not is_done(found := read(client, name, wanted)) and monotonic() < deadline:
        sleep(0.1)
    return True, found

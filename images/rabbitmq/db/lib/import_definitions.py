"""Reads the definitions of the source's virtual host, and applies them to the virtual host /.

Only the fields in FIELDS are copied, so the source can define nothing that `app` could not.
"""

import json

import broker
import sdk
from import_source import Problem
from messages import BUILT_IN_EXCHANGES
from restore import BATCH

RECORD = "import"
FIELDS = {
    "policies": ("name", "pattern", "apply-to", "priority", "definition"),
    "queues": ("name", "durable", "auto_delete", "arguments"),
    "exchanges": ("name", "type", "durable", "auto_delete", "internal", "arguments"),
    "bindings": ("source", "destination", "destination_type", "routing_key", "arguments"),
}
# Prefixes of policy keys. RabbitMQ applies a policy with such a key only to classic queues.
CLASSIC_KEYS = "ha-", "queue-mode", "queue-version", "queue-master-locator"
OMITTED_KEYS = *CLASSIC_KEYS, "federation-", "max-in-memory-"


def default_queue_type():
    return sdk.settings(typed=False).get("default_queue_type") or "classic"


def is_importable(queue):
    has_known_type = queue["type"] in ("classic", "quorum", "stream")
    return has_known_type and not queue["name"].startswith("amq.")


def target_type(queue):
    """Returns the type that the application's own declaration will request from this Database."""
    is_untyped = queue["type"] == "classic" and "x-queue-type" not in queue["arguments"]
    is_eligible = is_untyped and queue["durable"] and not queue["auto_delete"]
    return "quorum" if is_eligible and default_queue_type() == "quorum" else queue["type"]


def convert_policy(policy):
    original = policy["definition"]
    keys = {key: it for key, it in original.items() if not key.startswith(OMITTED_KEYS)}
    if any(key.startswith(CLASSIC_KEYS) for key in original) and default_queue_type() != "quorum":
        keys["queue-version"] = 2
    # A policy cannot be empty. Omitting it would activate a policy with a lower priority.
    return {**policy, "definition": keys or {"queue-leader-locator": "client-local"}}


def user_defined(section, items):
    """Removes the objects that RabbitMQ creates itself, and those that end with a connection."""
    if section == "exchanges":
        return [it for it in items if it["name"] and not it["name"].startswith("amq.")]
    return [it for it in items if it.get("source") != "" and not it.get("exclusive")]


def identity(section, item):
    return json.dumps({field: item[field] for field in FIELDS[section]}, sort_keys=True)


class Definitions:
    """`found` has the source's objects, and `wanted` their form in this Database, by section."""

    def __init__(self, source):
        with source.same_node():
            source.require_all_nodes()
            self.found = found = {it: user_defined(it, source.list(it)) for it in FIELDS}
        self.queues = [it for it in found["queues"] if it["type"] != "stream"]
        queues = [
            {**it, "arguments": {**it["arguments"], "x-queue-type": target_type(it)}}
            for it in filter(is_importable, found["queues"])
        ]
        self.streams = [it for it in queues if it["type"] == "stream"]
        exchanges = {it["name"] for it in found["exchanges"]}
        exchanges |= {it.decode() for it in BUILT_IN_EXCHANGES}
        names = {"queue": {it["name"] for it in queues}, "exchange": exchanges}
        self.wanted = {
            "policies": [convert_policy(it) for it in found["policies"]],
            "queues": queues,
            "exchanges": found["exchanges"],
            "bindings": [
                it
                for it in found["bindings"]
                if it["source"] in exchanges and it["destination"] in names[it["destination_type"]]
            ],
        }

    def identities(self):
        return {identity(section, it) for section in FIELDS for it in self.wanted[section]}

    def policy_keys(self, queue):
        """Returns the keys of the queue's policy, except those that only affect its storage."""
        policies = {it["name"]: it["definition"] for it in self.wanted["policies"]}
        keys = policies.get(queue.get("policy"), {})
        return {key: it for key, it in keys.items() if not key.startswith("queue-")}

    def has_rule(self, queue, key):
        return f"x-{key}" in queue["arguments"] or key in self.policy_keys(queue)

    def apply(self, section):
        """Makes the section equal to the source's."""
        wanted = {identity(section, it) for it in self.wanted[section]}
        present = {identity(section, it): it for it in list_target(section)}
        for key in present.keys() - wanted:
            delete(section, present[key])
        create(section, [json.loads(key) for key in sorted(wanted - present.keys())])

    def verify_policies(self):
        """Versions differ in which policy they select, and a wrong one could delete messages."""
        copies = {it["name"]: it for it in list_target("queues")}
        for queue in self.wanted["queues"]:
            copy = copies.get(queue["name"], queue)
            if self.policy_keys(copy) != self.policy_keys(queue):
                here, there = (it.get("policy") or "(none)" for it in (copy, queue))
                raise Problem(
                    f"Queue {queue['name']} has the policy {there} at the source, but would have "
                    f"{here}. Change the source's policies so that only one matches the queue."
                )


def list_target(section):
    return user_defined(section, broker.get(section, "/"))


def target_identities():
    return {identity(section, it) for section in FIELDS for it in list_target(section)}


def create(section, items):
    items = [{**json.loads(identity(section, it)), "vhost": "/"} for it in items]
    for start in range(0, len(items), BATCH):
        try:
            body = {section: items[start : start + BATCH]}
            broker.api("POST", "definitions", body=body, timeout=600)
        except broker.Refused as error:
            hint = "Change them at the source, or add its plugins to the setting plugins."
            raise Problem(f"Cannot create the source's {section}. {hint} {error}") from error


def require_unfinished_import():
    """A call on an isolated member can outlive the import, so every deletion checks this."""
    if broker.read_record(RECORD)[1] in ("", "open"):
        sdk.fail(22, "ImportFinished", "This Database has no unfinished import. Use a new one.")


def delete(section, item):
    require_unfinished_import()
    if section == "bindings":
        kind = item["destination_type"][0]
        path = "e", item["source"], kind, item["destination"], item["properties_key"]
    else:
        path = [item["name"]]
    broker.api("DELETE", section, "/", *path, timeout=120)


def discard(keep_streams):
    """Removes everything that a cutover has loaded."""
    for section in "queues", "exchanges", "bindings":
        for item in list_target(section):
            if not (keep_streams and item.get("type") == "stream"):
                delete(section, item)

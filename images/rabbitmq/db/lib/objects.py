"""The verb `object`: virtual hosts for the user `app`, and their policies.

RabbitMQ assigns no IDs. An object without one of ours is never dropped.
"""

import hashlib
import json
import os
import re

import broker
import sdk
from broker import api, get, put
from sdk import done, fail, later

ID_TAG = "backlot-id-"
QUEUE_TYPE = "default-queue-type"
POLICY_FIELDS = "pattern", "priority", "apply-to"
TEXT_KEYS = "pattern", "dead-letter-exchange", "dead-letter-routing-key", "alternate-exchange"


def new_id():
    return os.urandom(8).hex()


def digest_of(values):
    return hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()


def require_app_access(vhost):
    if not get("vhosts", vhost):
        later(f"there is no virtual host {vhost}")
    permissions = get("permissions", vhost, "app") or {}
    if not broker.FULL_ACCESS.items() <= permissions.items():
        message = f"The user app needs full permissions on the virtual host {vhost}."
        fail(20, "VirtualHostNotAccessible", message + " Grant them as the user admin.")


class VirtualHost:
    """The ID is a tag of the virtual host."""

    def __init__(self, name):
        if name == "/" or "." in name:
            fail(20, "InvalidName", "The name of a virtual host cannot be / or contain a dot.")
        self.name = name

    def read(self):
        if not (vhost := get("vhosts", self.name)):
            return None
        ids = [tag.removeprefix(ID_TAG) for tag in vhost["tags"] if tag.startswith(ID_TAG)]
        values = {QUEUE_TYPE: vhost.get("default_queue_type")}
        for row in get("vhost-limits", self.name) or []:
            values.update(row["value"])
        return "".join(ids[:1]), values

    def write(self, before, wanted):
        if not before:
            queue_type = {"default_queue_type": wanted[QUEUE_TYPE]} if QUEUE_TYPE in wanted else {}
            put("vhosts", self.name, tags=[ID_TAG + new_id()], **queue_type)
        identity, values = self.read()
        if identity and not get("permissions", self.name, "app"):
            put("permissions", self.name, "app", **broker.FULL_ACCESS)
        require_app_access(self.name)
        changes = {key: value for key, value in wanted.items() if values.get(key) != value}
        if not identity or QUEUE_TYPE in changes:
            vhost = get("vhosts", self.name)
            tags = vhost["tags"] + ([] if identity else [ID_TAG + new_id()])
            body = {"description": vhost["description"], "tags": tags}
            queue_type = changes.pop(QUEUE_TYPE, values[QUEUE_TYPE])
            if queue_type not in (None, "undefined"):
                body["default_queue_type"] = queue_type
            put("vhosts", self.name, **body)
        for key, value in changes.items():
            put("vhost-limits", self.name, key, value=value)

    def drop(self):
        api("DELETE", "vhosts", self.name)


class Policy:
    """A record stores the ID, which is valid until someone else changes the policy."""

    def __init__(self, name):
        self.vhost, self.name = name.split(".", 1) if "." in name else ("/", name)
        if not self.name:
            fail(20, "InvalidName", "The name of a policy must be NAME or VHOST.NAME.")
        self.record = f"policy:{self.vhost}:{self.name}"

    def read(self):
        if not (policy := get("policies", self.vhost, self.name)):
            return None
        values = {**policy["definition"], **{key: policy[key] for key in POLICY_FIELDS}}
        identity, digest = broker.read_record(self.record)
        return identity if digest == digest_of(values) else "", values

    def write(self, before, wanted):
        require_app_access(self.vhost)
        identity, old = before or ("", {})
        values = {"priority": 0, "apply-to": "queues", **old, **wanted}
        if "pattern" not in values:
            fail(20, "InvalidSetting", "A policy requires the setting pattern.")
        if values != old:
            definition = {key: it for key, it in values.items() if key not in POLICY_FIELDS}
            fields = {key: values[key] for key in POLICY_FIELDS}
            put("policies", self.vhost, self.name, definition=definition, **fields)
        if values != old or not identity:
            broker.write_record(self.record, identity or new_id(), digest_of(values))

    def drop(self):
        api("DELETE", "policies", self.vhost, self.name)
        api("DELETE", "users", broker.RECORD_PREFIX + self.record)


def parse_setting(text):
    key, value = text.split("=", 1)
    return key, int(value) if key not in TEXT_KEYS and re.fullmatch("-?[0-9]+", value) else value


def object():
    if not broker.is_member():
        later("this node has not joined the RabbitMQ cluster", need="otherMember")
    params = sdk.request()["params"]
    target = {"vhost": VirtualHost, "policy": Policy}[params["kind"]](params["name"])
    wanted, act = dict(map(parse_setting, params.get("config") or [])), params["act"]
    before = target.read()
    try:
        if act in ("create", "apply"):
            target.write(before, {} if before and act == "create" else wanted)
        elif act == "drop" and before and before[0] and before[0] == params.get("id"):
            target.drop()
    except broker.Refused as error:
        if error.status != 400:
            raise
        fail(20, "InvalidSetting", str(error))
    if not (after := target.read()):
        done(before, {"exists": False})
    values = {key: str(value) for key, value in after[1].items() if key in wanted}
    done(after != before, {"exists": True, "id": after[0], "values": values})

#!/opt/backlot/bin/python3 -IB
"""Manages declared index templates. The server assigns them no ID, so one is stored in `_meta`."""

import os
import re
import sys

sys.path.insert(0, "/db/lib")
import engine
from member import COPIES, QUORUM_REMEDY, Busy, Invalid, Refused, call
from sdk import done, env, fail, refuse, run

ACT, NAME, ID = env["DB_PARAM_ACT"], env["DB_PARAM_NAME"], "backlot_id"
PATH = f"/_index_template/{NAME}"
REPLICAS, WAIT = "index.number_of_replicas", "index.write.wait_for_active_shards"
TIMEOUT = f"{engine.LEADER}_timeout=3s"
wanted = dict(it.split("=", 1) for it in env.get("DB_PARAM_CONFIG", "").split())


def get(path):
    try:
        return call(path)
    except Refused as error:
        if not str(error).startswith("404"):
            raise


def setting_name(key):
    """Index settings can be written with or without their prefix."""
    return key if key.startswith("index.") else f"index.{key}"


def flatten(settings, prefix=""):
    flat = {}
    for key, value in settings.items():
        flat |= (
            flatten(value, f"{prefix}{key}.") if isinstance(value, dict) else {prefix + key: value}
        )
    return flat


def read():
    """Returns the template, which is empty if it does not exist, and the verb's output."""
    if not (response := get(PATH)):
        return {}, {"exists": False}
    it = response["index_templates"][0]["index_template"]
    settings = flatten(it.get("template", {}).get("settings", {}))
    own = {"index_patterns": it["index_patterns"], "priority": it.get("priority")}
    values = {}
    for key in wanted:
        if (value := own.get(key, settings.get(setting_name(key)))) is not None:
            values[key] = ",".join(value) if isinstance(value, list) else str(value)
    return it, {"exists": True, "id": str(it.get("_meta", {}).get(ID, "")), "values": values}


def write(template, values):
    is_new = not template
    if is_new:  # a composable template disables the legacy template `copies`
        template = {"index_patterns": [f"{NAME}-*"], "composed_of": [COPIES]}
    template.setdefault("_meta", {}).setdefault(ID, os.urandom(16).hex())
    for key, value in values.items():
        if key == "index_patterns":
            template[key] = value.split(",")
        elif key == "priority":
            template[key] = int(value)
        else:
            body = template.setdefault("template", {})
            body["settings"] = flatten(body.get("settings", {})) | {setting_name(key): value}
    for pattern in template["index_patterns"]:
        start, star, _ = pattern.partition("*")
        is_plain = re.fullmatch(r"(?!backlot-)[a-z0-9][a-z0-9_.*-]*", pattern)
        if not is_plain or (star and "backlot-".startswith(start)):
            rule = (
                "start with a-z or 0-9, contain only a-z, 0-9 and the characters `_.-*`, and not "
                "match backlot-*"
            )
            fail(20, "BadPattern", f"invalid index_patterns entry {pattern}: it must {rule}")
    # With one member, the server would accept this, but then reject the settings for two members.
    own = flatten(template.get("template", {}).get("settings", {}))
    inherits = COPIES in template.get("composed_of", []) and WAIT not in own
    if env["DB_DURABILITY"] == "Quorum" and inherits and own.get(REPLICAS) == "0":
        why = f"index template {NAME} has no replicas, but Quorum needs one"
        fail(20, "TemplateWithoutReplicas", f"{why}. {QUORUM_REMEDY}")
    if is_new and not get(f"/_component_template/{COPIES}"):  # an administrator deleted it
        copies = {"template": {"settings": call("/_template/copies")["copies"]["settings"]}}
        call(f"/_component_template/{COPIES}?create=true&{TIMEOUT}", "PUT", copies)
    try:
        call(f"{PATH}?create={str(is_new).lower()}&{TIMEOUT}", "PUT", template, seconds=6)
    except Invalid as error:
        fail(20, "InvalidTemplate", f"the server rejected template {NAME}: {error.reason}")


def drop():
    try:
        call(f"{PATH}?{TIMEOUT}", "DELETE", seconds=6)
    except Refused as error:
        if "in use by" in str(error):
            reason = "the template is used by a data stream"
            refuse((f"template {NAME}", reason, "Delete the data stream first"))
        raise


def reconcile():
    for key in wanted:
        if f"index.{key}" in wanted:
            fail(20, "DuplicateSetting", f"{key} and index.{key} are the same setting. Remove one")
    template, found = read()
    if NAME == "copies" or NAME.startswith("backlot-") or template.get("_meta", {}).get("managed"):
        fail(
            20,
            "Reserved",
            f"the name {NAME} is reserved for a built-in template. Choose another name",
        )
    id, values = found.get("id"), wanted if ACT == "apply" or not template else {}
    if ACT == "drop" and id and id == env.get("DB_PARAM_ID"):
        drop()
    elif ACT in ("create", "apply") and not (id and values.items() <= found["values"].items()):
        write(template, values)
    else:
        done(False, found)
    done(True, read()[1])


run({"object": reconcile}, lost=(OSError, Busy), refused=Refused)

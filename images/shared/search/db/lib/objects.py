#!/usr/bin/python3 -IB
"""Index templates that people declare. The server gives them no id, so one is put into `_meta`. The
same file is in the images of Elasticsearch and of OpenSearch."""

import os
import re
import sys

sys.path.insert(0, "/db/lib")
from member import COPIES, Busy, Refused, call
from sdk import done, env, fail, refuse, run

ACT, NAME, ID = env["DB_PARAM_ACT"], env["DB_PARAM_NAME"], "backlot_id"
PATH = f"/_index_template/{NAME}"
LIMIT = ("cluster_manager" if os.path.isdir("/opt/opensearch") else "master") + "_timeout=3s"
wanted = dict(it.split("=", 1) for it in env.get("DB_PARAM_CONFIG", "").split())


def get(path):
    try:
        return call(path)
    except Refused as error:
        if not str(error).startswith("404"):
            raise


def read():
    """The template, or an empty one; and what the verb says of it."""
    if not (told := get(PATH)):
        return {}, {"exists": False}
    it = told["index_templates"][0]["index_template"]
    values = it.get("template", {}).get("settings", {}).get("index", {})
    own = {"index_patterns": ",".join(it["index_patterns"]), "priority": it.get("priority")}
    values = {key: str(value) for key in wanted if (value := (values | own).get(key)) is not None}
    return it, {"exists": True, "id": str(it.get("_meta", {}).get(ID, "")), "values": values}


def write(template, values):
    is_new = not template
    if is_new:  # the template `copies` does not count for what this one matches
        template = {"index_patterns": [f"{NAME}-*"], "composed_of": [COPIES]}
    template.setdefault("_meta", {}).setdefault(ID, os.urandom(16).hex())
    for key, value in values.items():
        if key == "index_patterns":
            template[key] = value.split(",")
        elif key == "priority":
            template[key] = int(value)
        else:
            settings = template.setdefault("template", {}).setdefault("settings", {})
            settings.setdefault("index", {})[key] = value
    for pattern in template["index_patterns"]:
        start, star, _ = pattern.partition("*")
        is_plain = re.fullmatch(r"(?!backlot-)[a-z0-9][a-z0-9_.*-]*", pattern)
        if not is_plain or (star and "backlot-".startswith(start)):
            rule = "a-z or 0-9 first, then also _.-*, and that cannot match backlot-…"
            fail(20, "BadPattern", f"index_patterns {pattern}: give patterns with {rule}")
    if is_new and not get(f"/_component_template/{COPIES}"):  # founded by an earlier image
        copies = {"template": {"settings": call("/_template/copies")["copies"]["settings"]}}
        call(f"/_component_template/{COPIES}?create=true&{LIMIT}", "PUT", copies)
    call(f"{PATH}?create={str(is_new).lower()}&{LIMIT}", "PUT", template, seconds=6)


def drop():
    try:
        call(f"{PATH}?{LIMIT}", "DELETE", seconds=6)
    except Refused as error:
        if "in use by" in str(error):
            refuse((f"template {NAME}", "is that of a data stream", "delete the stream first"))
        raise


def keep():
    template, found = read()
    if NAME == "copies" or NAME.startswith("backlot-") or template.get("_meta", {}).get("managed"):
        fail(20, "Reserved", f"{NAME} is one of the type's own templates. Choose another name")
    id, values = found.get("id"), wanted if ACT == "apply" or not template else {}
    if ACT == "drop" and id and id == env.get("DB_PARAM_ID"):
        drop()
    elif ACT in ("create", "apply") and not (id and values.items() <= found["values"].items()):
        write(template, values)
    else:
        done(False, found)
    done(True, read()[1])


run({"object": keep}, lost=(OSError, Busy), refused=Refused)

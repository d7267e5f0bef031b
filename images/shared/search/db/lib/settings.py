"""Applies the user's settings.

Only the server knows which settings are dynamic. Pass-through settings are therefore written to the
configuration file at each start. Changes are submitted as persistent cluster settings, and those
that the server reports as static wait for a restart."""

import json
import re
from contextlib import suppress

import engine
from member import Invalid
from sdk import env, fail, table

STARTED_FILE = "/run/db/started-settings.json"  # the user's settings in the configuration file
OWNED = "cluster.metadata.settings"  # the keys of the cluster settings that came from spec.config
WATERMARK = "cluster.routing.allocation.disk.watermark."
STATIC = re.compile(r"setting \[([^]]+)\], not (dynamically )?updateable")


def parse(key, text):
    """Returns a string, or a list of strings if the text is a JSON array."""
    value = text
    if text.startswith("["):
        with suppress(ValueError):
            value = [it if isinstance(it, str) else json.dumps(it) for it in json.loads(text)]
    if "${" in json.dumps(value):
        why = "contains `${`, which the server would replace with an environment variable"
        fail(20, "InvalidSetting", f"the value of {key} {why}. Write the value itself")
    return value


def desired():
    """Returns the server settings that have a value."""
    rows = [row for row in table("DB_SETTINGS") if len(row) > 3 and row[0] != "heap"]
    return {key: parse(key, text) for key, _, _, text in rows}


def for_file():
    """Omits the settings that are known to be dynamic, so that removing one needs no restart."""
    return {key: it for key, it in desired().items() if key not in engine.DYNAMIC_SETTINGS}


def default_watermarks(wanted):
    """Derives the disk watermarks from the volume size, because the file system may be larger and
    shared. They are close together, because replicas are not reassigned after a restart above the
    low watermark. The server rejects a mix of sizes and percentages, so a user's value for one
    watermark disables all three defaults."""
    percents = {WATERMARK + "low": 7, WATERMARK + "high": 6, WATERMARK + "flood_stage": 5}
    if any(key.startswith(WATERMARK) and "frozen" not in key for key in wanted):
        return dict.fromkeys(percents)
    if env["DB_SELF_COMPONENT"] != "data":
        return {}
    volume = int(env.get("DB_VOLUME_BYTES_DATA") or 0)
    if not volume:
        return dict.fromkeys(percents)
    return {key: f"{min(volume // 100, 10 << 30) * it}b" for key, it in percents.items()}


def read_back(state):
    """Returns the values that the local server uses for the desired settings."""
    [node] = state.call("/_nodes/_local/settings?flat_settings=true")["nodes"].values()
    values = node["settings"] | state.settings
    return {key: values[key] for key in desired() if key in values}


def apply(state):
    """Updates the cluster settings in one request, which the server accepts or rejects as a whole.
    Returns whether any changed, and the keys that need a restart."""
    with open(STARTED_FILE, encoding="utf-8") as file:
        started = json.load(file)
    wanted, owned = desired(), state.settings.get(OWNED, "").split()
    defaults = dict.fromkeys(owned) | default_watermarks(wanted)
    dynamic = {
        key: it for key, it in wanted.items() if key in state.settings or started.get(key) != it
    }
    needs_restart = started.keys() - wanted.keys()
    while True:
        try:
            record = {OWNED: " ".join(sorted(dynamic)) or None}
            return state.set(defaults | dynamic | record), sorted(needs_restart)
        except Invalid as error:
            static = STATIC.search(error.reason)
            if not (static and static[1] in dynamic):
                fail(20, "InvalidSetting", f"the server rejected spec.config: {error.reason}")
            needs_restart.add(static[1])
            del dynamic[static[1]]

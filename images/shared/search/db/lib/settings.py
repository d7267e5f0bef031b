"""Applies the user's settings.

Only the server knows which settings are dynamic. Pass-through settings are therefore written to the
configuration file at each start. Changes are submitted as persistent cluster settings, and those
that the server reports as static wait for a restart.

A cluster setting overrides the files of all nodes. Each component therefore records its settings,
and those that differ between components take effect only through the file."""

import json
import os
import re
import time
from contextlib import suppress

import engine
from member import LIVE_FILE, Invalid
from sdk import env, fail, members, table

STARTED_FILE = "/run/db/started-settings.json"  # the user's settings in the configuration file
OWNED = "cluster.metadata.settings"  # the keys of the cluster settings that came from spec.config
COMPONENT = "cluster.metadata.config."  # by component: its settings, and when they last changed
AGREEMENT_SECONDS = 12  # a change of spec.config reaches the components at slightly different times
WATERMARK = "cluster.routing.allocation.disk.watermark."
STATIC = re.compile(r"setting \[([^]]+)\], not (dynamically )?updateable")


class Conflict(Exception):
    """Components have different values for a setting that applies to the whole cluster."""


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


def read_records(state):
    """Returns the records of the components that have members, by component."""
    keys = {it["component"]: COMPONENT + it["component"] for it in members()}
    texts = {name: state.settings.get(key) for name, key in keys.items()}
    return {name: json.loads(text) for name, text in texts.items() if text}


def publish(state, wanted):
    """Records this component's settings, and removes the records of components without members."""
    own, records = env["DB_SELF_COMPONENT"], read_records(state)
    changes = {key: None for key in state.settings if key.startswith(COMPONENT)}
    for name in records:
        del changes[COMPONENT + name]
    if records.get(own, {}).get("settings") != wanted:
        changes[COMPONENT + own] = json.dumps({"settings": wanted, "changed": time.time()})
    if state.set(changes):
        state.read_settings()


def differing_keys(state, wanted):
    """Returns the keys that do not have the same value in all components."""
    publish(state, wanted)
    deadline = time.monotonic() + AGREEMENT_SECONDS
    while True:
        records = read_records(state).values()
        configs = [it["settings"] for it in records]
        keys = {key for it in configs for key in it | wanted if it.get(key) != wanted.get(key)}
        is_recent = any(time.time() < it["changed"] + AGREEMENT_SECONDS for it in records)
        if not (keys and is_recent and time.monotonic() < deadline):
            return keys
        time.sleep(1)
        state.read_settings()


def reject_conflicts(differing):
    if keys := sorted(it for it in differing if it.startswith(engine.CLUSTER_WIDE_SETTINGS)):
        why = "applies to the whole cluster, so it must have the same value in all components"
        raise Conflict(f"{keys[0]} {why}. Move it from spec.components[].config to spec.config")


def record_live_keys(keys):
    with open(f"{LIVE_FILE}.new", "w", encoding="utf-8") as file:
        file.write(" ".join(keys))
    os.rename(file.name, LIVE_FILE)


def apply(state):
    """Updates the cluster settings in one request, which the server accepts or rejects as a whole.
    Returns whether any changed, and the keys that need a restart."""
    with open(STARTED_FILE, encoding="utf-8") as file:
        started = json.load(file)
    wanted = desired()
    differing = differing_keys(state, wanted)
    reject_conflicts(differing)
    owned = state.settings.get(OWNED, "").split()
    defaults = dict.fromkeys([*owned, *differing]) | default_watermarks(wanted)
    changed = {key for key, it in wanted.items() if started.get(key) != it}
    common = wanted.keys() - differing
    dynamic = {key: wanted[key] for key in common if key in state.settings or key in changed}
    needs_restart = (started.keys() - wanted.keys()) | (changed & differing)
    while True:
        try:
            record = {OWNED: " ".join(sorted(dynamic)) or None}
            is_changed = state.set(defaults | dynamic | record)
            record_live_keys((changed & dynamic.keys()) - set(engine.DYNAMIC_SETTINGS))
            return is_changed, sorted(needs_restart)
        except Invalid as error:
            static = STATIC.search(error.reason)
            if not (static and static[1] in dynamic):
                fail(20, "InvalidSetting", f"the server rejected spec.config: {error.reason}")
            needs_restart.add(static[1])
            del dynamic[static[1]]

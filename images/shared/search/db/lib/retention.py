"""Keeps lifecycle management from deleting restored indices that have expired since the backup.

ILM is stopped. The lifecycle of data streams cannot be stopped, so their restored indices get an
origination date in the far future instead. `health` warns until the user has resumed both."""

import engine

POLICY, ORIGIN = "index.lifecycle.name", "index.lifecycle.origination_date"
PAUSED = "cluster.metadata.paused"  # what a restore has paused: `ilm`, `streams`, or both
FUTURE = 200_000_000_000_000  # added to the origination date, which therefore remains readable
ILM_WARNING = (
    "Index lifecycle management is stopped since the restore, so it rolls over and deletes no "
    "index. Copy or detach the expired indices that you need, and then send POST /_ilm/start."
)
STREAM_WARNING = (
    "Data stream retention is paused for restored indices such as {}. Copy the expired data that "
    'you need, and then send PUT /STREAM/_settings {{"' + ORIGIN + '": null}} for each data stream.'
)
ISM_WARNING = (
    "ISM does not manage the restored indices, so they neither roll over nor expire. Create the "
    "policies again, and attach them with POST /_plugins/_ism/add/INDEX"
)


def pause_settings(index):
    """Returns the settings that keep a data stream's lifecycle from deleting an index of a plan."""
    if not (engine.HAS_STREAM_LIFECYCLE and index.get("inDataStream")):
        return {}
    return {ORIGIN: str(FUTURE + max(int(index["settings"].get(ORIGIN, 0)), 0) % FUTURE)}


def managed_by_streams(call):
    """Returns the indices that the lifecycle of a data stream can delete. That includes those with
    an ILM policy, because the stream takes over when the user removes the policy."""
    state = call("/_cluster/state/metadata?filter_path=metadata.data_stream")
    names = set()
    for stream in state.get("metadata", {}).get("data_stream", {}).get("data_stream", {}).values():
        names |= {it["index_name"] for it in stream.get("failure_indices", [])}
        if "lifecycle" in stream and stream["lifecycle"].get("enabled", True):
            names |= {it["index_name"] for it in stream["indices"]}
    return names


def pause(call, planned):
    """Runs before the indices get their policies back. Returns those whose `pause_settings` stay.
    `planned` has the plan's indices."""
    with_policy = {name for name, it in planned.items() if it["settings"].get(POLICY)}
    if with_policy:
        call("/_ilm/stop", "POST")
    held = managed_by_streams(call) & planned.keys()
    kinds = " ".join(kind for kind, names in (("ilm", with_policy), ("streams", held)) if names)
    call("/_cluster/settings", "PUT", {"persistent": {PAUSED: kinds or None}})
    return held


def warnings(call, cluster_settings):
    """Yields a warning for each pause that the user has not ended yet."""
    kinds = cluster_settings.get(PAUSED, "")
    if "ilm" in kinds and call("/_ilm/status")["operation_mode"] != "RUNNING":
        yield ILM_WARNING
    if "streams" in kinds:
        path = f"/.ds-*,.fs-*,downsample-*/_settings/{ORIGIN}?expand_wildcards=all&flat_settings"
        dates = {name: int(it["settings"].get(ORIGIN, 0)) for name, it in call(path).items()}
        if held := [name for name, date in dates.items() if date >= FUTURE]:
            yield STREAM_WARNING.format(min(held))


def used_ism(plan):
    """Whether the source had ISM policies. Their jobs do not apply to the restored indices."""
    groups = plan["indices"], *plan["omitted"].values()
    return any(".opendistro-ism-config" in it for it in groups)

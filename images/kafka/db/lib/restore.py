"""The parts of the verb `restore`. The state topic records their progress (ADR 75)."""

import os
import subprocess
from time import sleep

import administration
from backup import checkpoint_millis, max_padding, run_part, skip_part
from kafka import DATA, RENUMBERED, UNRESTORED, Client, is_internal, list_topics
from sdk import done, env, fail, settings, warn
from state import State


def application_topics(client):
    return {name: it["id"] for name, it in client.topics().items() if not is_internal(name)}


def flush_volume():
    """Kafka flushes the restored records, but not the offsets of groups."""
    subprocess.run(["sync", "-f", DATA], check=True)


def begin(client, state, progress):
    if not progress and (topics := application_topics(client)):
        why = f"cannot restore into a Database that already has {list_topics(topics)}"
        fail(23, "NotEmpty", f"{why}. Restore into a new Database")
    state.write({"restore": {"phase": "creating"}})
    # Deleting a topic also deletes the offsets that consumer groups have committed for it.
    for topic_id in application_topics(client).values():
        client.delete_topic(topic_id)
    while application_topics(client):
        sleep(0.2)
    # All brokers must use the same values, even if spec.config changes during the restore.
    options = {"MaxPadding": max_padding(), "Retention": client.cluster_retention()}
    options["KeepExpired"] = settings(typed=False)["restore.keepExpired"] == "true"
    count = len(client.brokers(True))
    options |= run_part("restore", BrokerCount=count, Settings=settings(typed=False), **options)
    attempt = os.urandom(8).hex()
    state.write({"restore": {"phase": "loading", "attempt": attempt, "options": options}})


def load(client, state, progress):
    if progress.get("phase") != "loading":
        fail(30, "RestoreFailed", "cannot load the backup: its topics have not been created")
    summary = run_part("restore", CheckpointMillis=checkpoint_millis(client), **progress["options"])
    flush_volume()
    state.write({f"loaded {env['DB_SELF_NUMERIC_ID']}": summary | {"attempt": progress["attempt"]}})


def load_reports(state, progress):
    """Returns the report of each broker, or fails unless all have loaded their partitions."""
    why = "cannot finish the restore"
    if progress.get("phase") != "loading":
        fail(30, "RestoreFailed", f"{why}: its topics have not been created")
    stored = state.section("loaded")
    reports = {node: stored.get(str(node), {}) for node in progress["options"]["Loaders"]}
    if late := [node for node, it in reports.items() if it.get("attempt") != progress["attempt"]]:
        fail(30, "RestoreFailed", f"{why}: these brokers have not loaded their records: {late}")
    return reports.values()


def end(client, state, progress):
    reports = load_reports(state, progress)
    options = progress["options"] | {"LoadedDigest": sum(it["Digest"] for it in reports)}
    summary = run_part("restore", Settings=settings(typed=False), **options)
    omitted = summary["Omitted"] or []
    if access := summary["Access"]:  # after the records, because quotas also throttle the restore
        administration.restore_access(client, access)
        omitted += administration.restore_group_configs(client, access.get("groups", {}))
    # `health` reports these lists, because this verb's warnings do not survive a restart.
    for path, names in (RENUMBERED, summary["Renumbered"]), (UNRESTORED, omitted):
        with open(path, "w", encoding="utf-8") as file:
            file.writelines(f"{name}\n" for name in names or [])
    flush_volume()
    if expired := {name for it in reports for name in it["Expired"]}:
        warn(
            f"Retention will delete old restored records from {list_topics(expired)}. To keep "
            "them, restore again with restore.keepExpired: true."
        )
    factors = {f"factor {topic_id}": it for topic_id, it in summary["Factors"].items()}
    obsolete = {f"loaded {node}": None for node in state.section("loaded")}
    state.write(factors | {"restore": {"phase": "finished"}} | obsolete)


def restore():
    parts, part = {"begin": begin, "load": load, "end": end}, env["DB_PARAM_PART"]
    if part not in parts:
        fail(20, "UnknownPart", f"a Kafka restore has no part `{part}`")
    if env["DB_SELF_COMPONENT"] != "data":
        skip_part()
    client = Client(seconds=20)
    state = State(client)
    progress = state.read().get("restore", {})
    if progress.get("phase") == "finished":
        skip_part()
    parts[part](client, state, progress)
    done(True)

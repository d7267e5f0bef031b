"""Backs up and restores topics. `kafka-client` reads and writes the stream."""

import json
import subprocess
import sys
from time import sleep

import administration
from kafka import DATA, PROGRAM, RENUMBERED, UNRESTORED, Client, is_internal, list_topics, session
from replicas import intended_factors
from sdk import done, env, fail, settings, warn
from state import State

NO_SPACE, UNKNOWN_FORMAT, UNSAFE = 20, 21, 22


def transfer(command, options):
    """Runs `kafka-client` on this verb's standard input and output. Returns its summary."""
    session.stop()  # frees its memory
    with open(f"{env['DB_SCRATCH']}/options.json", "w", encoding="utf-8") as file:
        json.dump(options, file)
    process = subprocess.run([PROGRAM, command], stderr=subprocess.PIPE, text=True, check=False)
    if code := process.returncode:
        message = process.stderr.strip()[:1000] or f"{PROGRAM} exited with code {code}"
        is_final = code in (NO_SPACE, UNKNOWN_FORMAT, UNSAFE)
        fail(code if is_final else 30, f"{command.title()}Failed", message)
    with open(f"{env['DB_SCRATCH']}/summary.json", encoding="utf-8") as file:
        return json.load(file)


def max_padding():
    return int(settings(typed=False)["restore.maxPaddingRecords"])


def checkpoint_millis(client):
    """Returns the time within which brokers save the start offsets of their partitions."""
    key, number = "log.flush.start.offset.checkpoint.interval.ms", env["DB_SELF_NUMERIC_ID"]
    return int(client.configs("BROKER", [number], [key])[number][key]["Value"]) + 5000


def back_up():
    client = Client(seconds=20)
    options = {"Factors": intended_factors(client), "Cluster": administration.export(client)}
    summary = transfer("backup", options | {"MaxPadding": max_padding()})
    if not summary["IsSimultaneous"]:
        warn(
            "The last backup found no instant at which no producer was committing. It contains "
            "only whole transactions, but each producer's last one is from a slightly different "
            "time. After a restore, records that one producer passed to another can be repeated."
        )
    done(output={"position": f"{summary['Topics']} topics", "restoreSpace": summary["Space"]})


def application_topics(client):
    return {name: it["id"] for name, it in client.topics().items() if not is_internal(name)}


def load(client, state):
    # Deleting a topic also deletes the offsets that consumer groups have committed for it.
    for topic_id in application_topics(client).values():
        client.delete_topic(topic_id)
    while application_topics(client):
        sleep(0.2)
    options = {"Brokers": len(client.brokers(True)), "Retention": client.cluster_retention()}
    options["KeepExpired"] = settings(typed=False)["restore.keepExpired"] == "true"
    options |= {"MaxPadding": max_padding(), "CheckpointMillis": checkpoint_millis(client)}
    summary = transfer("restore", options | {"Settings": settings(typed=False)})
    omitted = summary["Omitted"] or []
    if access := summary["Access"]:  # after the records, because quotas also throttle the restore
        administration.restore_access(client, access)
        omitted += administration.restore_group_configs(client, access.get("groups", {}))
    # `health` reports these lists, because this verb's warnings do not survive a restart.
    for path, names in (RENUMBERED, summary["Renumbered"]), (UNRESTORED, omitted):
        with open(path, "w", encoding="utf-8") as file:
            file.writelines(f"{name}\n" for name in names or [])
    # The records are flushed, but group offsets are not, and this broker may have the only copy.
    subprocess.run(["sync", "-f", DATA], check=True)
    ids = application_topics(client)
    factors = {f"factor {ids[name]}": it for name, it in summary["Factors"].items()}
    state.write(factors | {"restore": {"phase": "loaded", "expired": summary["Expired"]}})


def restore():
    client, part = Client(seconds=20), env["DB_PARAM_PART"]
    state = State(client)
    progress = state.read().get("restore", {})
    if part not in ("backup", "end"):
        fail(20, "UnknownPart", f"a Kafka backup has no part `{part}`")
    if progress.get("phase") == "finished":
        while sys.stdin.buffer.read(1 << 20):
            pass
        done()
    if part == "backup":
        if not progress and (topics := application_topics(client)):
            why = f"cannot restore into a Database that already has {list_topics(topics)}"
            fail(23, "NotEmpty", f"{why}. Restore into a new Database")
        state.write({"restore": {"phase": "loading"}})
        load(client, state)
        done(True)
    if progress.get("phase") != "loaded":
        fail(30, "RestoreFailed", "cannot finish the restore: no complete backup was received")
    if expired := progress["expired"]:
        warn(
            f"Retention will delete old restored records from {list_topics(expired)}. To keep "
            "them, restore again with restore.keepExpired: true."
        )
    state.write({"restore": {"phase": "finished"}})
    done(True)

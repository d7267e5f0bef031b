"""The parts of the verb `backup`. `kafka-client` reads the request and writes the data (ADR 75)."""

import json
import os
import subprocess

import administration
from kafka import PROGRAM, Client, session
from replicas import intended_factors
from sdk import done, env, fail, members, settings, warn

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


def run_part(command, **options):
    """Runs this call's part of a backup set."""
    brokers = {one[key]: one["number"] for one in members("data") for key in ("id", "name")}
    common = {"Part": env["DB_PARAM_PART"], "Set": env.get("DB_PARAM_SET"), "Brokers": brokers}
    common |= {"Self": int(env["DB_SELF_NUMERIC_ID"]), "MaxPadding": max_padding()}
    return transfer(command, common | options)


def skip_part(output=b""):
    """Exits without any effect, but reads the request, so that the caller can finish sending it."""
    while (data := os.read(0, 1 << 16)) and b"\n" not in data:
        pass
    if output:
        os.write(1, output)
    done()


def begin():
    client = Client(seconds=20)
    run_part("backup", Factors=intended_factors(client), Cluster=administration.export(client))


def commit():
    if not (summary := run_part("backup")):  # only the coordinator has more data
        return None
    if not summary["IsSimultaneous"]:
        warn(
            "The last backup found no instant at which no producer was committing. It contains "
            "only whole transactions, but each producer's last one is from a slightly different "
            "time. After a restore, records that one producer passed to another can be repeated."
        )
    return {"position": f"{summary['Topics']} topics", "restoreSpace": summary["Space"]}


def back_up():
    part = env["DB_PARAM_PART"]
    if part not in ("begin", "list", "file", "commit", "abort"):
        fail(20, "UnknownPart", f"a Kafka backup has no part `{part}`")
    # Dedicated controllers have no records, and a backup leaves nothing to clean up.
    if env["DB_SELF_COMPONENT"] != "data" or part == "abort":
        skip_part(b"[]" if part == "list" else b"")
    done(output={"begin": begin, "commit": commit}.get(part, lambda: run_part("backup"))())

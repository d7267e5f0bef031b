"""Limits the rate of reassignments with Kafka's replication throttles (ADR 75).

A throttle that outlives its move slows down a replica that has fallen behind. The state topic
therefore lists the image's values before they are set. All other values belong to an administrator,
and are kept. The verb may never be called again, so `start` also runs this module as a program for
as long as the file JOB exists.

A resource is `TOPIC name` or `BROKER id`. Its record has, for each setting, the image's `own` list
entries or rates, and the administrator's entries that the image's wildcard has `replaced`.
"""

import json
import os
from collections import Counter
from contextlib import contextmanager, suppress
from time import time

from kafka import TOPIC_SOURCE, UNKNOWN_TOPIC, Client, Refused
from sdk import warn
from state import State
from usage import Usage

JOB = "/data/replication-throttle"
LIMIT = "/run/db/replication-limit"  # the current setting, for the program
MAX_VALUE_BYTES = 30000  # Kafka rejects a setting of 32 KiB
REPLICA_KEYS = [f"{it}.replication.throttled.replicas" for it in ("leader", "follower")]
RATE_KEYS = [f"{it}.replication.throttled.rate" for it in ("leader", "follower")]
OWN_SOURCES = TOPIC_SOURCE, "DYNAMIC_BROKER_CONFIG"
SAMPLE_SECONDS = 10
IDLE_SECONDS = 25  # without a call of the verb, after which the program takes over


def read_job():
    with suppress(FileNotFoundError, ValueError), open(JOB, encoding="utf-8") as file:
        return json.load(file)
    return {}


def write_job(job):
    with open(f"{JOB}.new", "w", encoding="utf-8") as file:
        json.dump(job, file)
    os.rename(file.name, JOB)


def sample_writes(last, sizes):
    """Returns a sample with the bytes per second by which each log has grown since the last one."""
    seconds = time() - last.get("time", 0)
    if 0 <= seconds < SAMPLE_SECONDS:
        return last
    rates = {}
    for name in sizes.keys() & last.get("sizes", {}).keys():
        growth = sizes[name] - last["sizes"][name]
        # Retention or compaction hides the writes of this interval.
        rates[name] = growth / seconds if growth >= 0 else last["rates"].get(name, 0)
    return {"time": time(), "sizes": sizes, "rates": rates}


def broker_rates(limit, copies, write_rates):
    """Kafka also counts the replication of new records against a throttle, so a move would never
    end if they arrived faster. Each broker gets their rate in addition, in steps of a quarter."""
    extra, step = Counter(), limit / 4
    for (name, index), (sources, targets) in copies.items():
        rate = write_rates.get(f"{name} {index}", 0)
        for node in sources:  # any of them can lead
            extra[node] += rate * (len(sources) + len(targets) - 1)
        for node in targets:
            extra[node] += rate
    return {str(node): int(limit + round(it / step) * step) for node, it in extra.items()}


def wanted_settings(copies, rates):
    """Returns the entries that the moves need, by resource and setting."""
    wanted = {f"BROKER {node}": {key: [str(it)] for key in RATE_KEYS} for node, it in rates.items()}
    for (name, index), sides in sorted(copies.items()):
        for key, nodes in zip(REPLICA_KEYS, sides):
            entries = wanted.setdefault(f"TOPIC {name}", {}).setdefault(key, [])
            entries += [f"{index}:{node}" for node in sorted(nodes)]
    return wanted


def connect(client, hosts, resource):
    """Returns a client for the resource, its kind and its name. A broker describes only itself."""
    kind, name = resource.split(" ")
    return client if kind == "TOPIC" else Client(hosts[name], seconds=10), kind, name


@contextmanager
def ignoring_deleted_topic():
    try:
        yield
    except Refused as error:
        if error.code != UNKNOWN_TOPIC:
            raise


def read_settings(client, kind, name):
    """Returns the entries of each throttle setting that the resource does not inherit."""
    found = {key: [] for key in (REPLICA_KEYS if kind == "TOPIC" else RATE_KEYS)}
    with ignoring_deleted_topic():
        for key, it in client.configs(kind, [name])[name].items():
            if key in found and (not name or it["Source"] in OWN_SOURCES):
                found[key] = it["Value"].replace(",", " ").split()
    return found


def merge(key, current, wanted, records):
    """Returns a setting's new entries, and its record. An administrator's rate takes precedence."""
    own = {entry for it in records for entry in it["own"]}.intersection(current)
    theirs = [it for it in current if it not in own]
    if "*" in own:
        theirs = max((it["replaced"] for it in records), key=len)
    if theirs == ["*"] or theirs and key in RATE_KEYS:
        wanted = []
    entries = list(dict.fromkeys(theirs + wanted))
    if wanted and len(",".join(entries)) > MAX_VALUE_BYTES:
        entries = ["*"]
    own |= set(entries) - set(theirs)
    return entries, {"own": sorted(own), "replaced": theirs if "*" in own else []}


def plan_changes(current, wanted, journals):
    """Returns the values to set and the new records, by resource. The records also cover the old
    values, so the next call can continue after a crash at any point."""
    changes, records = {}, {}
    for resource, settings in current.items():
        for key, found in settings.items():
            known = [it[resource][key] for it in journals if key in it.get(resource, {})]
            entries, record = merge(key, found, wanted.get(resource, {}).get(key, []), known)
            if record["own"]:
                records.setdefault(resource, {})[key] = record
            # A broker can still describe the value from before the last change.
            if entries != found or known and not record["own"]:
                changes.setdefault(resource, {})[key] = ",".join(entries) or None
    return changes, records


def update(client, usage, limit, moves):
    """Throttles the given moves, and nothing else. `moves` has the target replicas by partition."""
    copies = {}
    for key in moves.keys() & usage.partitions.keys() if limit else []:
        sources = set(usage.partitions[key]["isr"])
        if targets := set(moves[key]) - sources:
            copies[key] = sources, targets
    state, job = State(client), read_job()
    recorded = job.get("records", {}) | state.section("throttle")
    if not (copies or recorded or os.path.exists(JOB)):
        return
    sizes = {f"{name} {index}": usage.sizes.get((name, index), 0) for name, index in copies}
    sample = sample_writes(job.get("sample", {}), sizes)
    wanted = wanted_settings(copies, broker_rates(limit, copies, sample["rates"]))
    hosts = {str(node): it["host"] for node, it in client.brokers().items()}
    registered = {f"BROKER {node}" for node in client.brokers(True)}
    available = {f"BROKER {node}" for node in hosts}
    current = {
        it: read_settings(*connect(client, hosts, it))
        for it in {*wanted, *recorded}
        if it.startswith("TOPIC ") or it in available
    }
    defaults = {key for key, it in read_settings(client, "BROKER", "").items() if it}
    for settings in wanted.values():
        settings |= dict.fromkeys(defaults & settings.keys(), [])
    # Another member can change the throttles at the same time.
    journals = job.get("records", {}), recorded, state.section("throttle")
    changes, records = plan_changes(current, wanted, journals)
    records |= {it: recorded[it] for it in recorded.keys() & registered - available}
    if any(len(records.get(it, {})) < len(RATE_KEYS) for it in wanted.keys() & available):
        warn(
            "Some brokers move partitions at the *.replication.throttled.rate of an administrator. "
            "If the moves are too slow, remove that setting with kafka-configs.sh."
        )
    job = {"limit": limit, "sample": sample, "hosts": list(hosts.values())}
    store_records(state, job, recorded | records)
    for resource, values in changes.items():
        connection, kind, name = connect(client, hosts, resource)
        with ignoring_deleted_topic():
            connection.alter_configs(kind, name, values)
    finished = {*recorded, *records} - wanted.keys() - (registered - available)
    finished |= recorded.keys() - records.keys()
    state.write({f"throttle {it}": None for it in finished})
    records = {key: it for key, it in records.items() if key not in finished}
    store_records(state, job, records)
    if not records and not copies:
        with suppress(FileNotFoundError):
            os.remove(JOB)


def store_records(state, job, records):
    write_job(job | {"records": records})
    stored = state.section("throttle")
    state.write({f"throttle {key}": it for key, it in records.items() if stored.get(key) != it})


def set_limit(limit):
    """Passes a changed setting to the moves that no verb follows."""
    with open(f"{LIMIT}.new", "w", encoding="utf-8") as file:
        file.write(limit)
    os.rename(file.name, LIMIT)


def continue_job():
    job = read_job()
    with suppress(FileNotFoundError), open(LIMIT, encoding="utf-8") as file:
        job["limit"] = int(file.read())
    if 0 <= time() - os.path.getmtime(JOB) < IDLE_SECONDS:
        return
    for host in ["127.0.0.1", *job.get("hosts", [])]:
        with suppress(OSError, Refused):
            client = Client(host, seconds=10)
            update(client, Usage(client), job.get("limit", 0), client.reassignments())
            return


if __name__ == "__main__":
    continue_job()

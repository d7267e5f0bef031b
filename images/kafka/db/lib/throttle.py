"""Limits the rate of reassignments with Kafka's replication throttles (ADR 75).

A throttle that outlives its move slows down a replica that has fallen behind. The state topic
therefore lists the throttles before they are set. The verb may never be called again, so `start`
also runs this module as a program for as long as the file JOB exists.
"""

import json
import os
from collections import Counter
from contextlib import suppress
from time import time

from kafka import UNKNOWN_TOPIC, Client, Refused
from state import State
from usage import Usage

JOB = "/data/replication-throttle"
LIMIT = "/run/db/replication-limit"  # the current setting, for the program
MAX_VALUE_BYTES = 30000  # Kafka rejects a setting of 32 KiB
SIDES = "leader", "follower"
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


def topic_settings(copies):
    topics = {}
    for (name, index), sides in sorted(copies.items()):
        for side, nodes in zip(SIDES, sides):
            entries = topics.setdefault(name, {}).setdefault(side, [])
            entries += [f"{index}:{node}" for node in sorted(nodes)]
    return topics


def set_replicas(client, topic, entries):
    values = {}
    for side in SIDES:
        value = entries and ",".join(entries[side])
        is_too_long = len(value or "") > MAX_VALUE_BYTES
        values[f"{side}.replication.throttled.replicas"] = "*" if is_too_long else value
    try:
        client.alter_configs("TOPIC", topic, values)
    except Refused as error:
        if error.code != UNKNOWN_TOPIC:
            raise


def set_rate(host, node, rate):
    values = {f"{side}.replication.throttled.rate": rate and str(rate) for side in SIDES}
    Client(host, seconds=10).alter_configs("BROKER", node, values)


def update(client, usage, limit, moves):
    """Throttles the given moves, and nothing else. `moves` has the target replicas by partition."""
    copies = {}
    for key in moves.keys() & usage.partitions.keys() if limit else []:
        sources = set(usage.partitions[key]["isr"])
        if targets := set(moves[key]) - sources:
            copies[key] = sources, targets
    state, job = State(client), read_job()
    recorded = state.read().get("throttled", {})
    if not (copies or recorded or os.path.exists(JOB)):
        return
    sizes = {f"{name} {index}": usage.sizes.get((name, index), 0) for name, index in copies}
    sample = sample_writes(job.get("sample", {}), sizes)
    topics, rates = topic_settings(copies), broker_rates(limit, copies, sample["rates"])
    hosts = {str(node): it["host"] for node, it in client.brokers().items()}
    # Another member may have removed the throttles that this one has set.
    applied = {it: job.get("applied", {}).get(it) for it in recorded.get("brokers", [])}

    def record(topic_names, nodes):
        value = {"topics": sorted(topic_names), "brokers": sorted(nodes)}
        value = value if topic_names or nodes else None
        if value:
            details = {"limit": limit, "sample": sample, "hosts": list(hosts.values())}
            write_job(value | details | {"applied": applied})
        if value != state.read().get("throttled"):
            state.write({"throttled": value})
        if not value:
            with suppress(FileNotFoundError):
                os.remove(JOB)

    all_topics = {*topics, *recorded.get("topics", []), *job.get("topics", [])}
    all_nodes = {*rates, *recorded.get("brokers", []), *job.get("brokers", [])}
    record(all_topics, all_nodes)
    for node in all_nodes & hosts.keys():
        if node not in rates or rates[node] != applied.get(node):
            set_rate(hosts[node], node, rates.get(node))
            applied[node] = rates.get(node)
    for name in all_topics:
        set_replicas(client, name, topics.get(name))
    registered = {str(node) for node in client.brokers(True)}
    record(topics.keys(), rates.keys() | (all_nodes & registered - hosts.keys()))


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

"""Tests that moves are throttled, and that only an administrator's throttles remain. `extra` runs
it on a broker."""

import os
from contextlib import suppress
from time import sleep, time
from unittest.mock import patch

import replicas
import throttle
from kafka import Client
from state import State
from usage import Usage

LIMIT = 200_000
client = Client(seconds=30)
replicas.settings = lambda typed: {"rebalance.bytesPerSecond": str(LIMIT)}


def append(count):
    for _ in range(count):
        client.call("Append", Topic="moved", Records=[("key", "x" * 200_000)])


def throttles():
    """Returns the throttle settings of the topic and the brokers, by name and key."""
    sleep(1)
    found = client.configs("TOPIC", ["moved"])
    for node, it in client.brokers().items():
        found |= Client(it["host"]).configs("BROKER", [str(node)])
    return {
        (name, key): it["Value"]
        for name, configs in found.items()
        for key, it in configs.items()
        if "throttled" in key and "DYNAMIC" in it["Source"]
    }


def wait_for_background_job():
    deadline = time() + 120
    while os.path.exists(throttle.JOB):
        assert time() < deadline
        sleep(1)
    assert not State(client).section("throttle")


def set_rate(node, key, value):
    Client(client.brokers()[node]["host"]).alter_configs("BROKER", str(node), {key: value})


client.create_topic("moved", 1, 1, {})
append(30)
replicas.set_factor(client, "moved", 2)
assert len({key for _, key in throttles()}) == 4, throttles()
sleep(4)
(target,) = client.reassignments()["moved", 0][1:]
assert Usage(client).missing(("moved", 0), target) > 1_000_000, "the move is not throttled"

# The move ends although records arrive at twice the limit.
began = time()
while moves := client.reassignments():
    assert time() < began + 150, "the move does not catch up"
    throttle.update(client, Usage(client), LIMIT, moves)
    append(2)
    sleep(1)
print(f"The throttled move took {time() - began:.0f} seconds.")

# The throttles are removed although no verb is called again.
wait_for_background_job()
assert not throttles()

# An administrator's settings take precedence, even if they are made during a move.
(LEADERS, FOLLOWERS), (SENDING, RECEIVING) = throttle.REPLICA_KEYS, throttle.RATE_KEYS
sources = client.partitions()["moved", 0]["replicas"]
(target,) = client.brokers().keys() - set(sources)
planned = {("moved", 0): [*sources, target]}
client.alter_configs("TOPIC", "moved", {LEADERS: "*", FOLLOWERS: "5:1"})
set_rate(sources[0], SENDING, "77777")
theirs = throttles()
throttle.update(client, Usage(client), LIMIT, planned)
during = throttles()
assert during.pop(("moved", FOLLOWERS)) == f"5:1,0:{target}", during
assert during["moved", LEADERS] == "*" and during[str(sources[0]), SENDING] == "77777", during
assert during[str(target), RECEIVING] == str(LIMIT), during
set_rate(target, RECEIVING, "88888")
client.alter_configs("TOPIC", "moved", {FOLLOWERS: f"5:1,0:{target},6:1"})
theirs |= {(str(target), RECEIVING): "88888", ("moved", FOLLOWERS): "5:1,6:1"}
sleep(1)
throttle.update(client, Usage(client), 2 * LIMIT, planned)
assert throttles()[str(target), SENDING] == str(2 * LIMIT)
throttle.update(client, Usage(client), LIMIT, {})
assert throttles() == theirs and not os.path.exists(throttle.JOB), throttles()

# The verb crashes after each of its changes. Another member, which has no job file, cleans up.
alter_configs = Client.alter_configs
for allowed in range(4):
    permits = iter(range(allowed))
    with patch.object(Client, "alter_configs", lambda *it: (next(permits), alter_configs(*it))):
        with suppress(StopIteration):
            throttle.update(client, Usage(client), LIMIT, planned)
            assert False, "the verb did not crash"
    os.remove(throttle.JOB)
    throttle.update(client, Usage(client), LIMIT, {})
    assert throttles() == theirs and not State(client).section("throttle"), allowed

# A cluster-wide rate also takes precedence.
set_rate(sources[0], SENDING, None)
set_rate(target, RECEIVING, None)
client.alter_configs("BROKER", "", {SENDING: "99999"})
sleep(1)
throttle.update(client, Usage(client), LIMIT, planned)
assert {it for (_, key), it in throttles().items() if key == SENDING} <= {"99999"}, throttles()
client.alter_configs("BROKER", "", {SENDING: None})

# The topic is deleted during the move.
client.delete_topic(client.topics()["moved"]["id"])
sleep(1)
throttle.update(client, Usage(client), LIMIT, {})
assert not State(client).section("throttle") and not os.path.exists(throttle.JOB)

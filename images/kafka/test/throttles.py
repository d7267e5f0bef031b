"""Tests that moves are throttled, and that no throttle remains. `extra` runs it on a broker."""

import os
from time import sleep, time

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
    """Returns the throttle settings of the topic and the brokers."""
    sleep(1)
    found = list(client.configs("TOPIC", ["moved"])["moved"].values())
    for node, it in client.brokers().items():
        found += Client(it["host"]).configs("BROKER", [str(node)])[str(node)].values()
    return {it["Name"] for it in found if "throttled" in it["Name"] and "DYNAMIC" in it["Source"]}


client.create_topic("moved", 1, 1, {})
append(30)
replicas.set_factor(client, "moved", 2)
assert len(throttles()) == 4, throttles()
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
deadline = time() + 120
while os.path.exists(throttle.JOB):
    assert time() < deadline
    sleep(1)
assert not throttles() and "throttled" not in State(client).read()
client.delete_topic(client.topics()["moved"]["id"])

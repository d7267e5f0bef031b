"""Token ranges of the Murmur3 partitioner. A range (left, right) excludes its left end."""

import re
from hashlib import sha256

import jmx

MIN_TOKEN, MAX_TOKEN = -(1 << 63), (1 << 63) - 1  # no key has the minimum token
DESCRIPTION = r"start_token:(-?\d+), end_token:(-?\d+), endpoints:\[(.*?)\], rpc_endpoints"


def divide_ring(parts):
    bounds = [MIN_TOKEN + (MAX_TOKEN - MIN_TOKEN) * it // parts for it in range(parts + 1)]
    return list(zip(bounds, bounds[1:]))


def fraction(left, right):
    return (right - left) / (MAX_TOKEN - MIN_TOKEN)


def copies(layout):
    """Returns the average number of replicas of the ranges (left, right, replicas)."""
    return sum(fraction(left, right) * len(it) for left, right, it in layout)


def replicas(keyspace):
    """Returns (left, right, endpoints) for all ranges, in order. None of them wraps around."""
    ranges = []
    for description in jmx.call("describeRingWithPortJMX", keyspace):
        left, right, endpoints = re.search(DESCRIPTION, description).groups()
        left, right = int(left), int(right)
        parts = [(left, right)] if left < right else [(left, MAX_TOKEN), (MIN_TOKEN, right)]
        ranges += [(*it, endpoints.replace(",", " ").split()) for it in parts if it[0] < it[1]]
    return sorted(ranges)


def ring_version():
    """Returns a value that changes with the owner of any token, but not with its address."""
    state = jmx.read(["TokenToEndpointWithPortMap", "HostIdToEndpointWithPort"])
    hosts = {endpoint: host for host, endpoint in state["HostIdToEndpointWithPort"].items()}
    owners = [(it, hosts.get(at)) for it, at in sorted(state["TokenToEndpointWithPortMap"].items())]
    return sha256(repr(owners).encode()).hexdigest()[:16]

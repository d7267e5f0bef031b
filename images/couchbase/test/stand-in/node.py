"""A stand-in node: consensus and background tasks."""

import json
import os
import random
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.request import Request, urlopen

FILE = "/opt/couchbase/var/lib/couchbase/config/config.dat"
COOKIE = "what nodes know each other by"
POOL, LOCK, TURN = ThreadPoolExecutor(32), threading.RLock(), threading.Lock()
START = time.monotonic()


class Answer(Exception):
    """Ends a request with an HTTP status and a response body."""


def no(status, reply):
    raise Answer(status, reply)


def ask(host, act, seconds=2, **what):
    """Calls another node. Returns {} if it does not respond."""
    if host == NODE.name:
        return getattr(NODE, act)(**what)
    request = Request(f"http://{host}:21100/{act}", json.dumps(what).encode(), {"Cookie": COOKIE})
    try:
        with urlopen(request, timeout=seconds) as answer:
            return json.load(answer)
    except OSError:
        return {}


def ask_all(hosts, act, **what):
    hosts = [host for host in hosts if NODE.sees(host)]
    return dict(zip(hosts, POOL.map(lambda host: ask(host, act, **what), hosts)))


def is_majority(some, nodes):
    return 2 * len(set(some) & set(nodes)) > len(nodes)


class Node:
    """`accepted` and `chosen` are pairs of ballot number and cluster state: the value that this
    node accepted, and the value that a majority accepted."""

    def __init__(self):
        self.name, self.uuid, self.login, self.is_engaged = (
            "cb.local",
            os.urandom(16).hex(),
            "",
            False,
        )
        self.promised, self.accepted, self.chosen = 0, [0, None], [0, None]
        self.seen = {}
        if os.path.exists(FILE):
            with open(FILE) as file:
                vars(self).update(json.load(file))
        self.save()

    def save(self, **fresh):
        fields = {key: value for key, value in vars(self).items() if key != "seen"}
        with open(FILE + ".new", "w") as file:
            json.dump(fresh or fields, file)
        os.rename(FILE + ".new", FILE)

    @property
    def cluster(self):
        return self.chosen[1]

    def sees(self, host):
        return host == self.name or time.monotonic() - self.seen.get(host, -9) < 3

    def promise(self, number):
        with LOCK:
            if not self.cluster or number <= self.promised:
                return {}
            self.promised = number
            self.save()
            return {"accepted": self.accepted}

    def accept(self, number, cluster):
        with LOCK:
            if number < self.promised or not (self.cluster or self.is_engaged):
                return {}
            self.promised, self.accepted = number, [number, cluster]
            self.save()
            return {"is_kept": True}

    def learn(self, number, cluster):
        with LOCK:
            if number > self.chosen[0] and (self.cluster or self.is_engaged):
                self.chosen = [number, cluster]
                self.accepted = max(self.accepted, self.chosen, key=lambda it: it[0])
                self.is_engaged = False
                self.save()
                if self.name not in cluster["nodes"]:
                    self.forget()
            return {}

    def forget(self):
        """Resets a removed node to the uninitialized state, without a password."""
        self.save(login="")
        os.execv(sys.executable, sys.orig_argv)

    def hear(self, sender):
        """Records a heartbeat. Returns this node's state and whether the sender is a member."""
        cluster = self.cluster or {"uuid": "", "nodes": [sender]}
        is_node = sender in cluster["nodes"]
        return {"number": self.chosen[0], "uuid": cluster["uuid"], "isNode": is_node}

    def engage(self, name, login):
        """The first half of `addNode`."""
        with LOCK:
            if self.cluster:
                return {"error": "Node is already part of cluster."}
            if self.login not in ("", login):
                return {"error": "Authentication failed. Verify username and password."}
            self.name, self.login, self.is_engaged = name, login, True
            self.save()
            return {"uuid": self.uuid}

    def change(self, edit):
        """Applies `edit`, which may fail, to the latest cluster state and returns the result."""
        nodes = self.cluster["nodes"]
        for _ in range(20):
            with TURN:
                number = time.time_ns()
                reply = ask_all(nodes, "promise", number=number)
                known = {host: it["accepted"] for host, it in reply.items() if it}
                if is_majority(known, nodes):
                    _, cluster = max(known.values(), key=lambda it: it[0])
                    before, cluster = cluster["nodes"], json.loads(json.dumps(cluster))
                    if before.keys() == nodes.keys():
                        edit(cluster)
                        both = before.keys() | cluster["nodes"].keys()
                        reply = ask_all(both, "accept", number=number, cluster=cluster)
                        kept = [host for host, it in reply.items() if it]
                        if is_majority(kept, before) and is_majority(kept, cluster["nodes"]):
                            ask_all(both, "learn", number=number, cluster=cluster)
                            return cluster
                    nodes = before
            time.sleep(random.random() / 5)
        no(500, "Cannot safely perform this at the moment: quorum lost")

    def tend(self):
        """Monitors the other nodes. The first live node runs the pending tasks."""
        while True:
            time.sleep(0.5)
            if self.cluster:
                others = [host for host in self.cluster["nodes"] if host != self.name]
                list(POOL.map(self.watch, others))
                live = [host for host in self.cluster["nodes"] if self.sees(host)]
                if is_majority(live, self.cluster["nodes"]) and min(live) == self.name:
                    try:
                        self.do_what_is_due()
                    except Answer as error:
                        print(error, flush=True)

    def watch(self, host):
        reply = ask(host, "hear", 1, sender=self.name)
        number, cluster = self.chosen
        if reply.get("uuid") == cluster["uuid"]:
            self.seen[host] = time.monotonic()
            if reply["number"] > number and not reply["isNode"]:
                self.forget()
        if reply and reply["number"] < number:
            ask(host, "learn", number=number, cluster=cluster)

    def do_what_is_due(self):
        cluster, now = self.cluster, time.monotonic()
        if cluster["rebalance"]:
            if time.time() > cluster["rebalance"]["end"]:
                self.change(end_rebalance)
            return
        active = [host for host, it in cluster["nodes"].items() if it["state"] == "active"]
        dead = [host for host in active if not self.sees(host)]
        rule = cluster["pages"]["autoFailover"]
        is_late = dead and now - self.seen.get(dead[0], START) > rule["timeout"]
        if len(dead) == 1 and is_late and rule["enabled"] and rule["count"] < rule["maxCount"]:
            self.change(lambda it: fail_over(it, dead[0], 1))


def fail_over(cluster, host, automatic=0):
    node = cluster["nodes"][host]
    node["state"] == "active" or no(400, "Inactive server given.")
    cluster["rebalance"] and no(503, "Rebalance running.")
    for bucket in cluster["buckets"].values():
        if automatic and 2 * len(set(bucket["servers"]) - {host}) <= bucket["copies"]:
            no(500, "cannot preserve the durability majority")
        bucket["servers"] = [server for server in bucket["servers"] if server != host]
    node["state"] = "inactiveFailed"
    cluster["pages"]["autoFailover"]["count"] += automatic


def end_rebalance(cluster):
    leaving, nodes = cluster["rebalance"]["leaving"], cluster["nodes"]
    cluster["rebalance"] = None
    if all(map(NODE.sees, nodes)):
        cluster["nodes"] = {
            host: {**node, "state": "active", "recovery": "none"}
            for host, node in nodes.items()
            if host not in leaving
        }
        for bucket in cluster["buckets"].values():
            bucket.update(servers=[*cluster["nodes"]], copies=bucket["replicaNumber"] + 1)
        cluster["pages"]["autoFailover"]["count"] = 0


NODE = Node()

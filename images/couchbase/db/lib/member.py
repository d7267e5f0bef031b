"""The Couchbase verbs. Each call reads the current node list from a server that has quorum."""

import os

import sdk
from couchbase import Refused, call
from sdk import done, env, fail, holds, later, members, memory, pending, refuse, secret, settings

SELF, LOCAL = env["DB_SELF_NAME"], "127.0.0.1"
SERVICES = "kv,n1ql,index"
BUCKET = "/pools/default/buckets/app"
# REST endpoints with cluster-wide settings, and the API names of settings that differ from ours.
PAGES = ["/pools/default", BUCKET, "/settings/autoFailover", "/settings/rebalance"]
PAGES += ["/settings/querySettings", "/settings/indexes"]
NAMES = {"autoFailoverTimeout": "timeout", "bucketRamQuota": "ramQuota"}
SMALLEST_MEMORY_MIB = 2560
# The default quotas and the maximum of their sum, in percent of the memory limit. The rest is
# reserved for other processes and the page cache.
DEFAULT_PERCENT = {"memoryQuota": 40, "indexMemoryQuota": 10}
MAXIMUM_PERCENT = 70


class Cluster:
    """One server's view of the cluster. It has no nodes if the server has not joined a cluster."""

    def __init__(self, host=LOCAL, seconds=5):
        self.host = host
        try:
            reply = call("GET", "/pools/default", host=host, seconds=seconds)
        except Refused as error:
            if error.status != 404:
                raise
            reply = {}
        self.is_open = not reply  # no password yet, so any client can initialize it
        nodes = reply["nodes"] if reply.get("clusterName") else []
        self.nodes = {node["hostname"].rsplit(":", 1)[0]: node for node in nodes}
        self.away = [name for name, node in self.nodes.items() if node["status"] != "healthy"]
        active = [name for name, it in self.nodes.items() if it["clusterMembership"] == "active"]
        self.idle = [name for name in self.nodes if name in self.away or name not in active]
        # Only active nodes vote, also while they read their data (`warmup`).
        silent = [name for name in active if self.nodes[name]["status"] == "unhealthy"]
        self.has_majority = 2 * len(silent) < len(active)
        self.is_moving = reply.get("rebalanceStatus", "none") != "none"
        self.is_balanced = reply.get("balanced", False)
        self.data_quota = reply.get("memoryQuota", 0)

    def get(self, path):
        return call("GET", path, host=self.host)

    def post(self, path, form, seconds=25):
        call("POST", path, form, host=self.host, seconds=seconds)

    def buckets(self):
        listed = self.get("/pools/default/buckets")
        if not isinstance(listed, list):  # the connection closed before the body
            raise ConnectionResetError(f"{self.host} returned no list of buckets")
        return {bucket["name"]: bucket for bucket in listed}


def cluster(hosts=(LOCAL,)):
    """Returns the view of the first of these servers that has quorum."""
    for host in hosts:
        try:
            seen = Cluster(host, 3)
        except (OSError, Refused):
            continue
        if seen.has_majority:
            return seen
    later("no reachable Couchbase server has quorum")


def inside():
    """Returns another member's view, because the local one may predate this node's failover."""
    present = [one["name"] for one in members() if one["state"] == "joined"]
    return cluster([name for name in present if name != SELF] or [LOCAL])


def backups():
    """Imports the module lazily to keep polls cheap."""
    import backups

    return backups


def backup():
    backups().backup()


def restore():
    backups().restore()


def link():
    import link

    return link


def link_apply():
    link().apply()


def link_status():
    link().status()


def role():
    try:
        seen = Cluster(seconds=2)
        serves = SELF in seen.nodes and SELF not in seen.idle and seen.has_majority
    except (OSError, Refused):
        serves = False
    done(output={"role": "peer" if serves else "unknown", "writable": serves})


def report(*args, **fields):
    """Exits `health`. The operator refuses to lower the memory limit below the reported minimum."""
    sdk.report(*args, **fields, minimumMemoryBytes=minimum_memory_mib(settings("live")) << 20)


def health():
    try:
        seen = Cluster(seconds=3)
    except ConnectionRefusedError:
        report("unknown", "Loading", "Couchbase is starting", "starting")
    except TimeoutError as error:
        report("unknown", "NoAnswer", str(error), "hung")
    except (OSError, Refused) as error:
        report("unknown", "NoAccess", str(error))
    own = seen.nodes.get(SELF)
    if not own:
        report("unknown", "NotAMember", "the Couchbase node has not joined a cluster yet")
    if not seen.has_majority:
        report(
            "noQuorum",
            "NoMajority",
            f"Couchbase has no quorum: cannot reach {', '.join(seen.away)}",
        )
    if own["clusterMembership"] != "active":
        # Only `post-start` recovers a member that was failed over while it was running.
        is_forgotten = int(own["uptime"]) > 180 and not seen.is_moving and not seen.away
        process = "hung" if is_forgotten else "up"
        report(
            "degraded",
            "NotActive",
            "the Couchbase node is not an active cluster member: it was "
            "failed over or is still joining",
            process,
            False,
        )
    if own["status"] != "healthy":
        report("degraded", "WarmingUp", "the Couchbase node is loading its data", ready=False)
    if seen.idle:
        report(
            "degraded",
            "MembersMissing",
            f"these Couchbase nodes are unavailable: {', '.join(seen.idle)}",
        )
    if not seen.is_balanced:
        report(
            "degraded",
            "NotBalanced",
            "the Couchbase cluster is unbalanced until a rebalance completes",
        )
    report("ok")


def prepare():
    if os.path.exists("/opt/couchbase/var/lib/couchbase/config/config.dat"):
        holds("existing")
    holds(
        "unreadable" if env["DB_VOLUME_STARTED"] == "true" else "fresh",
        "Couchbase's configuration file config.dat is missing from the volume",
    )


def minimum_memory_mib(given):
    """Returns the lowest memory limit that fits the explicit quotas beside the default ones."""

    def limit_for(quota, percent):
        return -(-quota * 100 // percent)  # rounded up

    explicit_mib = sum(given.get(key) or 0 for key in DEFAULT_PERCENT)
    default_percent = sum(it for key, it in DEFAULT_PERCENT.items() if not given.get(key))
    limits = [SMALLEST_MEMORY_MIB, limit_for(explicit_mib, MAXIMUM_PERCENT - default_percent)]
    if given.get("bucketRamQuota") and not given.get("memoryQuota"):
        limits.append(limit_for(given["bucketRamQuota"], DEFAULT_PERCENT["memoryQuota"]))
    return max(limits)


def quotas():
    """Returns the data, index and bucket quotas in MiB."""
    size, given = memory(SMALLEST_MEMORY_MIB << 20) >> 20 or SMALLEST_MEMORY_MIB, settings("live")
    data, index = (given[key] or size * it // 100 for key, it in DEFAULT_PERCENT.items())
    bucket = given["bucketRamQuota"] or data // 2
    if bucket > data:
        text = (
            f"bucketRamQuota ({bucket}) exceeds memoryQuota ({data}). Lower bucketRamQuota, or "
            "raise memoryQuota"
        )
        fail(20, "InvalidConfig", text)
    if size < (needed := minimum_memory_mib(given)):
        text = (
            f"memoryQuota ({data}) and indexMemoryQuota ({index}) together must not exceed "
            f"{MAXIMUM_PERCENT}% of the memory limit. Lower them, or raise "
            f"spec.resources.limits.memory to at least {needed}Mi"
        )
        fail(20, "InvalidConfig", text)
    return data, index, bucket


def render():
    quotas()  # refuses too little memory and excessive quotas
    # For the exporter of metrics.
    password = {"path": "/run/db/secrets/system/current", "content": "${secret:system}"}
    environment = {"DB_SECRETS": "/run/db/secrets"}
    done(output={"argv": ["/db/lib/start", SELF], "env": environment, "files": [password]})


def claim(path="/settings/web", **form):
    """Sets the administrator's password on an uninitialized server."""
    login = {"username": "backlot", "password": secret("system"), "port": "SAME"}
    call("POST", path, {**form, **login}, seconds=60)


def found():
    """Bootstraps the cluster. Called repeatedly, because some steps are asynchronous."""
    data, index, ram = quotas()
    if Cluster().is_open:
        form = {"hostname": SELF, "clusterName": env["DB_ENGINE_NAME"], "services": SERVICES}
        form |= {"memoryQuota": data, "indexMemoryQuota": index, "indexerStorageMode": "plasma"}
        claim("/clusterInit", sendStats="false", **form)
    seen = cluster()
    if "app" not in seen.buckets():
        form = settings("immutable", typed=False)
        del form["replicas"]  # one node has none
        form |= {"name": "app", "bucketType": "couchbase", "ramQuota": ram}
        form |= {"replicaNumber": 0, "durabilityMinLevel": "persistToMajority"}
        seen.post("/pools/default/buckets", form)
    if {node["status"] for node in seen.buckets()["app"]["nodes"]} != {"healthy"}:
        pending("waiting for the default bucket 'app' to become ready", 0.8)
    backups().load(seen)
    user = {"password": secret("app"), "roles": "bucket_full_access[app]"}
    call("PUT", "/settings/rbac/users/local/app", user)
    done(output={"engineId": seen.nodes[SELF]["nodeUUID"]})


def post_start():
    """Recovers a member that was failed over. `health` reports when it is ready again."""
    if Cluster().is_open:
        if env["DB_FOUNDED"] == "true":  # otherwise a password would block `found`
            claim()
        done()
    seen = inside()
    state = seen.nodes.get(SELF, {}).get("clusterMembership", "removed")
    if state == "inactiveFailed" and seen.is_moving:
        later(
            "the Couchbase node was failed over and will be recovered after the current rebalance"
        )
    if state.startswith("inactive") and not seen.is_moving:
        start_rebalance(seen)
    done()


def join():
    own = Cluster()
    if own.is_open:
        claim()
    seen = inside()
    node = seen.nodes.get(SELF)
    if SELF in seen.away and not own.nodes:
        # After an interrupted join or a lost volume, the stale node has to be removed first.
        remove(seen, SELF)
    if not node:
        if own.nodes:
            later("waiting for the Couchbase node to detect its removal from the cluster")
        # addNode requires TLS. The credentials are those that `claim` set.
        form = {"hostname": f"https://{SELF}:18091", "services": SERVICES}
        form |= {"user": "backlot", "password": secret("system")}
        seen.post("/controller/addNode", form, 60)
        pending("the Couchbase node was added to the cluster and is waiting for a rebalance", 0.2)
    if env.get("DB_LINK_ROLE"):
        link().set_address(node)  # before it has data that the peer must reach
    if node["clusterMembership"] != "active" or seen.is_moving:
        spread(seen)
    done(output={"engineId": node["nodeUUID"]})


def start_rebalance(seen, leaving=None):
    """Recovers failed-over nodes first, because a rebalance would silently remove them."""
    if seen.away:
        later(f"cannot rebalance until these nodes recover or are removed: {', '.join(seen.away)}")
    for name, node in seen.nodes.items():
        state, recovery = node["clusterMembership"], node["recoveryType"]
        if name != leaving and (state == "inactiveFailed" or recovery != "none"):
            # Try delta recovery first, and full recovery if that has failed.
            kind = "delta" if recovery == "none" else "full"
            form = {"otpNode": node["otpNode"], "recoveryType": kind}
            seen.post("/controller/setRecoveryType", form)
    known = ",".join(node["otpNode"] for node in seen.nodes.values())
    ejected = seen.nodes[leaving]["otpNode"] if leaving else ""
    try:
        seen.post("/controller/rebalance", {"knownNodes": known, "ejectedNodes": ejected})
    except Refused as error:
        later(f"the Couchbase rebalance did not start: {error}")


def spread(seen, leaving=None):
    """Returns when all nodes are active and have their share of the data."""
    if seen.is_moving:
        tasks = [it for it in seen.get("/pools/default/tasks") if it["type"] == "rebalance"]
        percent = max((task.get("progress", 0) for task in tasks), default=0)
        pending("a Couchbase rebalance is running", min(percent / 100, 0.95))
    bucket = seen.buckets().get("app")
    # As many replicas as were asked for and the members can hold. A durable bucket takes its first
    # one only when it is on two nodes.
    wanted = min(settings("immutable")["replicas"], len(seen.nodes) - bool(leaving) - 1)
    may_change = bucket and (not wanted or len(bucket["nodes"]) > 1)
    if may_change and bucket["replicaNumber"] != wanted:
        seen.post(BUCKET, {"replicaNumber": wanted})
        pending("changing the replica count of bucket 'app'", 0.05)
    if leaving or seen.idle or not seen.is_balanced:
        start_rebalance(seen, leaving)
        pending("a Couchbase rebalance has started", 0.1)


def rebalance():
    spread(cluster())
    done()


def remove(seen, name):
    """Removes an unavailable node. An acknowledged write is on a majority of the copies, so it may
    be lost if fewer than half of them remain."""
    node = seen.nodes[name]
    if node["clusterMembership"] == "active":
        for bucket, it in seen.buckets().items():
            layout = it.get("vBucketServerMap", {"serverList": [], "vBucketMap": []})
            hosts = [server.rsplit(":", 1)[0] for server in layout["serverList"]]
            for chain in layout["vBucketMap"]:
                copies = {hosts[index] for index in chain if index >= 0}
                if name in copies and 2 * len(copies - {name, *seen.away}) < len(chain):
                    reason = f"too few copies of its data would be left without node {name}"
                    refuse((f"bucket {bucket}", reason, "Recover the unavailable nodes first"))
        seen.post("/controller/failOver", {"otpNode": node["otpNode"]}, 50)
    seen.post("/controller/ejectNode", {"otpNode": node["otpNode"]})
    pending("removing the node from the Couchbase cluster", 0.9)


def forget():
    """Removes a member. If it is running, a rebalance moves its data first."""
    seen, name = cluster(), env["DB_SUBJECT_NAME"]
    if name not in seen.nodes:
        done()
    if name in seen.away:
        remove(seen, name)
    left = len(seen.nodes) - 1
    for bucket, it in seen.buckets().items():
        if bucket != "app" and it["replicaNumber"] >= left:
            reason = (
                f"its replica count is {it['replicaNumber']}, which requires more members than "
                f"the {left} that would remain"
            )
            refuse((f"bucket {bucket}", reason, "Reduce the bucket's replica count first"))
    spread(seen, name)


def membership():
    ids, rows = {one["name"]: one["id"] for one in members()}, []
    for name, node in cluster().nodes.items():
        is_active, is_up = node["clusterMembership"] == "active", node["status"] != "unhealthy"
        row = {"id": ids.get(name), "engineId": node["nodeUUID"], "vote": is_active, "up": is_up}
        rows.append(row)
    done(output={"members": rows})


def can_disrupt():
    """Allows one member at a time, if all others are available. Its data stays on its volume."""
    seen, names = cluster(), {one["id"]: one["name"] for one in members()}
    asked = env.get("DB_PARAM_MEMBERS", env["DB_SELF_ID"]).split()
    others = [name for name in seen.idle if name != names.get(asked[0])]
    blockers = [
        (name, "the Couchbase node is unavailable", "Recover it before disrupting another member")
        for name in others
    ]
    if seen.is_moving:
        blockers.append(
            ("rebalance", "Couchbase is moving data between nodes", "Wait for it to finish")
        )
    done(output={"allowed": [] if blockers else asked[:1]}, blockers=blockers)


def reconfigure():
    """Applies each setting through the REST endpoint that lists it."""
    seen, given = cluster(), settings("live", typed=False)
    if env.get("DB_VOLUME_RESTORED") == "true":
        backups().make_durable(seen)
    data, index, ram = quotas()
    wanted = {NAMES.get(key, key): value for key, value in given.items()}
    wanted |= {"memoryQuota": data, "indexMemoryQuota": index, "ramQuota": ram}
    wanted |= {"enabled": True, "failoverPreserveDurabilityMajority": True}

    def read(page):
        reply = seen.get(page)
        if page == BUCKET:
            reply["ramQuota"] = reply["quota"]["rawRAM"] >> 20
        return {key: str(reply[key]).lower() for key in wanted if key in reply}

    pages = [page for page in PAGES if page != BUCKET or "app" in seen.buckets()]
    if data < seen.data_quota:
        pages.reverse()  # lower the bucket quota before the cluster quota
    values, has_changed = {}, False
    for page in pages:
        form = {key: str(wanted[key]).lower() for key in read(page)}
        if read(page) != form:
            seen.post(page, form)
            has_changed = True
        values |= read(page)
    done(has_changed, {"values": {key: values.get(NAMES.get(key, key)) for key in given}})

"""Simulates XDCR with its users and alternate addresses, based on ns_server and goxdcr.

Upstream function names are in parentheses. Documents are sent with an invented call, but with the
same node, port and credentials as in real XDCR."""

import json
import re
import time
import zlib
from base64 import b64encode
from hashlib import sha256
from http.client import HTTPException
from urllib.request import Request, urlopen

from node import NODE, Answer, no

# The REST endpoints that each role may call (menelaus_roles).
LOOKS = ["GET pools", "GET pools/default", "GET pools/default/buckets/app"]
LOOKS += ["GET pools/default/buckets/app/scopes"]
ROLES = {
    "bucket_full_access[app]": LOOKS,
    "data_monitoring[app]": [*LOOKS, "GET pools/default/tasks"],
    "replication_target[app]": [*LOOKS, "POST _goxdcr/_pre_replicate/app"],
}
# This node's state for each replication.
INFOS, SENT = {}, {}


def digest(password):
    return sha256(password.encode()).hexdigest()


def owner(key, servers):
    return servers[zlib.crc32(key.encode()) % len(servers)]


def remote(reference, path, address=None, body=None):
    """Simulates the worst case for identically named clusters: host names resolve locally."""
    host, port = (address or reference["hostname"]).split(":")
    url = f"http://{host if host.startswith('127.') else '127.0.0.1'}:{port}{path}"
    login = b64encode(f"{reference['username']}:{reference['password']}".encode()).decode()
    body = None if body is None else json.dumps(body).encode()
    try:
        with urlopen(Request(url, body, {"Authorization": f"Basic {login}"}), timeout=10) as answer:
            return json.load(answer)
    except (OSError, HTTPException, ValueError) as error:
        no(400, {"_": f"{host}:{port}{path}: {error}"})


def addresses(reference, nodes):
    """Returns the REST and data addresses by vBucket map name. A missing alternate address is
    silently ignored (checkIfHostnameIsAlternate, GetHostAddrFromNodeInfo, TranslateKvVbMap)."""
    own, external = {}, {}
    for node in nodes:
        host, ports = node["hostname"].split(":")[0], {"mgmt": 8091, "kv": 11210}
        other = node.get("alternateAddresses", {}).get("external", {"hostname": host, "ports": {}})
        own[f"{host}:11210"] = [f"{host}:{port}" for port in ports.values()]
        ports |= other["ports"]
        external[f"{host}:11210"] = [f"{other['hostname']}:{port}" for port in ports.values()]
    is_meant = any(rest == reference["hostname"] for rest, _ in external.values())
    mode = reference.get("network_type")
    return external if mode == "external" or (not mode and is_meant) else own


def send(reference, cluster, keys):
    """Every target node must respond, even if there are no documents for it."""
    remote(reference, "/pools")["uuid"] == reference["uuid"] or no(400, "UUID does not match")
    bucket = remote(reference, "/pools/default/buckets/app")
    servers = bucket["vBucketServerMap"]["serverList"]
    for server, (rest, data) in addresses(reference, bucket["nodes"]).items():
        remote(reference, "/_goxdcr/_pre_replicate/app", rest, {})
        its = [key for key in keys if owner(key, servers) == server]
        batch = {key: [cluster["revisions"][key], cluster["documents"][key]] for key in its}
        remote(reference, "/stand-in/set-with-meta", data, batch)


def receive(batch):
    """The version that was changed more often wins, then the later (`seqno`)."""

    def store(cluster):
        for key, (revision, document) in batch.items():
            owner(key, cluster["buckets"]["app"]["servers"]) == NODE.name or no(400, "not mine")
            if revision > cluster["revisions"].get(key, []):
                cluster["revisions"][key], cluster["documents"][key] = revision, document

    batch and NODE.change(store)


def info(name, status=0, sent=0, left=0, errors=()):
    """All is 0 before a pipeline has started (GetReadOnlyOverviewStats)."""
    stats = {"pipeline_status": status, "docs_processed": sent, "changes_left": left}
    return {"Id": name, "StatsMap": stats, "ErrorList": [{"ErrorMsg": it} for it in errors]}


def infos():
    return [INFOS.get(name) or info(name) for name in NODE.cluster["replications"]]


def tasks():
    """Always `running` (build_xdcr_tasks). The real count is the sum of all nodes'."""
    task = {"type": "xdcr", "status": "running"}
    return [
        {**task, "id": it["Id"], "changesLeft": it["StatsMap"]["changes_left"]} for it in infos()
    ]


def replicate():
    """Each node sends the documents that it is active for, and none twice."""
    while True:
        time.sleep(2)
        cluster = NODE.cluster or {"replications": {}}
        for name in INFOS.keys() - cluster["replications"].keys():
            del INFOS[name], SENT[name]
        for name, target in cluster["replications"].items():
            sent, servers = SENT.setdefault(name, {}), cluster["buckets"]["app"]["servers"]
            due = {
                key: revision
                for key, revision in cluster["revisions"].items()
                if owner(key, servers) == NODE.name and sent.get(key) != revision
            }
            try:
                send(cluster["references"][target], cluster, due)
                sent.update(due)
                status, left, errors = 1, 0, []
            except Answer as error:
                status, left, errors = 2, len(due), [str(error.args[1])]
            INFOS[name] = info(name, status, sum(it[0] for it in sent.values()), left, errors)


def need(form, *keys):
    for key in keys:
        form.get(key) or no(400, {key: "is missing"})


def add_reference(form):
    """(DecodeRemoteClusterRequest, validateAddRemoteCluster)"""
    need(form, "name", "hostname", "username", "password")
    re.fullmatch(r"[\w.%-]+", form["name"]) or no(400, {"name": "is invalid"})
    form.get("network_type", "") in ("", "external", "default") or no(400, "invalid network_type")
    uuid = remote(form, "/pools")["uuid"]
    if form.get("restrictHostnameReplace", "0") == "0":  # (replaceHostNameUsingList)
        nodes = [it[0] for it in addresses(form, remote(form, "/pools/default")["nodes"]).values()]
        form["hostname"] = form["hostname"] if form["hostname"] in nodes else min(nodes)

    def add(cluster):
        known = cluster["references"]
        form["name"] in known and no(400, {"_": "Duplicate cluster names are not allowed"})
        if any(it["uuid"] == uuid for it in known.values()):
            no(400, {"_": "Cluster reference to the same cluster already exists"})
        known[form["name"]] = {**form, "uuid": uuid}

    NODE.change(add)


def delete_reference(cluster, name):
    name in cluster["replications"].values() and no(400, {"_": "it is referenced by replications"})
    cluster["references"].pop(name, None) or no(400, {"_": "unknown remote cluster"})


def add_replication(form):
    """(DecodeCreateReplicationRequest, ValidateNewReplicationSpec)"""
    need(form, "fromBucket", "toCluster", "toBucket")
    form.get("replicationType") == "continuous" or no(400, {"replicationType": "is invalid"})
    for key in ("retryOnRemoteAuthErrMaxWaitSec", "retryOnErrExceptAuthErrMaxWaitSec"):
        1 <= int(form.get(key, 360)) <= 86400 or no(400, {key: "is out of range"})
    reference = NODE.cluster["references"].get(form["toCluster"]) or no(400, "unknown cluster")
    source = NODE.cluster["buckets"].get(form["fromBucket"]) or no(400, "unknown bucket")
    target = remote(reference, f"/pools/default/buckets/{form['toBucket']}")
    if len({it.get("conflictResolutionType", "seqno") for it in (source, target)}) > 1:
        no(400, "the buckets differ in their conflict resolution")
    name = f"{reference['uuid']}/{form['fromBucket']}/{form['toBucket']}"

    def add(cluster):
        form["toCluster"] in cluster["references"] or no(400, "unknown cluster")
        name in cluster["replications"] and no(400, "the replication already exists")
        cluster["replications"][name] = form["toCluster"]

    NODE.change(add)


def route(method, path, form):
    cluster, change = NODE.cluster, NODE.change
    match [method, *path]:
        case ["GET", "settings", "rbac", "users", "local"]:
            return [{"id": name, "roles": [it["role"]]} for name, it in cluster["users"].items()]
        case ["PUT", "settings", "rbac", "users", "local", name]:
            is_valid = form["roles"] in ROLES and len(name) <= 128 and len(form["password"]) >= 6
            is_valid or no(400, "invalid roles, name or password")
            user = {"digest": digest(form["password"]), "role": form["roles"]}
            change(lambda it: it["users"].update({name: user}))
        case ["DELETE", "settings", "rbac", "users", "local", name]:
            change(lambda it: it["users"].pop(name, None) or no(404, "User was not found."))
        case ["GET", "settings", "rbac", "groups"]:
            return [{**it, "id": name, "roles": []} for name, it in cluster["groups"].items()]
        case ["PUT", "settings", "rbac", "groups", name]:  # (put_group_validators)
            "roles" in form or no(400, {"errors": {"roles": "The value must be supplied"}})
            change(lambda it: it["groups"].update({name: form}))
        case ["GET", "pools", "default", "buckets", "app", "scopes"]:
            default = {"name": "_default", "uid": "0"}
            return {"uid": "0", "scopes": [{**default, "collections": [default]}]}
        case ["PUT", "node", "controller", "setupAlternateAddresses", "external"]:
            host = form.pop("hostname", None) or no(400, "hostname should be specified")
            set(form) <= {"mgmt", "kv"} or no(400, "No such port.")
            external = {"hostname": host, "ports": {key: int(it) for key, it in form.items()}}
            change(lambda it: it["nodes"][NODE.name].update(external=external))
        case ["DELETE", "node", "controller", "setupAlternateAddresses", "external"]:
            change(lambda it: it["nodes"][NODE.name].pop("external", None))
        case ["GET", "pools", "default", "remoteClusters"]:
            shown = ("name", "uuid", "hostname", "username")
            return [{key: it[key] for key in shown} for it in cluster["references"].values()]
        case ["POST", "pools", "default", "remoteClusters"]:
            add_reference(form)
        case ["DELETE", "pools", "default", "remoteClusters", name]:
            change(lambda it: delete_reference(it, name))
        case ["GET", "pools", "default", "replications"]:
            return [{"id": name} for name in cluster["replications"]]
        case ["POST", "controller", "createReplication"]:
            add_replication(form)
        case ["DELETE", "controller", "cancelXDCR", name]:
            change(lambda it: it["replications"].pop(name, None) or no(400, "not found"))
        case ["POST", "_goxdcr", "_pre_replicate", "app"]:
            return {}
        case _:
            no(404, "Object Not Found")

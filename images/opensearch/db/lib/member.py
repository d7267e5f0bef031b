"""The verbs of one member, and what all verbs share: the client, and settings."""

import json
import os
from binascii import b2a_base64
from socket import create_connection

from sdk import done, env, members, memory, report, settings, table

CONFIG, TEMPLATES = "/run/db/config", "/db/lib/config"
PORT = 9201  # the server's own, on loopback; the relay has 9200
CHOSEN = "cluster.metadata.replicas."  # by index UUID: replica counts that users chose
COPIES = "backlot-copies"  # the template `copies` as a component, for declared templates


class Refused(Exception):
    """The server says no."""


class Busy(Refused):
    """It has no manager, or too much to do."""


class Denied(Refused):
    """It does not take the password."""


def login_of(name, version):
    try:
        with open(f"{env['DB_SECRETS']}/{name}/{version}", encoding="utf-8") as file:
            return f"{name}:{file.read().strip()}"
    except FileNotFoundError:
        return None


def as_admin(request):
    """In a rotation the server may be a phase away, and it or the files may move on meanwhile."""
    for version in ("current", "next", "previous", "current"):
        try:
            if login := login_of("admin", version):
                return request(login)
        except Denied:
            pass
    raise Denied("401 the server takes no password of admin that this member has")


def dial(host, trusted):
    """To the own server, or to the relay of a host: with TLS, if there are authorities to trust."""
    connection = create_connection((host, 9200) if host else ("127.0.0.1", PORT), 2)
    if not (host and trusted):
        return connection
    import ssl

    connection.settimeout(4)
    return ssl.create_default_context(cadata=trusted).wrap_socket(connection, server_hostname=host)


def call(path, method="GET", body="", host=None, seconds=4, login=None, trusted=None):
    """The server's answer. An OSError means that there was none. Python's own clients would take
    too long to load for polls."""
    if not login:
        return as_admin(lambda it: call(path, method, body, host, seconds, it, trusted))
    token = b2a_base64(login.encode(), newline=False).decode()
    text = body if isinstance(body, str) else json.dumps(body)
    head = [f"{method} {path} HTTP/1.0", f"Authorization: Basic {token}"]
    head += ["Content-Type: application/json", f"Content-Length: {len(text)}", "", text]
    with dial(host, trusted) as connection:
        connection.settimeout(seconds)
        connection.sendall("\r\n".join(head).encode())
        head, _, content = connection.makefile("rb").read().partition(b"\r\n\r\n")
    if b"content-length: %d" % len(content) not in head.lower().split(b"\r\n"):
        raise ConnectionResetError("the server ends")
    status = head[9:12].decode()
    if status[0] != "2":
        kind = {"401": Denied, "429": Busy, "503": Busy}.get(status, Refused)
        raise kind(f"{status} {content[:400].decode()}")
    return json.loads(content or "{}")


def observe():
    """What the own server knows. No index is called `-`: of the metadata comes only what is not an
    index's. Block 12 is that of indices on a nearly full disk."""
    path = "/_cluster/state/cluster_manager_node,version,nodes,blocks,metadata/-?local=true"
    fields = "*_node,version,nodes.*.name,blocks.global,blocks.indices.*.12,metadata.*.term"
    state = {"blocks": {}, **call(f"{path}&ignore_unavailable=true&filter_path={fields}")}
    blocks = state["blocks"].get("global", {}).values()
    return {**state, "writable": not any("write" in one["levels"] for one in blocks)}


def role():
    try:
        state = observe()
        manager = state["nodes"][state["cluster_manager_node"]]["name"]
    except (OSError, Refused, KeyError):
        done(output={"role": "unknown", "writable": False})
    name = "leader" if manager == env["DB_SELF_ID"] else "follower"
    told = {"role": name, "writable": state["writable"]}
    term = state["metadata"]["cluster_coordination"]["term"]
    done(output={**told, "term": term, "position": {"offset": state["version"]}})


def health():
    try:
        state = observe()
        told = call("/_cluster/health?local=true")
    except ConnectionRefusedError:
        report("unknown", "Loading", "the server does not listen yet", "starting")
    except OSError as error:
        report("unknown", "NoAnswer", str(error), "hung")
    except Refused as error:
        if "not initialized" in str(error):
            why = "accounts are not read yet: they need a majority, and a copy of their index"
            report("unknown", "NoAccounts", why, "starting")
        report("unknown", "Refused", str(error))
    if not state.get("cluster_manager_node"):
        is_member = env["DB_SELF_STATE"] in ("joined", "leaving")
        why = "no manager is known: a majority of the members must reach each other"
        report("noQuorum" if is_member else "unknown", "NoManager", why)
    if not state["writable"]:
        report("unknown", "Blocked", "the whole cluster is blocked, or reads its state")
    try:
        dial("127.0.0.1", None).close()
    except OSError as error:
        report("unknown", "NoRelay", f"the port for clients is closed, or full: {error}")
    lacks = f"{told['unassigned_shards']} copies of shards are not there"
    is_red = told["status"] == "red"
    lost = f"{told['unassigned_shards']} shards are unassigned, including a primary"
    if "indices" in state["blocks"]:
        full = "a volume is nearly full; raise spec.storage.size"
        if is_red:
            both = {"reasons": ["ShardsLost", "WritesBlocked"], "message": f"{lost}, and {full}"}
            done(output={"process": "up", "ready": True, "cluster": "partlyLost", **both})
        report("degraded", "WritesBlocked", full)
    if is_red:
        report("partlyLost", "ShardsLost", lost)
    if told["status"] == "yellow":
        report("degraded", "CopiesMissing", lacks)
    joined = sum(one["state"] == "joined" for one in members())
    if told["number_of_nodes"] < joined:
        report("degraded", "MembersMissing", f"not all of the {joined} members serve")
    report("ok")


def plain(apply):
    """Settings as the server wants them, with their unit."""
    units, rows = {"bytes": "b", "duration": "ms"}, table("DB_SETTINGS")
    given = {key: it[0] + units.get(kind, "") for key, _, kind, *it in rows if it}
    return {key: given.get(key) for key in settings(apply)}


def render():
    import relay

    limit, given, present = memory(640 << 20), plain("restart"), members()
    # Beside the heap: half as much for the network's buffers, 224 MiB for code and threads, 48 for
    # verbs, agent and exporter. A heap that does not fit is lowered: refused here, at a restart, it
    # would cost a member that was well.
    room = (limit or 40 << 30) - (272 << 20)
    usual = min(limit // 2, room * 2 // 3, 31 << 30) or 512 << 20
    heap = min(settings("restart")["heap"] or usual, room * 4 // 5)
    del given["heap"]
    for key, value in given.items():
        if value and key.startswith(("indices.", "http.max_content")):
            given[key] = f"{min(int(value[:-1]), heap // 4)}b"
    java = [f"-Xms{heap >> 10}k", f"-Xmx{heap >> 10}k", f"-XX:MaxDirectMemorySize={heap >> 11}k"]
    small = ["-XX:+UseParallelGC", "-XX:TieredStopAtLevel=1", "-XX:ReservedCodeCacheSize=64m"]
    large = ["-XX:+UseG1GC", "-XX:InitiatingHeapOccupancyPercent=30", "-XX:G1ReservePercent=25"]
    java += small if heap < 1 << 30 else large  # the server refuses the serial collector
    given["indices.breaker.total.use_real_memory"] = heap >= 1 << 30  # only G1 collects before it
    if cores := -(-int(env["DB_CPU_MILLIS"] or 0) // 1000):
        java.append(f"-XX:ActiveProcessorCount={cores}")

    given["node.name"] = env["DB_SELF_ID"]
    given |= {"cluster.name": env["DB_ENGINE_NAME"], "node.attr.zone": env["DB_SELF_ZONE"] or None}
    given["network.publish_host"] = env["DB_SELF_ADDRESS"] or None  # else 127.0.0.1 before IPv6
    given["http.publish_host"] = env["DB_SELF_NAME"]  # for clients that sniff: certificates have it
    if env["DB_FOUNDING"] == "true":  # an empty volume that names managers makes a cluster
        given["cluster.initial_cluster_manager_nodes"] = env["DB_SELF_ID"]

    files = {}
    for name in os.listdir(TEMPLATES):
        with open(f"{TEMPLATES}/{name}", encoding="utf-8") as file:
            files[name] = file.read()
    for key, value in given.items():
        if value is not None:
            files["opensearch.yml"] += f"{key}: {json.dumps(value)}\n"
    seeds = [one["name"] for one in present if one["state"] != "new"]
    files["unicast_hosts.txt"] = "\n".join(seeds)
    files = [{"path": f"{CONFIG}/{name}", "content": text} for name, text in files.items()]
    stage, variables = relay.rendered(limit, cores)
    done(output={"argv": ["/db/lib/start", *java], "env": variables, "files": [*files, stage]})

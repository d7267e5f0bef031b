"""Per-member verbs, and the HTTP client and settings that all verbs use."""

import json
import os
from binascii import b2a_base64
from socket import create_connection

import engine
from sdk import done, env, members, memory, report, settings, table, warn

CONFIG, TEMPLATES = "/run/db/config", "/db/lib/config"
PORT = 9201  # the server listens on loopback; the proxy listens on 9200
LEADER_NODE = f"{engine.LEADER}_node"
CHOSEN = "cluster.metadata.replicas."  # by index UUID: replica counts that users chose
COPIES = "backlot-copies"  # the template `copies` as a component, for declared templates


class Refused(Exception):
    """The server returned an error."""


class Busy(Refused):
    """The server has no leader or is overloaded."""


class Denied(Refused):
    """The server rejected the password."""


def login_of(name, version):
    try:
        with open(f"{env['DB_SECRETS']}/{name}/{version}", encoding="utf-8") as file:
            return f"{name}:{file.read().strip()}"
    except FileNotFoundError:
        return None


def as_admin(request):
    """Tries each admin password. During a rotation, the server and the secret files may be in
    different phases, and either may advance between attempts."""
    for version in ("current", "next", "previous", "current"):
        try:
            if login := login_of("admin", version):
                return request(login)
        except Denied:
            pass
    raise Denied("401 Unauthorized: the server rejected every admin password on this member")


def dial(host, trusted):
    """Connects to the local server or to a host's proxy. Uses TLS if `trusted` contains CAs."""
    connection = create_connection((host, 9200) if host else ("127.0.0.1", PORT), 2)
    if not (host and trusted):
        return connection
    import ssl

    connection.settimeout(4)
    return ssl.create_default_context(cadata=trusted).wrap_socket(connection, server_hostname=host)


def call(path, method="GET", body="", host=None, seconds=4, login=None, trusted=None):
    """Returns the parsed response, or raises OSError if there is none. Python's HTTP clients take
    too long to import for polling."""
    if not login:
        return as_admin(lambda it: call(path, method, body, host, seconds, it, trusted))
    token = b2a_base64(login.encode(), newline=False).decode()
    text = body if isinstance(body, str) else json.dumps(body)
    head = [f"{method} {path} HTTP/1.0", f"Authorization: Basic {token}"]
    head += ["Content-Type: application/json", f"Content-Length: {len(text)}", "", text]
    with dial(host, trusted) as connection, connection.makefile("rb") as stream:
        connection.settimeout(seconds)
        connection.sendall("\r\n".join(head).encode())
        status, content = engine.read_response(stream)
    if status[0] != "2":
        kind = {"401": Denied, "429": Busy, "503": Busy}.get(status, Refused)
        raise kind(f"{status} {content[:400].decode()}")
    return json.loads(content or "{}")


def observe():
    """Returns the local cluster state. No index is named `-`, so index metadata is omitted. Block
    12 is the flood-stage disk watermark block."""
    path = f"/_cluster/state/{LEADER_NODE},version,nodes,blocks,metadata/-?local=true"
    fields = f"{LEADER_NODE},version,nodes.*.name"
    fields += ",blocks.global,blocks.indices.*.12,metadata.*.term"
    return {"blocks": {}, **call(f"{path}&ignore_unavailable=true&filter_path={fields}")}


def role():
    try:
        state = observe()
        leader = state["nodes"][state[LEADER_NODE]]["name"]
    except (OSError, Refused, KeyError):
        done(output={"role": "unknown", "writable": False})
    name = "leader" if leader == env["DB_SELF_ID"] else "follower"
    response = {"role": name, "writable": engine.is_writable(state["blocks"])}
    term = state["metadata"]["cluster_coordination"]["term"]
    done(output={**response, "term": term, "position": {"offset": state["version"]}})


def check_binding():
    """Warns if `app` has changed its own password, which OpenSearch allows every user to do."""
    if login_of("app", "next") or login_of("app", "previous"):
        return  # A rotation is in progress.
    try:
        call("/", login=login_of("app", "current"), seconds=1)
    except Denied:
        remedy = (
            "To issue a new password, set spec.rotation.requestId to a new value and "
            "spec.rotation.overlap to 0s."
        )
        warn(f"The server rejects the password in the binding Secret. {remedy}")
    except (OSError, Refused):
        pass  # Other failures prove nothing about the password.


def health():
    try:
        state = observe()
        response = call("/_cluster/health?local=true")
    except ConnectionRefusedError:
        report(
            "unknown",
            "Loading",
            "the database server is starting and is not listening yet",
            "starting",
        )
    except OSError as error:
        report("unknown", "NoAnswer", str(error), "hung")
    except Refused as error:
        if starting := engine.startup_problem(str(error)):
            report("unknown", *starting, "starting")
        report("unknown", "Refused", str(error))
    if not state.get(LEADER_NODE):
        is_member = env["DB_SELF_STATE"] in ("joined", "leaving")
        why = f"no {engine.LEADER_TITLE} is elected: a majority of voting members must be connected"
        report("noQuorum" if is_member else "unknown", engine.NO_LEADER_REASON, why)
    if not engine.is_writable(state["blocks"]):
        report(
            "unknown",
            "Blocked",
            "a global cluster block prevents writes. See GET /_cluster/state/blocks",
        )
    try:
        dial("127.0.0.1", None).close()
    except OSError as error:
        report("unknown", "NoRelay", f"the client proxy is not accepting connections: {error}")
    if state["nodes"][state[LEADER_NODE]]["name"] == env["DB_SELF_ID"]:
        check_binding()
    unassigned = f"{response['unassigned_shards']} shard copies are unassigned"
    is_red = response["status"] == "red"
    lost = f"{response['unassigned_shards']} shards are unassigned, including a primary"
    if "indices" in state["blocks"]:
        full = "a volume is nearly full; raise spec.storage.size"
        if is_red:
            both = {"reasons": ["ShardsLost", "WritesBlocked"], "message": f"{lost}, and {full}"}
            done(output={"process": "up", "ready": True, "cluster": "partlyLost", **both})
        report("degraded", "WritesBlocked", full)
    if is_red:
        report("partlyLost", "ShardsLost", lost)
    if response["status"] == "yellow":
        report("degraded", "CopiesMissing", unassigned)
    joined = sum(one["state"] == "joined" for one in members())
    if response["number_of_nodes"] < joined:
        report(
            "degraded", "MembersMissing", f"not all {joined} members are connected to the cluster"
        )
    report("ok")


def server_settings(apply):
    """Returns settings in the server's format, including units."""
    units, values = {"bytes": "b", "duration": "ms"}, {}
    for key, when, kind, *value in table("DB_SETTINGS"):
        if when == apply:
            unit = "%" if key in engine.PERCENT_SETTINGS else units.get(kind, "")
            values[key] = value[0] + unit if value else None
    return values


def seeds():
    return "\n".join(one["name"] for one in members() if one["state"] != "new")


def render():
    import account_store
    import relay

    limit, config = memory(engine.MINIMUM_MEMORY), server_settings("restart")
    # Leave half of the heap size for network buffers, plus the reserved memory. An oversized heap
    # is reduced, because rejecting it during a restart would take down a healthy member.
    room = (limit or 40 << 30) - engine.RESERVED_MEMORY
    default_heap = min(limit // 2, room * 2 // 3, 31 << 30) or 512 << 20
    heap = min(settings("restart")["heap"] or default_heap, room * 4 // 5)
    del config["heap"]
    for key, value in config.items():
        if value and key.startswith(("indices.", "http.max_content")):
            config[key] = f"{min(int(value[:-1]), heap // 4)}b"
    java = [f"-Xms{heap >> 10}k", f"-Xmx{heap >> 10}k", f"-XX:MaxDirectMemorySize={heap >> 11}k"]
    small = ["-XX:+UseParallelGC", "-XX:TieredStopAtLevel=1", "-XX:ReservedCodeCacheSize=64m"]
    large = ["-XX:+UseG1GC", "-XX:InitiatingHeapOccupancyPercent=30", "-XX:G1ReservePercent=25"]
    java += small if heap < 1 << 30 else large  # the server refuses the serial collector
    java += engine.java_options(heap)
    if cores := -(-int(env["DB_CPU_MILLIS"] or 0) // 1000):
        java.append(f"-XX:ActiveProcessorCount={cores}")

    config |= {"node.name": env["DB_SELF_ID"], **engine.node_settings(heap)}
    config |= {"cluster.name": env["DB_ENGINE_NAME"], "node.attr.zone": env["DB_SELF_ZONE"] or None}
    config["network.publish_host"] = env["DB_SELF_ADDRESS"] or None  # default: 127.0.0.1 over IPv6
    config["http.publish_host"] = env["DB_SELF_NAME"]  # for sniffing clients; matches certificates
    if env["DB_FOUNDING"] == "true":  # on an empty volume, this bootstraps a new cluster
        config[f"cluster.initial_{engine.LEADER}_nodes"] = env["DB_SELF_ID"]

    files = {}
    for name in os.listdir(TEMPLATES):
        with open(f"{TEMPLATES}/{name}", encoding="utf-8") as file:
            files[name] = file.read()
    for key, value in config.items():
        if value is not None:
            files[f"{engine.NAME}.yml"] += f"{key}: {json.dumps(value)}\n"
    files["unicast_hosts.txt"] = seeds()
    files = [{"path": f"{CONFIG}/{name}", "content": text} for name, text in files.items()]
    stage, variables = relay.rendered(limit, cores)
    files += [stage, *account_store.rendered()]
    argv = ["/db/lib/start", env["DB_ENGINE_NAME"], *java]
    done(output={"argv": argv, "env": variables, "files": files})

"""The polled verbs, and the HTTP client that all verbs use."""

from binascii import b2a_base64
from io import BufferedReader

import engine
import retention
import sdk
from polling import Loopback, loopback_context, parse_json
from sdk import done, env, members, settings, warn

CONFIG, STAGE_FILE = "/run/db/config", "/run/db/tls-stage"
LIVE_FILE = "/run/db/live-settings"  # keys that were applied without the configuration file
TLS_PORT, PLAINTEXT_PORT = 9200, 9280
LEADER_NODE = f"{engine.LEADER}_node"
CHOSEN = "cluster.metadata.replicas."  # by index UUID: replica counts that users chose
COPIES = "backlot-copies"  # the template `copies` as a component, for declared templates
QUORUM_REMEDY = "Raise number_of_replicas, or set write.wait_for_active_shards to 1 in the template"


class Refused(Exception):
    """The server returned an error."""


class Busy(Refused):
    """The server has no leader or is overloaded."""


class Denied(Refused):
    """The server rejected the password."""


class Invalid(Refused):
    """The server rejected the content of the request. `reason` is its complete explanation."""

    def __init__(self, text, content):
        super().__init__(text)
        self.reason = text
        if content.startswith(b'{"error":{'):
            cause, reasons = parse_json(content)["error"], []
            while cause:
                reasons.append(cause.get("reason"))
                cause = cause.get("caused_by")
            self.reason = ": ".join(dict.fromkeys(filter(None, reasons)))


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


def tls_stage():
    with open(STAGE_FILE, encoding="utf-8") as file:
        return file.read()


def dial(host=None, trusted=None):
    """Connects to the local server, or to a host. Uses TLS with a host if `trusted` has CAs."""
    import ssl
    from socket import create_connection

    has_tls = trusted if host else tls_stage() != "Disabled"
    connection = create_connection(
        (host or "127.0.0.1", TLS_PORT if has_tls else PLAINTEXT_PORT), 2
    )
    if not has_tls:
        return connection
    connection.settimeout(4)
    if not host:
        return loopback_context(ssl.SSLContext).wrap_socket(connection)
    return ssl.create_default_context(cadata=trusted).wrap_socket(connection, server_hostname=host)


def accepts_plaintext():
    try:
        Loopback(PLAINTEXT_PORT, has_tls=False, seconds=2).close()
    except OSError:
        return False
    return True


def send(request, host, seconds, trusted):
    """Returns the HTTP status and the body of the response."""
    if host:
        with dial(host, trusted) as connection, connection.makefile("rb") as stream:
            connection.settimeout(seconds)
            connection.sendall(request)
            return engine.read_response(stream)
    has_tls = tls_stage() != "Disabled"
    with Loopback(TLS_PORT if has_tls else PLAINTEXT_PORT, has_tls, seconds) as connection:
        connection.sendall(request)
        return engine.read_response(BufferedReader(connection))


def call(path, method="GET", body="", host=None, seconds=4, login=None, trusted=None):
    """Returns the parsed response, or raises OSError if there is none. Python's HTTP clients take
    too long to import for polling."""
    if not login:
        return as_admin(lambda it: call(path, method, body, host, seconds, it, trusted))
    token = b2a_base64(login.encode(), newline=False).decode()
    if not isinstance(body, str):
        import json

        body = json.dumps(body)
    head = [f"{method} {path} HTTP/1.0", f"Authorization: Basic {token}"]
    head += ["Content-Type: application/json", f"Content-Length: {len(body)}", "", body]
    status, content = send("\r\n".join(head).encode(), host, seconds, trusted)
    if status[0] != "2":
        why = f"{status} {content[:400].decode(errors='replace')}"
        if status == "400":
            raise Invalid(why, content)
        raise {"401": Denied, "429": Busy, "503": Busy}.get(status, Refused)(why)
    return parse_json(content or b"{}")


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


def configured_heap():
    """Returns the setting `heap` in bytes, or 0 if it is unset."""
    return int(settings(typed=False).get("heap") or 0)


def minimum_memory():
    """Returns the lowest memory limit in bytes that fits the settings, rounded up to whole MiB. The
    heap may use 80% of the memory that is not reserved."""
    heap_and_buffers_mib = -(-configured_heap() * 5 // (4 << 20))
    return max(engine.MINIMUM_MEMORY, engine.RESERVED_MEMORY + (heap_and_buffers_mib << 20))


def read_cluster_settings():
    return call("/_cluster/settings?flat_settings=true", seconds=1)["persistent"]


def check_retention():
    try:
        for text in retention.warnings(lambda it: call(it, seconds=1), read_cluster_settings()):
            warn(text)
    except (OSError, Refused):
        pass  # The next poll checks again.


def withdrawn_settings():
    """Returns the settings that this member applied as cluster settings, but now needs in its
    configuration file, because another component has since got a different value."""
    try:
        with open(LIVE_FILE, encoding="utf-8") as file:
            keys = set(file.read().split())
        if keys:
            keys &= settings(typed=False).keys()
            keys -= read_cluster_settings().keys()
        return sorted(keys)
    except (OSError, Refused):
        return []


def report(cluster, *args, **fields):
    """Exits `health`. The operator refuses to lower the memory limit below the reported minimum."""
    outdated = engine.pending_restart(f"{CONFIG}/{engine.NAME}.yml")
    if cluster not in ("unknown", "noQuorum"):
        outdated += withdrawn_settings()
    fields |= {"minimumMemoryBytes": minimum_memory(), "pendingRestart": outdated or None}
    sdk.report(cluster, *args, **fields)


def has_offline_data():
    """Whether an inactive primary shard has data. A new one has none, and replicas use PEER."""
    options = "local=true&expand_wildcards=all&filter_path=**.recovery_source.type"
    table = call(f"/_cluster/state/routing_table?{options}").get("routing_table", {})
    shards = [it for index in table.get("indices", {}).values() for it in index["shards"].values()]
    sources = {one["recovery_source"]["type"] for copies in shards for one in copies}
    return bool(sources - {"EMPTY_STORE", "PEER"})


def health():
    try:
        state = observe()
        response = call("/_cluster/health?local=true")
        is_lost = response["status"] == "red" and has_offline_data()
    except (ConnectionRefusedError, FileNotFoundError):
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
    if state["nodes"][state[LEADER_NODE]]["name"] == env["DB_SELF_ID"]:
        check_binding()
        check_retention()
    unassigned = f"{response['unassigned_shards']} shard copies are unassigned"
    problems = {}
    if is_lost:
        problems["ShardsLost"] = f"{unassigned}, including a primary"
    elif response["status"] == "red":
        problems["IndexNotAllocated"] = (
            "no member accepts a new index, because of low disk space or an allocation rule "
            "(see GET /_cluster/allocation/explain)"
        )
    if "indices" in state["blocks"]:
        problems["WritesBlocked"] = "a volume is nearly full; raise spec.storage.size"
    elif "10" in state["blocks"].get("global", {}):  # OpenSearch, above the high watermark
        problems["WritesBlocked"] = "volumes are too full for new indices; raise spec.storage.size"
    if problems:
        message = ", and ".join(problems.values())
        report("partlyLost" if is_lost else "degraded", message=message, reasons=list(problems))
    if response["status"] == "yellow":
        report("degraded", "CopiesMissing", unassigned)
    joined = sum(one["state"] == "joined" for one in members())
    if response["number_of_nodes"] < joined:
        report(
            "degraded", "MembersMissing", f"not all {joined} members are connected to the cluster"
        )
    if tls_stage() in ("Allowed", "Preferred") and not accepts_plaintext():
        report("degraded", "NoPlaintext", f"the plaintext port {PLAINTEXT_PORT} is not open")
    report("ok")


def seeds():
    return "\n".join(one["name"] for one in members() if one["state"] != "new")

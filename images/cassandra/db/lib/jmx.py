"""Calls the local server's MBeans through the Jolokia agent, which needs no second JVM."""

from _json import make_scanner
from _socket import socket
from binascii import b2a_base64

from sdk import dump, env, secret

PORT = 8778
STORAGE = "org.apache.cassandra.db:type=StorageService"
PROXY = "org.apache.cassandra.db:type=StorageProxy"
GOSSIP = "org.apache.cassandra.net:type=FailureDetector"
STREAMS = "org.apache.cassandra.net:type=StreamManager"
COMPACTIONS = "org.apache.cassandra.db:type=CompactionManager"
STRINGS = "[Ljava.lang.String;"  # in the signatures of overloaded operations
AUTH = "org.apache.cassandra.auth:type="
TIMEOUT = min(30, int(env.get("DB_DEADLINE_SECONDS", 60)) * 0.8)


class Error(Exception):
    """Cassandra rejected a request or could not complete it."""


class NotRegistered(Error):
    """The MBean does not exist, usually because the server is still starting."""


class JsonOptions:
    strict, object_hook, object_pairs_hook = True, None, None
    parse_int, parse_float, parse_constant = int, float, float


def loads(text):
    """Imports `json` only to report an error, because that would double the cost of a poll."""
    try:
        return make_scanner(JsonOptions)(text, 0)[0]
    except (StopIteration, SystemError):
        import json

        return json.loads(text)


def send(request, timeout=TIMEOUT):
    """Importing http.client would triple the cost of a poll."""
    login, body = b2a_base64(f"backlot:{secret('jmx')}".encode(), newline=False), dump(request)
    connection = socket()
    try:
        connection.settimeout(timeout)
        connection.connect(("127.0.0.1", PORT))
        connection.sendall(
            f"POST /jolokia/ HTTP/1.0\r\nAuthorization: Basic {login.decode()}\r\n"
            f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        )
        response = b"".join(iter(lambda: connection.recv(65536), b""))
    finally:
        connection.close()
    try:
        result = loads(response.partition(b"\r\n\r\n")[2].decode())
    except ValueError:
        raise ConnectionError("the JMX agent sent an incomplete response") from None
    if "error" in result:
        raise (NotRegistered if result["status"] == 404 else Error)(result["error"])
    return result["value"]


def read(attribute, mbean=STORAGE):
    """Returns one attribute, or a dictionary for a list of attributes."""
    return send({"type": "read", "mbean": mbean, "attribute": attribute})


def write(attribute, value, mbean=STORAGE):
    send({"type": "write", "mbean": mbean, "attribute": attribute, "value": value})


def call(operation, *arguments, mbean=STORAGE, timeout=TIMEOUT):
    request = {"type": "exec", "mbean": mbean, "operation": operation, "arguments": arguments}
    return send(request, timeout)


def start(operation, *arguments):
    """Starts a blocking operation, which continues in the server. Raises only early errors."""
    try:
        call(operation, *arguments, timeout=3)
    except TimeoutError:
        pass


def mode():
    try:
        return read("OperationMode")
    except (ConnectionError, NotRegistered):
        return "STARTING"


def ring():
    """Maps the host IDs of the members that own tokens to whether they are up."""
    state = read(["HostIdToEndpointWithPort", "LiveNodesWithPort", "JoiningNodesWithPort"])
    return {
        host: endpoint in state["LiveNodesWithPort"]
        for host, endpoint in sorted(state["HostIdToEndpointWithPort"].items())
        if endpoint not in state["JoiningNodesWithPort"]
    }


def has_quorum(keyspace, live):
    """Whether a majority of each token range's replicas is among the endpoints `live`."""
    ranges = call("describeRingWithPortJMX", keyspace)
    # For example: TokenRange(start_token:1, end_token:2, endpoints:[10.0.0.1:7000, …], …)
    replicas = [it.split(" endpoints:[")[1].split("], ")[0].split(", ") for it in ranges]
    return all(2 * sum(one in live for one in it) > len(it) for it in replicas)


def is_stable():
    """Whether this member is in the ring, and no member is joining or leaving."""
    changes = ["JoiningNodesWithPort", "LeavingNodesWithPort"]
    return mode() == "NORMAL" and not any(read(changes).values())


def remaining_stream_bytes():
    """Returns what this member still has to send and receive, or None if it does not stream."""
    streams = read("CurrentStreams", STREAMS)
    total = sum(it["totalRxBytes"] + it["totalTxBytes"] for it in streams)
    transferred = sum(it["currentRxBytes"] + it["currentTxBytes"] for it in streams)
    return max(0, total - transferred) if total else None


def own_endpoint():
    state = read(["HostIdToEndpointWithPort", "LocalHostId"])
    return state["HostIdToEndpointWithPort"].get(state["LocalHostId"])


def is_disk_full(endpoint):
    """Whether the disk usage guardrail rejects writes that have a replica on that member."""
    lines = call("getEndpointState", endpoint, mbean=GOSSIP).split()
    return any(it.startswith("DISK_USAGE:") and it.endswith(":FULL") for it in lines)


def replication_factors():
    """Maps the replicated keyspaces to their replication factors."""
    factors = {}
    for name in read("NonLocalStrategyKeyspaces"):
        # For example: NetworkTopologyStrategy {dc1=3}
        options = call("getKeyspaceReplicationInfo", name).partition("{")[2].rstrip("}")
        options = dict(it.split("=") for it in options.split(", ") if it)
        factor = options.get("dc1") or options.get("replication_factor", "0")
        factors[name] = int(factor.partition("/")[0])
    return factors

"""Elasticsearch-specific values and hooks for the code in images/shared/search."""

from sdk import env, members

NAME = "elasticsearch"
DATA = "/data/db"
LEADER = "master"  # as spelled in the API and in settings
LEADER_TITLE = "master"
NO_LEADER_REASON = "NoMaster"
MINIMUM_MEMORY = 448 << 20
RESERVED_MEMORY = (160 + 48) << 20  # JVM code and threads + verbs, agent and exporter
PERCENT_SETTINGS = ("indices.breaker.total.limit",)
REFRESH_SEEDS = True  # all masters that a node knew at startup may have been replaced
CAN_RESTORE_DATA_STREAMS = False
PIT_PATH = "/_pit"
PIT_OPTIONS = ""
PIT_ID_KEY = "id"


def close_pit_body(id):
    return {PIT_ID_KEY: id}


def read_response(stream):
    """Returns the HTTP status and the body, which may be chunked."""
    status = stream.readline().decode()[9:12]
    if not status:
        raise ConnectionResetError("Elasticsearch closed the connection")
    headers = b""
    while (line := stream.readline()) != b"\r\n":
        if not line:
            raise ConnectionResetError("Elasticsearch closed the connection")
        headers += line
    if b"chunked" in headers:
        chunks = iter(lambda: stream.read(int(stream.readline(), 16) + 2), b"\r\n")
        return status, b"".join(chunk[:-2] for chunk in chunks)
    return status, stream.read()


def is_writable(blocks):
    return "global" not in blocks


def startup_problem(_error):
    """No error response indicates that Elasticsearch is still starting."""
    return None


def java_options(heap):
    return ["-XX:G1HeapRegionSize=4m"] if 1 << 30 <= heap < 8 << 30 else []


def node_settings(_heap):
    """Data nodes are master-eligible only if there are no dedicated masters."""
    roles = {"master": "master", "coordinating": ""}
    if members("master"):
        roles["data"] = "data,ingest,remote_cluster_client"
    return {"node.roles": roles.get(env["DB_SELF_COMPONENT"])}

"""Elasticsearch-specific values and hooks for the code in images/shared/search."""

import os

from sdk import env, members

NAME = "elasticsearch"
HOME = "/usr/share/elasticsearch"
PREFIX = "es"  # of system properties and environment variables
DATA = "/data/db"
LEADER = "master"  # as spelled in the API and in settings
LEADER_TITLE = "master"
NO_LEADER_REASON = "NoMaster"
MINIMUM_MEMORY = 576 << 20
RESERVED_MEMORY = (160 + 112 + 48) << 20  # JVM code and threads + launcher + verbs and helpers
DYNAMIC_SETTINGS = ("cluster.max_shards_per_node",)  # the manifest's live settings
# Otherwise the server creates the security index although no realm uses it.
JAVA_OPTIONS = ["-Des.queryable_built_in_roles_enabled=false"]
KEYSTORE_PASSWORD = ""  # the server's default
HTTP_TLS_SETTINGS = {
    "xpack.security.http.ssl.enabled": True,
    "xpack.security.http.ssl.keystore.path": "http.p12",
}
BOOTSTRAP_INDICES = ()  # that a dedicated master can store
# Caches, and logs of the server's and Kibana's own activity. Backups skip them without a warning.
# Synonym sets are backed up as a feature state instead.
INTERNAL_INDICES = (
    r"\.tasks|\.async-search|\.geoip_databases|\.synonyms-\d+"
    r"|\.ds-((ilm|\.slm|\.watcher)-history-\d+|\.kibana-event-log-ds"
    r"|\.logs-(deprecation\.elasticsearch|elasticsearch\.deprecation)-default)-[0-9.]{10}-\d+"
)
UNFLAGGED_SYSTEM_INDICES = ()
SNAPSHOT_OPTIONS = {"feature_states": ["synonyms"]}  # other features contain credentials or state
REPOSITORY_SETTINGS = {}
HAS_STREAM_LIFECYCLE = True
BALANCES_BY_SIZE = True
# Prefixes of the settings that only the master evaluates, or that must be the same on all nodes.
CLUSTER_WIDE_SETTINGS = ("cluster.", "action.", "snapshot.", "health.", "slm.", "data_streams.")
CLUSTER_WIDE_SETTINGS += ("indices.lifecycle.", "stack.templates.")
REFRESH_SEEDS = True  # all masters that a node knew at startup may have been replaced
CAN_IMPORT_DATA_STREAMS = False
TIER_PREFERENCE = "index.routing.allocation.include._tier_preference"
DEFAULT_TIER_SETTINGS = {}  # the server gives every new index a tier
OTHER_ROLES = "ingest,ml,remote_cluster_client,transform"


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


def reloads_certificates(_version):
    return True


def tiers_of(index):
    """Returns the components that an index's settings ask for, in order of preference."""
    components = {"data_warm": "warm", "data_cold": "cold", "data_frozen": "cold"}
    roles = (index.get(TIER_PREFERENCE) or "").replace(",", " ").split()
    return [components.get(it, "data") for it in roles]


def tier_settings(tier):
    roles = {"data": "", "warm": "data_warm,", "cold": "data_cold,data_warm,"}
    return {TIER_PREFERENCE: roles[tier] + "data_hot"}


def has_tiers():
    return any(it["component"] in ("warm", "cold") for it in members())


def node_settings():
    """Data nodes are master-eligible only if there are no dedicated masters. Without other tiers,
    they have the role `data`, which includes all tiers."""
    component, has_masters = env["DB_SELF_COMPONENT"], bool(members("master"))
    if component != "data":
        return {"node.roles": "master" if component == "master" else f"data_{component},ingest"}
    if not (has_masters or has_tiers()):
        return {}
    roles = "data_hot,data_content" if has_tiers() else "data"
    return {"node.roles": f"{roles},{OTHER_ROLES}" + ("" if has_masters else ",master")}


def pending_restart(config_file):
    """Until it restarts, a data node that predates the other tiers also keeps their shards."""
    if env["DB_SELF_COMPONENT"] != "data" or not has_tiers() or not os.path.exists(config_file):
        return []
    with open(config_file, encoding="utf-8") as file:
        return [] if "data_hot,data_content" in file.read() else ["node.roles"]


def settings_after_join():
    return {}

"""OpenSearch-specific values and hooks for the code in images/shared/search."""

import os

from sdk import env, members, request

NAME = "opensearch"
HOME = "/usr/share/opensearch"
PREFIX = "opensearch"  # of system properties and environment variables
DATA = "/data/db/nodes/0"
LEADER = "cluster_manager"  # as spelled in the API and in settings
LEADER_TITLE = "cluster manager"
NO_LEADER_REASON = "NoManager"
MINIMUM_MEMORY = 640 << 20
RESERVED_MEMORY = (224 + 48) << 20  # JVM code and threads + verbs, agent and exporter
# The manifest's live settings.
DYNAMIC_SETTINGS = ("action.destructive_requires_name", "cluster.max_shards_per_node")
JAVA_OPTIONS = ["-Djna.tmpdir=/tmp"]
KEYSTORE_PASSWORD = "changeit"  # the server's default
HTTP_TLS_SETTINGS = {
    "plugins.security.ssl.http.enabled": True,
    "plugins.security.ssl.http.clientauth_mode": "NONE",
    "plugins.security.ssl.http.keystore_type": "PKCS12",
    "plugins.security.ssl.http.keystore_filepath": "http.p12",
    # Unused without client certificates, but certificate reloading fails without a trust store.
    "plugins.security.ssl.http.truststore_type": "PKCS12",
    "plugins.security.ssl.http.truststore_filepath": "trust.p12",
}
BOOTSTRAP_INDICES = (".opendistro_security",)  # that a dedicated manager can store; see node_roles
# Accounts, and the indices that the server and its plugins fill in every cluster. Backups skip them
# without a warning.
INTERNAL_INDICES = (
    r"\.opendistro_security|\.tasks|\.opendistro-job-scheduler-lock|\.plugins-ml-config"
    r"|\.opensearch-sap-log-types-config|top_queries-\d{4}\.\d\d\.\d\d-\d{5}"
)
# Not every version marks this as a system index. It contains the SQL plugin's data sources.
UNFLAGGED_SYSTEM_INDICES = (".ql-datasources",)
SNAPSHOT_OPTIONS = {}
REPOSITORY_SETTINGS = {"shard_path_type": "FIXED"}  # blobs are in indices/ID/SHARD
HAS_STREAM_LIFECYCLE = False
BALANCES_BY_SIZE = False
# Prefixes of the settings that only the manager evaluates, or that must be the same on all nodes.
CLUSTER_WIDE_SETTINGS = ("cluster.", "action.", "snapshot.", "plugins.index_state_management.")
REFRESH_SEEDS = False
CAN_IMPORT_DATA_STREAMS = True
TEMPERATURES = {"data": "hot", "warm": "warm", "cold": "cold"}  # node.attr.temp by component
REQUIRED_TIER, INCLUDED_TIERS = (
    f"index.routing.allocation.{it}.temp" for it in ("require", "include")
)
DEFAULT_TIER_SETTINGS = {REQUIRED_TIER: "hot"}  # or new indices would use all tiers


def read_response(stream):
    """Returns the HTTP status and the body, which must match Content-Length."""
    head, _, content = stream.read().partition(b"\r\n\r\n")
    if b"content-length: %d" % len(content) not in head.lower().split(b"\r\n"):
        raise ConnectionResetError("OpenSearch closed the connection")
    return head[9:12].decode(), content


def is_writable(blocks):
    return not any("write" in block["levels"] for block in blocks.get("global", {}).values())


def startup_problem(error):
    """Returns a health reason and message if the error means that the node is still starting."""
    if "not initialized" not in error:
        return None
    needs = "a cluster quorum and an available copy of the security index"
    return "NoAccounts", f"the security plugin is not initialized yet: it needs {needs}"


def reloads_certificates(version):
    return version >= (2, 19)


def tiers_of(index):
    """Returns the components that an index's settings ask for."""
    wanted = (index.get(REQUIRED_TIER) or index.get(INCLUDED_TIERS) or "").replace(",", " ").split()
    return [component for component, it in TEMPERATURES.items() if it in wanted]


def tier_settings(tier):
    return {REQUIRED_TIER: TEMPERATURES[tier], INCLUDED_TIERS: None}


def has_shards():
    """A node with shards does not start without the role `data`."""
    folders = os.scandir(f"{DATA}/indices") if os.path.exists(f"{DATA}/indices") else ()
    return any(name.isdigit() for it in folders for name in os.listdir(it))


def node_roles():
    """No user can log in without the security index. The manager that bootstraps the cluster
    therefore stores it until a data member joins, and drops the role at its next start."""
    component = env["DB_SELF_COMPONENT"]
    if component == "manager":
        is_first = env["DB_FOUNDING"] == "true" or has_shards()
        return "cluster_manager,data" if is_first else "cluster_manager"
    if component == "data" and not members("manager"):
        return None  # all default roles
    return "data,ingest,remote_cluster_client"


def node_settings():
    return {
        "node.roles": node_roles(),
        "node.attr.temp": TEMPERATURES.get(env["DB_SELF_COMPONENT"], "none"),
        # Otherwise a minority partition exposes writes that are later rolled back.
        "cluster.no_cluster_manager_block": "write",
    }


def pending_restart(config_file):
    """Zone awareness reserves copies for the zone of every node with the role `data`. The first
    manager must drop it if no data member is in its zone."""
    zone = env["DB_SELF_ZONE"]
    if env["DB_SELF_COMPONENT"] != "manager" or not zone or not os.path.exists(config_file):
        return []
    with open(config_file, encoding="utf-8") as file:
        if "cluster_manager,data" not in file.read() or node_roles() != "cluster_manager":
            return []
    zones = {it.get("zone") for it in request()["members"] if it["component"] != "manager"}
    return [] if zone in zones else ["node.roles"]


def settings_after_join():
    """Moves the security index off the first manager, and keeps all other shards away from it."""
    if env["DB_SELF_COMPONENT"] == "data" and members("manager"):
        return {"cluster.routing.allocation.exclude.temp": "none"}
    return {}

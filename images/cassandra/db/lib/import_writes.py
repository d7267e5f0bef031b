"""Detects writes at the source of an import, through counters that each node keeps for itself."""

from contextlib import suppress
from functools import partial
from ipaddress import ip_address, ip_network
from socket import getaddrinfo

import cql
from cassandra import Unauthorized
from import_source import SKIPS_WRITE_CHECK, Blocked, connect
from sdk import env

OPT_OUT = "To import without detecting late writes, set the Secret's key skipWriteCheck to true"


def is_allowed(address):
    networks = [it[4][0] for it in getaddrinfo(env["DB_PARAM_HOST"], None)]
    for network in networks + env.get("DB_PARAM_ALLOWED_HOSTS", "").split():
        with suppress(ValueError):  # a name pattern
            if ip_address(address) in ip_network(network, strict=False):
                return True
    return False


def connect_peer(peer):
    address, port = peer.native_address, peer.native_port
    if not is_allowed(address):
        raise Blocked(
            f"the write counters of the source's node {address} cannot be read, because its "
            f"address is not in the chart value allow.importSources. Add it. {OPT_OUT}"
        )
    for certificate_name in env["DB_PARAM_HOST"], address:
        try:
            return connect(address, port, certificate_name)
        except cql.ERRORS as error:
            failure = error
    raise Blocked(
        f"the write counters of the source's node {address} cannot be read. Check that it is up "
        f"and reachable. {OPT_OUT}. The error was: {failure}"
    )


def read_node(session, tables):
    """Returns one node's host ID, its peers, and a value per table that changes with each write."""
    result = session.execute("SELECT host_id, gossip_generation, truncated_at FROM system.local")
    run = partial(session.execute, host=result.response_future.coordinator_host)
    node = result.one()
    query = "SELECT keyspace_name, table_name, count FROM system_views.local_write_latency"
    try:
        counts = {(keyspace, table): count for keyspace, table, count in run(query)}
    except Unauthorized:
        raise Blocked(
            "table system_views.local_write_latency is not readable. Grant SELECT on that table "
            "(on ALL KEYSPACES if the source's version does not allow that), "
            f"or connect as a superuser. {OPT_OUT}"
        ) from None
    # A restart resets the counts and changes the generation. TRUNCATE is not counted.
    truncations = dict(node.truncated_at or {})
    marks = {
        it: (node.gossip_generation, counts.get((it.keyspace, it.table)), truncations.get(it.id))
        for it in tables
    }
    return node.host_id, list(run("SELECT * FROM system.peers_v2")), marks


def read_columns(session, source):
    query = "SELECT keyspace_name, table_name, column_name FROM system_schema.columns"
    return {".".join(it) for it in session.execute(query) if source.selects(it.keyspace_name)}


def write_marks(source):
    """Maps each table to a value that changes when any node applies a write to it."""
    if SKIPS_WRITE_CHECK:
        return {}
    host_id, peers, marks = read_node(source.session, source.tables)
    nodes, columns = {host_id: marks}, read_columns(source.session, source)
    for peer in (it for it in peers if it.tokens):  # the other nodes store no rows
        with (session := connect_peer(peer)).cluster:
            host_id, _, marks = read_node(session, source.tables)
            omitted = read_columns(session, source) - columns
        if host_id != peer.host_id:
            raise Blocked(
                f"the source announces {peer.native_address} as the address of node "
                f"{peer.host_id}, but another node responds. Correct its broadcast_rpc_address. "
                f"{OPT_OUT}"
            )
        if omitted:  # a partitioned node's own view of its peers would not reveal this
            raise Blocked(
                f"the source's node {peer.native_address} has the column {min(omitted)}, which the "
                "Secret's host lacks. Restore the schema agreement; see nodetool describecluster"
            )
        nodes[host_id] = marks
    return {it: {host_id: marks[it] for host_id, marks in nodes.items()} for it in source.tables}

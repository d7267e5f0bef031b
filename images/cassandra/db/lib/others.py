"""Queries the other members of this Database over the client port."""

import sys

from sdk import env, members, secret

SELF = env["DB_SELF_ID"]
peers = [it for it in members() if it["id"] != SELF and it["state"] in ("joined", "leaving")]


def read(statement):
    """Returns the rows and the driver's known hosts. Both are empty if no member responds."""
    sys.path.append("/usr/lib/python3/dist-packages")
    import tls
    from cassandra.auth import PlainTextAuthProvider
    from cassandra.cluster import Cluster

    names, login = [it["name"] for it in peers[:5]], PlainTextAuthProvider("admin", secret("admin"))
    options = {"protocol_version": 4, "connect_timeout": 4, "schema_metadata_enabled": False}
    try:
        with Cluster(names, auth_provider=login, ssl_context=tls.to_members(), **options) as client:
            return list(client.connect().execute(statement)), client.metadata.all_hosts()
    except Exception:  # the driver raises many types, all equivalent here
        return [], []


def remote_host_ids():
    """Returns the host IDs in the ring, according to the other members."""
    rows, hosts = read("SELECT * FROM system_views.gossip_info")
    there = [it for it in rows if not (it.status_with_port or "").startswith(("LEFT", "remov"))]
    # After members changed their addresses either list may lack one that is down.
    return {str(it.host_id) for it in [*there, *hosts]}

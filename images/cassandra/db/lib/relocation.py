"""Keeps a copied volume out of the original ring.

Cassandra stores its peers' addresses and gossips with them at every start. A copy in another
Kubernetes cluster has the same key and host ID, so it would take over the original's tokens.
"""

import os

from sdk import env, later, members, refuse

ADDRESSES, PEER_PORT = "/data/member-addresses", 7000
OWN_ADDRESS = "/data/own-address"
STARTUP_ERRORS = "/run/db/startup-errors"  # of the last start in this pod; see logback.xml
TLS_ALERT = b"\x15"
PROBED_MEMBERS = 8  # at 2 seconds each, within the deadline of `prepare`


class suppress:
    """Like contextlib.suppress, whose import is too costly for `health`."""

    def __init__(self, ignored):
        self.ignored = ignored

    def __enter__(self):
        pass

    def __exit__(self, _type, error, _traceback):
        return isinstance(error, self.ignored)


def current_addresses():
    return {it["address"] for it in members() if it["address"]}


def stored_addresses(path=ADDRESSES):
    with suppress(FileNotFoundError), open(path, encoding="ascii") as file:
        return set(file.read().split())
    return set()


def record_addresses():
    """Does nothing on a full volume."""
    own = set(env["DB_SELF_ADDRESS"].split())
    with suppress(OSError):
        for path, addresses in (ADDRESSES, current_addresses()), (OWN_ADDRESS, own):
            if stored_addresses(path) != addresses:
                with open(f"{path}.new", "w", encoding="ascii") as file:
                    file.write(" ".join(addresses))
                os.rename(file.name, path)


def is_displaced():
    """Whether another member has the address at which this one last served. Cassandra lists peers
    by address, so the ring then lacks this member until it starts, although it was not removed."""
    from socket import getaddrinfo

    others = set()
    for member in (it for it in members() if it["id"] != env["DB_SELF_ID"]):
        others.add(member["address"])
        with suppress(OSError):  # the address in the request can predate a restart
            others |= {it[4][0] for it in getaddrinfo(member["name"], PEER_PORT)}
    return bool(others & stored_addresses(OWN_ADDRESS))


def refuse_conflicting_address():
    """Requests a new pod if the last start failed because of this pod's address.

    Cassandra exits while the ring attributes its address to another host ID, so two members that
    swap addresses never start. The others cannot be queried, because a login needs a quorum."""
    with suppress(FileNotFoundError), open(STARTUP_ERRORS, "rb") as file:
        if b"already exists, cancelling join" in file.read():
            reason = f"the ring attributes the address {env['DB_SELF_ADDRESS']} to another member"
            later(reason, need="newAddress")


def is_other_protocol(address):
    """Whether the server answers in clear text, as the metrics port of an unrelated pod does."""
    from socket import create_connection

    with suppress(OSError), create_connection((address, PEER_PORT), 2) as connection:
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return connection.recv(1) not in (b"", TLS_ALERT)
    return False


def has_peer_key(address, key_file):
    """Whether the server at this address presents the public key of our own certificate."""
    import ssl
    import subprocess
    from socket import create_connection

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(key_file)
    command = ["openssl", "pkey", "-in", key_file, "-pubout", "-outform", "DER"]
    public_key = subprocess.check_output(command)
    # The address of a deleted pod drops packets, so only an accepted connection is evidence.
    with suppress(OSError), create_connection((address, PEER_PORT), 2) as connection:
        try:
            with context.wrap_socket(connection) as peer:
                return public_key in peer.getpeercert(True)
        except TimeoutError:
            if not is_other_protocol(address):
                later(
                    "this volume may be a copy from a cluster that is still running: the TLS"
                    f" handshake with its former peer {address}:{PEER_PORT} timed out."
                    f" If this volume is not a copy, remove {ADDRESSES} in this pod"
                )
    return False


def refuse_copy(key_file):
    """Ends the verb if all addresses have changed and the ring still answers at an old one."""
    stored = stored_addresses()
    if stored & current_addresses():
        return
    for address in sorted(stored)[:PROBED_MEMBERS]:
        if has_peer_key(address, key_file):
            reason = (
                f"its data is a copy from a Cassandra cluster that is still running at {address}"
            )
            refuse(
                (
                    "the volume",
                    reason,
                    "Stop the original cluster, or use spec.restoreFrom to restore a backup "
                    "instead",
                )
            )

"""tls_ports.py LEADER: checks which connections the leader accepts while TLS is required."""

import re
import socket
import ssl
import sys
from contextlib import suppress
from pathlib import Path
from unittest import TestCase

lists = "".join(path.read_text() for path in Path("/data/zookeeper/conf").glob("*.dynamic.*"))
leader, refuses = re.search(rf"=({sys.argv[1]}\.[^:]*):", lists)[1], TestCase().assertRaisesRegex


def encrypted(port, version, key=None):
    context = ssl.create_default_context(cafile="/run/db/secrets/tls/ca.crt")
    if key:
        context.load_cert_chain(key)
    context.minimum_version = context.maximum_version = version
    return context.wrap_socket(socket.create_connection((leader, port), 20), server_hostname=leader)


for version in ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3:
    server = encrypted(2281, version)
    server.send(b"ruok")
    assert server.recv(4) == b"imok"
with refuses(ConnectionRefusedError, ""):
    socket.create_connection((leader, 2181), 20)
for port in 2888, 3888:
    encrypted(port, ssl.TLSVersion.TLSv1_2, "/run/db/secrets/tls/peer.pem").close()
    with refuses((ssl.SSLError, ConnectionError), "ALERT|reset|Broken pipe"):
        encrypted(port, ssl.TLSVersion.TLSv1_2)
    # If the port accepted plaintext, the server would wait for the rest of this message.
    with suppress(ConnectionResetError), socket.create_connection((leader, port), 20) as server:
        server.send(bytes(5))
        assert server.recv(1) == b""

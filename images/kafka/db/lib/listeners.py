"""The listeners for clients. Which there are is settled at a start; their certificate is not."""

import re
from binascii import a2b_base64
from hashlib import sha256
from socket import create_connection
from ssl import CERT_NONE, PROTOCOL_TLS_CLIENT, SSLContext
from time import monotonic, sleep

from sdk import env, later

STAGE, SERVER = env["DB_TLS"], f"{env['DB_SECRETS']}/tls/server.pem"
CLEAR, ENCRYPTED = "SASL_PLAINTEXT", "SASL_SSL"
MODULES = "org.apache.kafka.common.security"
LOGINS = {
    "scram-sha-512.sasl.jaas.config": f"{MODULES}.scram.ScramLoginModule required;",
    "plain.sasl.jaas.config": f"{MODULES}.plain.PlainLoginModule required;",
    "plain.sasl.server.callback.handler.class": "Passwords",  # build/Passwords.java
}


def for_clients():
    """Port and protocol by name. Clients outside have one port, which speaks as the binding."""
    doors = {"OUTSIDE": (9096, ENCRYPTED if STAGE in ("Preferred", "Required") else CLEAR)}
    if STAGE != "Required":
        doors["CLIENT"] = 9092, CLEAR
    if STAGE != "Disabled":
        doors["TLS"] = 9095, ENCRYPTED
    return doors


def properties(doors):
    """Their part of the server's file."""
    values = {}
    for name, (_, protocol) in doors.items():
        own = dict(LOGINS)
        if protocol == ENCRYPTED:
            own |= {"ssl.keystore.location": SERVER, "ssl.client.auth": "none"}
        values |= {f"listener.name.{name.lower()}.{key}": it for key, it in own.items()}
    return values


def given_certificate():
    if STAGE == "Disabled":
        return None
    with open(SERVER, encoding="utf-8") as file:
        first = re.search("BEGIN CERTIFICATE-+([^-]+)", file.read())[1]
    return sha256(a2b_base64(first)).hexdigest()


def served_certificate(port):
    context = SSLContext(PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, CERT_NONE
    try:
        with context.wrap_socket(create_connection(("127.0.0.1", port), 4)) as server:
            return sha256(server.getpeercert(True)).hexdigest()
    except TimeoutError:
        return None  # clients have all connections; they need the new certificate all the same


def take_certificate(client):
    """Whether the broker had to read the file again, and the certificate that its ports serve."""
    ports = {name.lower(): port for name, (port, it) in for_clients().items() if it == ENCRYPTED}
    # A broker (4) reads the file when it is told its path, also the one that it has.
    keys = [f"listener.name.{name}.ssl.keystore.location" for name in ports]
    paths = [{"name": key, "operation": 0, "value": SERVER} for key in keys]
    own = {"kind": 4, "name": env["DB_SELF_NUMERIC_ID"], "configs": paths}
    changed, deadline = False, monotonic() + 10
    while True:
        given = given_certificate()
        if all(served_certificate(port) == given for port in ports.values()):
            return changed, given
        if monotonic() > deadline:
            later("the ports for clients do not show the certificate yet, or have no room")
        client.call("IncrementalAlterConfigs", resources=[own], check=False)
        changed = True
        sleep(0.5)

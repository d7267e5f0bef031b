"""Client listeners. They are fixed at startup, but their certificate can be reloaded."""

import re
from binascii import a2b_base64
from hashlib import sha256
from socket import create_connection
from ssl import CERT_NONE, PROTOCOL_TLS_CLIENT, SSLContext
from time import monotonic, sleep

from kafka import AUTHENTICATION_FAILED, Client, Refused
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
    """Returns (port, protocol) by name. The single external port uses the binding's protocol."""
    listeners = {"OUTSIDE": (9096, ENCRYPTED if STAGE in ("Preferred", "Required") else CLEAR)}
    if STAGE != "Required":
        listeners["CLIENT"] = 9092, CLEAR
    if STAGE != "Disabled":
        listeners["TLS"] = 9095, ENCRYPTED
    return listeners


def properties(listeners):
    """Returns the server.properties entries for these listeners."""
    values = {}
    for name, (_, protocol) in listeners.items():
        own = dict(LOGINS)
        if protocol == ENCRYPTED:
            own |= {"ssl.keystore.location": SERVER, "ssl.client.auth": "none"}
        values |= {f"listener.name.{name.lower()}.{key}": it for key, it in own.items()}
    return values


def accepts_password(password):
    """Tries to log in as `app` on the local broker, because Kafka exposes no password hashes."""
    port, protocol = for_clients()["OUTSIDE"]
    login = {"Mechanism": "SCRAM-SHA-512", "User": "app", "Password": password}
    try:
        Client(port=port, TLS=protocol == ENCRYPTED, **login).brokers()
    except Refused as error:
        if error.code != AUTHENTICATION_FAILED:
            raise
        return False
    return True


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
        return None  # the connection limit is reached, but the certificate must still be reloaded


def reload_certificate(client):
    """Returns whether the broker had to reload the certificate, and the one that it now serves."""
    ports = {name.lower(): port for name, (port, it) in for_clients().items() if it == ENCRYPTED}
    # Setting the keystore path on a broker reloads the file, even if the path is unchanged.
    paths = {f"listener.name.{name}.ssl.keystore.location": SERVER for name in ports}
    changed, deadline = False, monotonic() + 10
    while True:
        given = given_certificate()
        if all(served_certificate(port) == given for port in ports.values()):
            return changed, given
        if monotonic() > deadline:
            later(
                "cannot confirm that the client listeners serve the new TLS "
                "certificate. If this persists, check "
                "whether they have reached their connection limit"
            )
        client.alter_configs("BROKER", env["DB_SELF_NUMERIC_ID"], paths)
        changed = True
        sleep(0.5)

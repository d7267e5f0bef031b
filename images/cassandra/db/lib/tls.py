"""TLS on the client port. Internode TLS uses a separate key."""

import re
import ssl
from binascii import a2b_base64
from hashlib import sha256
from socket import create_connection

import jmx
from sdk import env, later

STAGE, FOLDER = env["DB_TLS"], f"{env['DB_SECRETS']}/tls"
ENABLED, OPTIONAL = STAGE != "Disabled", STAGE in ("Allowed", "Preferred")


def unverified_context():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def to_members():
    """Skips hostname checks: drivers connect by IP address, and the CA signs only for members."""
    if STAGE not in ("Preferred", "Required"):
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(f"{FOLDER}/ca.crt")
    return context


def served():
    try:
        connection = create_connection(("127.0.0.1", 9042), 8)
        with unverified_context().wrap_socket(connection) as server:
            return sha256(server.getpeercert(True)).hexdigest()
    except OSError:
        return None  # possibly at the connection limit; the certificate must still be reloaded


def reload_certificate():
    """Returns whether the served certificate changed, and its digest."""
    if not ENABLED:
        return False, None
    with open(f"{FOLDER}/server.pem", encoding="utf-8") as file:
        first = re.search("BEGIN CERTIFICATE-+([^-]+)", file.read())[1]
    wanted, is_open = sha256(a2b_base64(first)).hexdigest(), jmx.read("NativeTransportRunning")
    if is_open and served() == wanted:
        return False, wanted
    jmx.call("reloadSslCertificates", mbean="org.apache.cassandra.net:type=MessagingService")
    # The port of a joining member is closed. Its first connection loads the file.
    if is_open and served() != wanted:
        later(
            "cannot confirm that the client port serves the new TLS certificate. If this "
            "persists, check whether the port has reached its connection limit",
            1,
        )
    return is_open, wanted

"""TLS on the client port (build/Clients.java). Internode TLS uses a separate key."""

import re
import ssl
from binascii import a2b_base64
from hashlib import sha256
from socket import create_connection

from sdk import env

STAGE, FOLDER = env["DB_TLS"], f"{env['DB_SECRETS']}/tls"
ENABLED, OPTIONAL = STAGE != "Disabled", STAGE in ("Allowed", "Preferred")


def to_members():
    """Skips hostname checks: drivers connect by IP address, and the CA signs only for members."""
    if STAGE not in ("Preferred", "Required"):
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(f"{FOLDER}/ca.crt")
    return context


def given():
    with open(f"{FOLDER}/server.pem", encoding="utf-8") as file:
        first = re.search("BEGIN CERTIFICATE-+([^-]+)", file.read())[1]
    return sha256(a2b_base64(first)).hexdigest()


def served():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        with context.wrap_socket(create_connection(("127.0.0.1", 9042), 8)) as server:
            return sha256(server.getpeercert(True)).hexdigest()
    except OSError:
        return None  # possibly at the connection limit; the certificate must still be reloaded

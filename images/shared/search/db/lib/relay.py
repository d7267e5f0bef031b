"""HAProxy, which has the port for clients and takes stages and certificates while it runs. The same
file is in the images of Elasticsearch and of OpenSearch."""

import os
import re
import socket
import ssl
from binascii import a2b_base64
from hashlib import sha1, sha256
from pathlib import Path

from sdk import env, later

FOLDER, STAGE, TLS = "/run/db/relay", env["DB_TLS"], Path(env["DB_SECRETS"], "tls")


def rendered(memory, cores):
    """A file and the environment for `start-relay`. A connection with TLS passes it twice."""
    clients = min(memory >> 19 or 4096, 16000)
    values = {"CLIENTS": clients, "STREAMS": 2 * clients, "THREADS": min(cores or 2, 4)}
    values["CERTIFICATE"] = TLS / "server.pem"
    file = {"path": f"{FOLDER}/stage", "content": STAGE}
    return file, {f"RELAY_{key}": str(value) for key, value in values.items()}


def trusted():
    """The authorities of other members' relays, if they are spoken to with TLS."""
    return (TLS / "ca.crt").read_text() if STAGE in ("Preferred", "Required") else None


def order(text):
    with socket.socket(socket.AF_UNIX) as relay:
        relay.settimeout(4)
        relay.connect(f"{FOLDER}/orders")
        relay.sendall(f"{text}\n".encode())
        return relay.makefile().read().strip()


def is_in_stage():
    return order("get var proc.stage").endswith(f"<{STAGE}>")


def served():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with context.wrap_socket(socket.create_connection(("127.0.0.1", 9200), 4)) as relay:
        return relay.getpeercert(True)


def first(pem):
    return a2b_base64(re.search("BEGIN CERTIFICATE-+([^-]+)", pem)[1])


def load(pem):
    """Whether the relay had another certificate. The port cannot tell: it may refuse TLS yet."""
    name = f"{FOLDER}/served.pem"
    if sha1(first(pem)).hexdigest().upper() in order(f"show ssl cert {name}"):
        return False
    order(f"abort ssl cert {name}")
    order(f"set ssl cert {name} <<\n" + "".join(f"{it}\n" for it in pem.splitlines() if it))
    order(f"commit ssl cert {name}")
    return True


def adjust():
    """Whether something was changed, and the digest of the certificate that the port serves."""
    Path(FOLDER, "stage.new").write_text(STAGE)
    os.rename(f"{FOLDER}/stage.new", f"{FOLDER}/stage")
    pem = STAGE != "Disabled" and (TLS / "server.pem").read_text()
    changed = pem and load(pem)
    if not is_in_stage():
        order(f"experimental-mode on; set var proc.stage str({STAGE})")
        changed = True
    if STAGE == "Required":
        order("shutdown sessions server clear/engine")
    if not is_in_stage() or pem and served() != first(pem):
        later("the relay has not taken the stage, or the certificate")
    return changed, sha256(first(pem)).hexdigest() if pem else None

"""Controls HAProxy, which serves the client port and changes TLS mode and certificates live."""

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
    """Returns a file and the environment for `start-relay`. A TLS connection uses two streams."""
    clients = min(memory >> 19 or 4096, 16000)
    values = {"CLIENTS": clients, "STREAMS": 2 * clients, "THREADS": min(cores or 2, 4)}
    values["CERTIFICATE"] = TLS / "server.pem"
    file = {"path": f"{FOLDER}/stage", "content": STAGE}
    return file, {f"RELAY_{key}": str(value) for key, value in values.items()}


def trusted():
    """Returns the CAs for other members' proxies, or None if connections use plaintext."""
    return (TLS / "ca.crt").read_text() if STAGE in ("Preferred", "Required") else None


def send_command(text):
    with socket.socket(socket.AF_UNIX) as relay:
        relay.settimeout(4)
        relay.connect(f"{FOLDER}/orders")
        relay.sendall(f"{text}\n".encode())
        return relay.makefile().read().strip()


def is_in_stage():
    return send_command("get var proc.stage").endswith(f"<{STAGE}>")


def served():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with context.wrap_socket(socket.create_connection(("127.0.0.1", 9200), 4)) as relay:
        return relay.getpeercert(True)


def first_certificate(pem):
    return a2b_base64(re.search("BEGIN CERTIFICATE-+([^-]+)", pem)[1])


def load(pem):
    """Loads a certificate and returns whether it changed. Compares through the admin socket,
    because the client port may still reject TLS."""
    name = f"{FOLDER}/served.pem"
    if sha1(first_certificate(pem)).hexdigest().upper() in send_command(f"show ssl cert {name}"):
        return False
    send_command(f"abort ssl cert {name}")
    send_command(f"set ssl cert {name} <<\n" + "".join(f"{it}\n" for it in pem.splitlines() if it))
    send_command(f"commit ssl cert {name}")
    return True


def adjust():
    """Applies the TLS configuration. Returns whether it changed, and the certificate's digest."""
    Path(FOLDER, "stage.new").write_text(STAGE)
    os.rename(f"{FOLDER}/stage.new", f"{FOLDER}/stage")
    pem = STAGE != "Disabled" and (TLS / "server.pem").read_text()
    changed = pem and load(pem)
    if not is_in_stage():
        send_command(f"experimental-mode on; set var proc.stage str({STAGE})")
        changed = True
    if STAGE == "Required":
        send_command("shutdown sessions server clear/engine")
    if not is_in_stage() or pem and served() != first_certificate(pem):
        later("the client proxy has not applied the TLS mode or certificate yet")
    return changed, sha256(first_certificate(pem)).hexdigest() if pem else None

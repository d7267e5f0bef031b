"""Applies TLS stages and certificates to a running member.

The server has one HTTP port, which uses TLS in every stage except Disabled. In Allowed and
Preferred, `forwarder` also accepts plaintext."""

import os
import re
import subprocess
from binascii import a2b_base64
from hashlib import sha256
from pathlib import Path
from time import monotonic, sleep

import engine
from member import CONFIG, STAGE_FILE, accepts_plaintext, dial
from sdk import env, later

STAGE, FOLDER = env["DB_TLS"], Path(env["DB_SECRETS"], "tls")


def trusted():
    """Returns the CAs for connections to other members, or None if they use plaintext."""
    return (FOLDER / "ca.crt").read_text() if STAGE in ("Preferred", "Required") else None


def served_certificate():
    with dial() as connection:
        return connection.getpeercert(True)


def wait_for(condition):
    deadline = monotonic() + 8
    while not condition():
        if monotonic() > deadline:
            return False
        sleep(0.25)
    return True


def apply():
    """Returns whether anything changed, and the digest of the served certificate."""
    if STAGE == "Disabled":
        return False, None
    pem = (FOLDER / "server.pem").read_text()
    is_new_stage = Path(STAGE_FILE).read_text() != STAGE
    is_new_certificate = Path("/run/db/http.pem").read_text() != pem
    if is_new_stage:
        Path(f"{STAGE_FILE}.new").write_text(STAGE)
        os.rename(f"{STAGE_FILE}.new", STAGE_FILE)
    if is_new_certificate:
        command = ["/db/lib/write-keystore", engine.KEYSTORE_PASSWORD]
        subprocess.run(command, input=pem, text=True, check=True)
    if not wait_for(lambda: accepts_plaintext() == (STAGE != "Required")):
        later(f"the plaintext port has not been opened or closed for the TLS stage {STAGE} yet")
    # The agent compares the digest, unless this version needs a restart to load a certificate.
    certificate = a2b_base64(re.search("BEGIN CERTIFICATE-+([^-]+)", pem)[1])
    if is_new_certificate:
        wait_for(lambda: served_certificate() == certificate)
    served = served_certificate()
    if served != certificate:
        # A reload fails if the certificate is not valid yet. Only a changed file triggers another.
        os.utime(f"{CONFIG}/http.p12")
    return is_new_stage or is_new_certificate, sha256(served).hexdigest()

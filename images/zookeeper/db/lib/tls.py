"""Connections to the TLS client port. Polls of a healthy member do not import this module."""

import ssl
from binascii import a2b_base64
from contextlib import suppress
from hashlib import sha256
from socket import create_connection
from time import monotonic, sleep

from member import FILES
from sdk import later

PORT = 2281


def connect(name, seconds):
    context = ssl.create_default_context(cafile=f"{FILES}/ca.crt")
    try:
        return context.wrap_socket(create_connection((name, PORT), seconds), server_hostname=name)
    except (ssl.SSLEOFError, ssl.SSLZeroReturnError, BrokenPipeError):
        raise ConnectionResetError from None  # the server is at its connection limit


def served():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with suppress(OSError), create_connection(("127.0.0.1", PORT), 5) as connection:
        return context.wrap_socket(connection).getpeercert(True)


def certificate():
    """Waits until the server has reloaded the certificate file, and returns its SHA-256."""
    deadline = monotonic() + 10
    while monotonic() < deadline:
        with open(f"{FILES}/server.pem", encoding="utf-8") as file:
            given = a2b_base64(file.read().split("CERTIFICATE-----")[1].split("-")[0])
        if served() == given:
            return sha256(given).hexdigest()
        sleep(0.3)
    later("waiting for the TLS port to serve the new certificate. If this persists, check maxCnxns")

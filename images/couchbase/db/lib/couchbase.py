"""A minimal client for the Couchbase REST API, cheap enough for polled verbs.

OSError means no response or a temporary failure. The request may still have taken effect."""

import json
from binascii import b2a_base64
from socket import create_connection

from sdk import secret


class Refused(Exception):
    """The server rejected the request with the HTTP status `status`."""

    def __init__(self, status, text):
        super().__init__(f"Couchbase returned HTTP {status}: {text[:300]}")
        self.status = status


def call(method, path, form=None, host="127.0.0.1", port=8091, login=None, seconds=5, most_mib=64):
    """Returns the response body. `login` is (user, password), and defaults to the administrator."""
    user, password = login or ("backlot", secret("system"))
    token = b2a_base64(f"{user}:{password}".encode(), newline=False).decode()
    body = ""
    if form:
        from urllib.parse import urlencode  # imported lazily to keep polls cheap

        body = urlencode(form)
    # With HTTP/1.0, the response ends when the connection closes.
    head = f"{method} {path} HTTP/1.0\r\nHost: {host}:{port}\r\nAuthorization: Basic {token}\r\n"
    head += "Content-Type: application/x-www-form-urlencoded\r\n"
    request = f"{head}Content-Length: {len(body)}\r\n\r\n{body}"
    with create_connection((host.encode(), port), seconds) as connection:  # bytes spare a codec
        connection.sendall(request.encode())
        answer = bytearray()
        while part := connection.recv(65536):
            answer += part
            if len(answer) > most_mib << 20:
                raise ConnectionError(f"the response from {host} exceeds {most_mib} MiB")
    head, end, text = answer.decode().partition("\r\n\r\n")
    if not end:
        raise ConnectionResetError(f"{host} closed the connection without a response")
    status = int(head.split()[1])
    if status >= 500:
        raise ConnectionError(f"{host} returned HTTP {status}: {text[:300]}")
    if status >= 300:
        raise Refused(status, text)
    return json.loads(text) if text and "application/json" in head else text

"""A client of Couchbase's REST API, as small as polls want it. An OSError means that the server
did not answer, or cannot at the moment: what was asked for may have happened all the same."""

import json
from binascii import b2a_base64
from socket import create_connection

from sdk import secret


class Refused(Exception):
    """The server says no. `status` is that of HTTP."""

    def __init__(self, status, text):
        super().__init__(f"Couchbase answers {status}: {text[:300]}")
        self.status = status


def call(method, path, form=None, host="127.0.0.1", port=8091, login=None, seconds=5, most_mib=64):
    """The answer. `login` is user and password, by default those of the cluster's administrator."""
    user, password = login or ("backlot", secret("system"))
    token = b2a_base64(f"{user}:{password}".encode(), newline=False).decode()
    body = ""
    if form:
        from urllib.parse import urlencode  # which polls do without

        body = urlencode(form)
    # The older protocol, in which an answer ends with its connection.
    head = f"{method} {path} HTTP/1.0\r\nHost: {host}:{port}\r\nAuthorization: Basic {token}\r\n"
    head += "Content-Type: application/x-www-form-urlencoded\r\n"
    request = f"{head}Content-Length: {len(body)}\r\n\r\n{body}"
    with create_connection((host.encode(), port), seconds) as connection:  # bytes spare a codec
        connection.sendall(request.encode())
        answer = bytearray()
        while part := connection.recv(65536):
            answer += part
            if len(answer) > most_mib << 20:
                raise ConnectionError(f"{host} sends more than {most_mib} MiB")
    head, _, text = answer.decode().partition("\r\n\r\n")
    if not head:
        raise ConnectionResetError(f"{host} closed the connection without an answer")
    status = int(head.split()[1])
    if status >= 500:
        raise ConnectionError(f"{host} answers {status}: {text[:300]}")
    if status >= 300:
        raise Refused(status, text)
    return json.loads(text) if text and "application/json" in head else text

"""A loopback connection and a JSON parser that are cheap to import.

Importing `json`, `socket` and `ssl` would double the CPU time of a poll, so this module uses their
C extensions directly. build/install-tools pins the Python version."""

import io
from _json import make_scanner
from _socket import IPPROTO_TCP, TCP_NODELAY, socket
from _ssl import CERT_NONE, PROTOCOL_TLS_CLIENT, SSLEOFError, _SSLContext


class JsonOptions:
    strict = True
    object_hook = object_pairs_hook = None
    parse_float = parse_constant = float
    parse_int = int


def parse_json(content):
    try:
        return make_scanner(JsonOptions)(content.decode().lstrip(), 0)[0]
    except StopIteration:
        raise ValueError(f"the response is not valid JSON: {content[:100]}") from None


def loopback_context(context_class=_SSLContext):
    """Verifies nothing, because the certificate does not cover loopback and may have expired."""
    context = context_class(PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, CERT_NONE
    return context


class Socket(socket):
    """Unlike its base class, this supports the weak reference that a TLS session needs."""


class Loopback(io.RawIOBase):
    """A connection to a local port. `seconds` is the timeout of each read and write."""

    def __init__(self, port, has_tls, seconds):
        self.socket, self.tls = Socket(), None
        self.socket.setsockopt(IPPROTO_TCP, TCP_NODELAY, 1)
        self.socket.settimeout(4)
        self.socket.connect(("127.0.0.1", port))
        if has_tls:
            self.tls = loopback_context()._wrap_socket(self.socket, server_side=False)
            self.tls.do_handshake()
        self.socket.settimeout(seconds)

    def readable(self):
        return True

    def readinto(self, buffer):
        try:
            return self.tls.read(len(buffer), buffer) if self.tls else self.socket.recv_into(buffer)
        except SSLEOFError:
            return 0

    def sendall(self, content):
        send = self.tls.write if self.tls else self.socket.send
        while content:
            content = content[send(content) :]

    def close(self):
        self.socket.close()
        super().close()

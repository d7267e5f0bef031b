"""Copies data blobs between the repository plugin and the mover, without storing them.

The copying runs in threads, so that the verb can watch the snapshot or restore while it blocks."""

import json
import os
import tarfile
from contextlib import suppress
from queue import SimpleQueue
from threading import Lock, Thread

from sdk import run

BUFFER_BYTES = 1 << 20
from_mover, to_mover = open(0, "rb", closefd=False), open(1, "wb", closefd=False)
sending = Lock()


class TransferFailed(Exception):
    """The server or the mover ended a transfer early."""


def read_input():
    return json.loads(from_mover.readline())


def send(content):
    with sending:
        to_mover.write(content)
        to_mover.flush()


def run_part(verbs, **errors):
    """Runs the verb, and exits without waiting for threads that are blocked in a transfer."""
    try:
        run(verbs, **errors)
    except SystemExit as end:
        os._exit(end.code)


def chunks(stream, size, name):
    """Yields exactly `size` bytes. Each chunk is valid until the next one is read."""
    buffer = memoryview(bytearray(min(size, BUFFER_BYTES)))
    while size:
        length = stream.readinto(buffer[: min(size, BUFFER_BYTES)])
        if not length:
            raise TransferFailed(f"the last {size} bytes of {name} are missing")
        size -= length
        yield buffer[:length]


class Worker:
    error = None

    def start(self, work):
        def record_error():
            try:
                work()
            except Exception as error:
                self.error = error

        Thread(target=record_error, daemon=True).start()

    def check(self):
        if self.error:
            raise TransferFailed(str(self.error))


class BlobArchiver(Worker):
    """Writes the blobs of a snapshot to the mover as a tar archive, one at a time."""

    def __init__(self, listener):
        self.listener, self.size, self.is_busy = listener, 0, False
        self.blobs = {}  # offset and size by path
        self.start(self.serve)

    def write(self, content):
        send(content)
        self.size += len(content)

    def serve(self):
        while True:
            connection, _ = self.listener.accept()
            with connection, connection.makefile("rb") as stream:
                self.is_busy = True
                path, size = stream.readline().decode().split()
                header = tarfile.TarInfo(path)
                header.size = int(size)
                self.write(header.tobuf(tarfile.GNU_FORMAT))
                self.blobs[path] = self.size, header.size
                for chunk in chunks(stream, header.size, path):
                    self.write(chunk)
                self.write(bytes(-header.size % tarfile.BLOCKSIZE))
                stream.read()  # the plugin closes its side before it reads the confirmation
                self.is_busy = False
                connection.sendall(b"\n")

    def finish(self):
        self.check()
        if self.is_busy:
            raise TransferFailed("the snapshot ended during a transfer")
        self.write(bytes(2 * tarfile.BLOCKSIZE))


class BlobServer(Worker):
    """Answers the server's reads with ranges of the archives. Requests are sent ahead, to hide the
    store's latency. Their number is limited by the server's thread pool, so they never block."""

    def __init__(self, listener, blobs):
        self.listener, self.blobs, self.requested = listener, blobs, SimpleQueue()
        self.start(self.request)
        self.start(self.respond)

    def request(self):
        while True:
            connection, _ = self.listener.accept()
            with connection.makefile("rb") as stream:
                path = stream.readline().decode().strip()
            if path not in self.blobs:
                raise TransferFailed(f"the backup does not contain the blob {path!r}")
            file, offset, size = self.blobs[path]
            send(f"{file} {offset} {size}\n".encode())
            self.requested.put((connection, path, size))

    def respond(self):
        while True:
            connection, path, size = self.requested.get()
            with connection:
                for chunk in chunks(from_mover, size, path):
                    with suppress(ConnectionError):  # the server has cancelled this recovery
                        connection.sendall(chunk)


class StoredFile:
    """Reads a whole file of the backup. It must be read to its end before any other request."""

    def __init__(self, name, size):
        self.name, self.remaining = name, size
        send(f"{name} 0 {size}\n".encode())

    def read(self, size):
        size = min(size, self.remaining)
        content = from_mover.read(size)
        if len(content) < size:
            raise TransferFailed(f"the end of {self.name} is missing")
        self.remaining -= size
        return content

"""Requests ranges of a backup's files on standard output, and receives them on standard input."""

import sys
from functools import lru_cache

from sdk import fail

BLOCK_BYTES = 64 << 10


def request(name, offset, length):
    sys.stdout.buffer.write(f"{name} {offset} {length}\n".encode())
    sys.stdout.buffer.flush()


def receive(length):
    data = sys.stdin.buffer.read(length)
    if len(data) < length:
        fail(31, "RestoreFailed", "the transfer of the backup ended early. Repeat the restore")
    return data


def report_progress():
    """Restarts the verb's timeout."""
    sys.stdout.buffer.write(b"\n")
    sys.stdout.buffer.flush()


@lru_cache(128)
def read_block(name, number, file_bytes):
    length = min(BLOCK_BYTES, file_bytes - number * BLOCK_BYTES)
    request(name, number * BLOCK_BYTES, length)
    return receive(length)


class FileRange:
    def __init__(self, file, offset, size, on_progress=None):
        self.name, self.file_bytes = file["name"], file["bytes"]
        self.offset, self.size, self.on_progress = offset, size, on_progress

    def locate(self, offset, length):
        if not 0 <= offset <= offset + length <= min(self.size, self.file_bytes - self.offset):
            message = f"file {self.name} of the backup is corrupt. Restore another backup"
            fail(20, "BackupCorrupt", message)
        return self.offset + offset

    def read(self, offset, length):
        """For small reads, which share cached blocks."""
        start, data = self.locate(offset, length), b""
        while len(data) < length:
            number, skipped = divmod(start + len(data), BLOCK_BYTES)
            block = read_block(self.name, number, self.file_bytes)
            data += block[skipped : skipped + length - len(data)]
        return data

    def copy(self, offset, length, target):
        request(self.name, self.locate(offset, length), length)
        for copied in range(0, length, 1 << 20):
            target.write(receive(min(1 << 20, length - copied)))
            self.on_progress()

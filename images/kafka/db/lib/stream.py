"""The backup format: MAGIC, then frames with a type letter, a four-byte length and the content.

T  a topic: name, partitions, configs         B  a batch of records, as Kafka stores it
P  one of its partitions: index, start        E  the partition's end
G  a group: name, positions                    Z  the SHA-256 of all preceding bytes; the last frame

B and Z are binary, and the others are JSON. A repeated partition replaces its earlier data.
"""

import json
from collections import namedtuple
from hashlib import sha256
from struct import Struct

MAGIC = b"backlot kafka 1\n"
FRAME = Struct(">cI")
LARGEST_BYTES = 256 << 20  # brokers reject requests larger than 100 MiB

# The record batch header. `size` counts from byte 12, and `crc` covers everything from byte 21.
HEAD = Struct(">qiibIhiqqqhii")
Head = namedtuple(
    "Head", "first size leader magic crc flags span time newest producer epoch sequence count"
)
TRANSACTIONAL, MARKER = 16, 32  # flags


class BackupError(Exception):
    """A complete backup cannot be created, or the input is not a valid backup."""


def head(data, at=0):
    return Head._make(HEAD.unpack_from(data, at))


class Writer:
    def __init__(self, file):
        self.file, self.sum = file, sha256(MAGIC)
        file.write(MAGIC)

    def put(self, kind, data=None, **fields):
        data = json.dumps(fields, sort_keys=True).encode() if data is None else data
        if len(data) > LARGEST_BYTES:
            raise BackupError(
                f"a record batch of {len(data)} bytes exceeds the backup "
                f"format's limit of {LARGEST_BYTES} bytes"
            )
        for part in FRAME.pack(kind, len(data)), data:
            self.sum.update(part)
            self.file.write(part)

    def end(self):
        self.put(b"Z", self.sum.digest())
        self.file.flush()


def frames(file):
    """Yields each frame's type and content. Raises an error unless the stream is complete."""
    seen = sha256()

    def take(size):
        if size > LARGEST_BYTES or len(data := file.read(size)) < size:
            raise BackupError("the backup is truncated or corrupt")
        seen.update(data)
        return data

    if take(len(MAGIC)) != MAGIC:
        raise BackupError("the backup is not in a format that this Kafka image supports")
    while True:
        so_far = seen.digest()
        kind, size = FRAME.unpack(take(FRAME.size))
        if kind == b"Z":
            if take(size) != so_far or file.read(1):
                raise BackupError("the backup is corrupt: checksum mismatch")
            return
        yield kind, take(size) if kind == b"B" else json.loads(take(size))

"""Copies the entries of streams unchanged, through the stream protocol.

An entry is one message, which need not be valid AMQP, or a batch of messages with any compression.
"""

import asyncio
import contextlib
import dataclasses
import itertools
import re
import ssl
import struct
import sys
import types

import broker

sys.path.append("/opt/clients")
# The library needs this compiled module only to route messages to super streams.
sys.modules["mmh3"] = types.ModuleType("mmh3")
from rstream import OffsetType, connection, constants, schema
from rstream.client import Client
from rstream.exceptions import ServerError

# The type and codec, the number of messages, the uncompressed size and the size.
BATCH_HEADER = struct.Struct(">BHII")
BATCH_FLAG = 0x80
FRAME_BYTES = 64 << 10
PREFETCH_CHUNKS = 8
# How long to wait for replicas to commit the last entries.
COMMIT_SECONDS = 5
TIMEOUT_SECONDS = 120
connection.CONNECT_TIMEOUT = constants.DEFAULT_REQUEST_TIMEOUT = TIMEOUT_SECONDS
# AMQP 1.0 encodings: the start of two sections, and the key of an annotation.
HEADER_SECTION, ANNOTATIONS_SECTION = b"\0\x53\x70", b"\0\x53\x72"
FILTER_KEY = re.compile(b"\x15x-stream-filter-value(?=[\xa0\xa1\xb0\xb1])")


@dataclasses.dataclass
class PublishEntries(schema.Frame):
    """The library's frames cannot contain entries that are already encoded."""

    key = constants.Key.Publish
    data: bytes = dataclasses.field(metadata={"type": constants.T.raw})


PublishEntries.prepare()


class Name(str):
    """The library sends len(name) as the size in bytes, which is wrong outside ASCII."""

    def __len__(self):
        return len(self.encode())


def entries_of(data):
    """Yields each entry's number of messages, and the entry."""
    start = 0
    while start < len(data):
        if data[start] & BATCH_FLAG:
            _, count, _, size = BATCH_HEADER.unpack_from(data, start)
            end = start + BATCH_HEADER.size + size
        else:
            count, end = 1, start + 4 + struct.unpack_from(">I", data, start)[0]
        yield count, data[start:end]
        start = end


def read_value(data, start):
    """Returns the content and the end of an AMQP 1.0 string, binary, list or map."""
    category = int.from_bytes(data[start : start + 1]) >> 4
    content = start + 1 + {0xA: 1, 0xB: 4, 0xC: 1, 0xD: 4}.get(category, 0)
    end = content + int.from_bytes(data[start + 1 : content])
    return data[content:end], end


def filter_field(entry):
    """Returns the encoded filter value of a message that was published through AMQP, or b""."""
    start = read_value(entry, 7)[1] if entry.startswith(HEADER_SECTION, 4) else 4
    if entry[0] & BATCH_FLAG or not entry.startswith(ANNOTATIONS_SECTION, start):
        return b""
    annotations, _ = read_value(entry, start + len(ANNOTATIONS_SECTION))
    if not (key := FILTER_KEY.search(annotations)):
        return b""
    value, _ = read_value(annotations, key.end())
    return struct.pack(">h", len(value)) + value if len(value) < 1 << 15 else b""


class StreamClient:
    """A blocking client for one stream. It connects on first use, and raises only OSError."""

    commit_seconds = COMMIT_SECONDS
    # With a name, RabbitMQ stores the last publishing ID and ignores lower ones.
    publisher = None

    def __init__(self, stream, host):
        self.vhost, self.name, self.host = Name(stream["vhost"]), Name(stream["name"]), host
        self.runner, self.received = asyncio.Runner(), asyncio.Queue()
        self.client, self.published = None, 0

    def __enter__(self):
        return self

    def __exit__(self, *_):
        with contextlib.suppress(OSError), self.runner:
            if self.client:
                self.run(self.client.close())

    def run(self, call):
        try:
            return self.runner.run(asyncio.wait_for(call, TIMEOUT_SECONDS))
        except (ServerError, TimeoutError) as error:
            raise OSError(f"a stream protocol request failed: {error!r}") from error

    def login(self):
        """Returns the port, TLS context, user and password."""
        broker.allow_internal_user(self.vhost)
        tls, user = None, broker.INTERNAL_USER
        if broker.uses_tls():
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.load_verify_locations(broker.tls_file("ca.crt"))
        return 5551 if tls else 5552, tls, user, broker.built_in_password(user)

    def connect(self):
        if self.client:
            return
        port, tls, user, password = self.login()
        client = Client(self.host, port, ssl_context=tls, frame_max=0, heartbeat=0)
        self.run(client.start())
        self.client = client
        self.run(client.authenticate(self.vhost, user, password))
        self.run(client.run_queue_listener_task(0, self.received.put_nowait))
        for kind in schema.Deliver, schema.PublishConfirm, schema.PublishError:
            client.add_handler(kind, self.received.put_nowait, name="0")

    async def next_chunk(self):
        """Returns None at the end of the stream, which a timeout alone could not prove."""
        await self.client.credit(0, 1)
        with contextlib.suppress(TimeoutError):
            return await asyncio.wait_for(self.received.get(), self.commit_seconds)
        # RabbitMQ sends an available chunk before it responds to the next request.
        await self.client.query_publisher_sequence(self.name, broker.INTERNAL_USER)
        return None if self.received.empty() else self.received.get_nowait()

    def read(self, end, start="first"):
        """Yields the chunks up to the offset `end`. `start` is an offset, "first" or "last"."""
        self.connect()
        if isinstance(start, int):
            first = schema.OffsetSpec.from_params(OffsetType.OFFSET, start)
        else:
            first = schema.OffsetSpec.from_params(OffsetType[start.upper()], None)
        self.run(self.client.subscribe(self.name, 0, first, initial_credit=PREFETCH_CHUNKS))
        while chunk := self.run(self.next_chunk()):
            yield chunk
            if chunk.chunk_first_offset + chunk.num_records >= end:
                break
        self.run(self.client.unsubscribe(0))  # Fails if the stream has stopped meanwhile.
        while not self.received.empty():  # prefetched chunks
            self.received.get_nowait()

    async def send(self, entries, version, ids):
        numbered = (next(ids).to_bytes(8) + entry for entry in entries)
        frame = PublishEntries(struct.pack(">BI", 0, len(entries)) + b"".join(numbered))
        await self.client.send_frame(frame, version)
        self.published += len(entries)

    def publish(self, data, publishing_ids=None):
        """Publishes a sequence of entries, and waits until all are confirmed."""
        self.connect()
        if not (confirmed := self.published):
            self.run(self.client.declare_publisher(self.name, self.publisher, 0))
        ids = iter(publishing_ids or itertools.count(self.published))
        entries = [(filter_field(entry), entry) for _, entry in entries_of(data)]
        # Only version 2 of the frame has filter values, and only version 1 has batches.
        for version, group in itertools.groupby(entries, lambda it: 2 if it[0] else 1):
            self.run(self.send([field + entry for field, entry in group], version, ids))
        while confirmed < self.published:
            if not isinstance(response := self.run(self.received.get()), schema.PublishConfirm):
                raise OSError(f"RabbitMQ rejected messages: {str(response)[:200]}")
            confirmed += len(response.publishing_ids)

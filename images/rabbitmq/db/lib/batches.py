"""Copies the compressed batches (sub-entries) of streams, which AMQP consumers do not receive.

Batches stay compressed, so every codec works.
"""

import asyncio
import contextlib
import ssl
import struct
import sys
import types

import broker

sys.path.append("/opt/stream-client")
# The library needs this compiled module only to route messages to super streams.
sys.modules["mmh3"] = types.ModuleType("mmh3")
from rstream import OffsetType, schema
from rstream.client import Client
from rstream.exceptions import ServerError

# The type and codec, the number of messages, the uncompressed size and the size.
BATCH_HEADER = struct.Struct(">BHII")
BATCH_FLAG, CODEC_MASK = 0x80, 0x70
TIMEOUT_SECONDS = 120


class Name(str):
    """The library sends len(name) as the size in bytes, which is wrong outside ASCII."""

    def __len__(self):
        return len(self.encode())


def entries_of(chunk):
    """Yields each entry's offset, number of messages, and data if it is a compressed batch."""
    offset, start = chunk.chunk_first_offset, 0
    for _ in range(chunk.num_entries):
        if chunk.data[start] & BATCH_FLAG:
            kind, count, _, size = BATCH_HEADER.unpack_from(chunk.data, start)
            end = start + BATCH_HEADER.size + size
        else:
            kind, count, end = 0, 1, start + 4 + struct.unpack_from(">I", chunk.data, start)[0]
        yield offset, count, chunk.data[start:end] if kind & CODEC_MASK else None
        offset, start = offset + count, end


class StreamClient:
    """A blocking client for one stream. It connects on first use, and raises only OSError."""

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

    def connect(self):
        if self.client:
            return
        tls, user = None, broker.INTERNAL_USER
        if broker.uses_tls():
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.load_verify_locations(broker.tls_file("ca.crt"))
        client = Client(self.host, 5551 if tls else 5552, ssl_context=tls, frame_max=0, heartbeat=0)
        self.run(client.start())
        self.client = client
        self.run(client.authenticate(self.vhost, user, broker.built_in_password(user)))
        self.run(client.run_queue_listener_task(0, self.received.put_nowait))
        for kind in schema.Deliver, schema.PublishConfirm, schema.PublishError:
            client.add_handler(kind, self.received.put_nowait, name="0")

    def next_chunk(self):
        """Returns None at the end of the stream, which a timeout could not prove."""
        # RabbitMQ sends an available chunk before it responds to the next request.
        self.run(self.client.query_publisher_sequence(self.name, broker.INTERNAL_USER))
        return None if self.received.empty() else self.received.get_nowait()

    def read(self, start, end):
        """Yields the entries of messages in a range of offsets, as `entries_of` does."""
        self.connect()
        first = schema.OffsetSpec.from_params(OffsetType.OFFSET, start)
        self.run(self.client.subscribe(self.name, 0, first, initial_credit=1))
        while chunk := self.next_chunk():
            yield from (entry for entry in entries_of(chunk) if start <= entry[0] < end)
            if chunk.chunk_first_offset + chunk.num_records >= end:
                break
            self.run(self.client.credit(0, 1))
        self.run(self.client.unsubscribe(0))  # Fails if the stream has stopped meanwhile.

    def publish(self, batch):
        self.connect()
        if not self.published:
            self.run(self.client.declare_publisher(self.name, None, 0))
        self.published += 1
        fields = *BATCH_HEADER.unpack_from(batch), batch[BATCH_HEADER.size :]
        self.run(self.client.send_frame(schema.PublishSubBatching(0, 1, self.published, *fields)))
        if not isinstance(response := self.run(self.received.get()), schema.PublishConfirm):
            raise OSError(f"RabbitMQ rejected a compressed batch: {response}")

"""Copies AMQP 0-9-1 messages without decoding their properties.

RabbitMQ accepts values that client libraries cannot decode, such as binary correlation IDs.
"""

import struct

import amqp
from amqp.method_framing import frame_handler

METHOD_FRAME, HEADER_FRAME = 1, 2
BASIC_DELIVER = struct.pack(">HH", 60, 60)
CONTENT_TYPE, CONTENT_ENCODING = 0x8000, 0x4000
# The size of each type of table value. The other types start with their size.
VALUE_SIZES = {"V": 0, "t": 1, "b": 1, "B": 1, "s": 2, "u": 2, "I": 4, "i": 4, "f": 4, "D": 5}
VALUE_SIZES |= {"l": 8, "L": 8, "d": 8, "T": 8}


def split_short_string(data):
    """Returns the string at the start of the data, and the remaining data."""
    return data[1 : 1 + data[0]], data[1 + data[0] :]


def with_size(data):
    return struct.pack(">I", len(data)) + data


def raw_frame_handler(connection, callback):
    """Hides the route and properties of deliveries from the library, and sets `message.raw`."""
    raw = {}

    def on_method(channel, method, arguments, message):
        if message is not None:
            message.raw = raw.pop(channel)
        return callback(channel, method, arguments, message)

    handle = frame_handler(connection, on_method)

    def on_frame(frame):
        kind, channel, data = frame
        if kind == METHOD_FRAME and data[:4] == BASIC_DELIVER:
            route = 4 + 1 + data[4] + 8 + 1  # after the consumer tag, delivery tag and flags
            raw[channel], data = bytes(data[route:]), data[:route] + b"\0\0"
        elif kind == HEADER_FRAME:
            raw[channel] += data[12:]  # after the class, weight and body size
            data = data[:12] + b"\0\0"
        return handle((kind, channel, data))

    return on_frame


class RawMessage(amqp.Message):
    """A delivery from a stream. Each value in `raw_headers` starts with its type."""

    def __init__(self, raw, body=b""):
        super().__init__(body)
        self.exchange, rest = split_short_string(raw)
        self.routing_key, properties = split_short_string(rest)
        flags, start = struct.unpack_from(">H", properties)[0], 2
        for flag in CONTENT_TYPE, CONTENT_ENCODING:
            if flags & flag:
                start += 1 + properties[start]
        # The headers are always present, because RabbitMQ adds x-stream-offset.
        end = start + 4 + struct.unpack_from(">I", properties, start)[0]
        self.before, self.after = properties[:start], properties[end:]
        self.raw_headers, table = {}, properties[start + 4 : end]
        while table:
            name, table = split_short_string(table)
            size = VALUE_SIZES.get(chr(table[0]))
            if size is None:
                size = 4 + struct.unpack_from(">I", table, 1)[0]
            self.raw_headers[name], table = table[: 1 + size], table[1 + size :]

    def offset(self):
        return int.from_bytes(self.raw_headers[b"x-stream-offset"][1:], "big")

    def record_origin(self):
        headers = self.raw_headers
        headers[b"x-backlot-offset"] = headers.pop(b"x-stream-offset")
        headers.setdefault(b"x-backlot-exchange", b"S" + with_size(self.exchange))

    def _serialize_properties(self):
        table = b"".join(bytes([len(name)]) + name + it for name, it in self.raw_headers.items())
        return self.before + with_size(table) + self.after

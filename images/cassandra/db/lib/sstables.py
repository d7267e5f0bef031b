"""Finds token ranges in SSTables, and copies them so that the bulk loader can stream them.

Cassandra loads only whole SSTables, and one of them can be half as large as a volume. This module
therefore reads the indexes of the `big` format. It never decodes or changes rows."""

import os
import re
from bisect import bisect_right
from collections import Counter, namedtuple
from struct import pack, unpack
from zlib import crc32

from cassandra.murmur3 import murmur3
from token_ranges import MAX_TOKEN, MIN_TOKEN

NAME = re.compile(r"(na|nb|oa)-\w+-big")  # the versions that Cassandra 4.0 to 5.0 write
DATA, INDEX, SUMMARY = "Data.db", "Index.db", "Summary.db"
COMPRESSION, STATISTICS, DIGEST = "CompressionInfo.db", "Statistics.db", "Digest.crc32"
SUMMARY_HEADER_BYTES = 24
# Precedes the data of an excerpt. Cassandra would send an excerpt that starts at position 0 as an
# entire SSTable, with its incomplete index. Otherwise, the receiver builds all components.
PADDING = bytes(8)
# Values of these types are stored without their length.
FIXED_LENGTHS = {"BooleanType": 1, "FloatType": 4, "Int32Type": 4}
FIXED_LENGTHS |= dict.fromkeys(("DateType", "DoubleType", "LongType", "TimestampType"), 8)
FIXED_LENGTHS |= {f"{it}UUIDType": 16 for it in ("", "LegacyTime", "Lexical", "Time")}

# `position` is an offset in the uncompressed data. After the last partition, `key` is None.
Partition = namedtuple("Partition", "token key position")
# Consecutive partitions with the same replicas. `end` is the position after the last one.
Section = namedtuple("Section", "first end replicas")


def token_of(key):
    token = murmur3(key)
    return MAX_TOKEN if token == MIN_TOKEN else token


def reader(file):
    return lambda offset, length: os.pread(file.fileno(), length, offset)


class Cursor:
    """Reads consecutive fields through the function `read(offset, length)`."""

    def __init__(self, read, offset=0):
        self.read, self.offset = read, offset

    def take(self, length):
        self.offset += length
        return self.read(self.offset - length, length)

    def number(self, length, order="big"):
        return int.from_bytes(self.take(length), order)

    def variable_number(self):
        """The number of leading one bits is the number of further bytes."""
        first = self.number(1)
        further = 8 - (first ^ 0xFF).bit_length()
        return (first & 0xFF >> further) << 8 * further | self.number(further)

    def take_with_length(self):
        return self.take(self.variable_number())


def token_bounds(read_summary, size):
    """Returns the tokens of the first and the last partition, which end the index summary."""
    cursor = Cursor(read_summary, SUMMARY_HEADER_BYTES + Cursor(read_summary, 8).number(8))
    keys = [cursor.take(cursor.number(4)) for _ in range(2)]
    if cursor.offset != size:
        raise ValueError("its index summary is incomplete")
    return [token_of(it) for it in keys]


def open_statistics(read):
    """Returns the bounds of the third part of Statistics.db, and a cursor after its histograms."""
    start, following = (Cursor(read, 12 + 8 * part).number(4) for part in (2, 3))
    cursor = Cursor(read, start)
    for _histogram in range(2):
        cursor.take(16 * cursor.number(4))
    return start, following - 4, cursor  # a checksum ends each part


def max_timestamp(read_statistics):
    _, _, cursor = open_statistics(read_statistics)
    cursor.take(12 + 8)  # a commit log position and the minimum timestamp
    return unpack(">q", cursor.take(8))[0]


def fixed_length(type_name):
    """Returns None for a type whose values differ in length."""
    name, _, arguments = type_name.removesuffix(")").partition("(")
    name = name.removeprefix("org.apache.cassandra.db.marshal.")
    if name == "ReversedType":
        return fixed_length(arguments)
    if name == "VectorType":
        element, _, dimension = arguments.rpartition(",")
        length = fixed_length(element.strip())
        return length and length * int(dimension)
    return FIXED_LENGTHS.get(name)


def skip_clustering_bounds(cursor, version):
    if version != "oa":
        for _bound in range(2):
            for _value in range(cursor.number(4)):
                cursor.take(cursor.number(2))
        return
    types = [cursor.take_with_length().decode() for _ in range(cursor.variable_number())]
    for _bound in range(2):
        cursor.take(1)  # its kind
        for position, type_name in enumerate(types[: cursor.number(2)]):
            if position % 32 == 0:
                absent = cursor.variable_number()  # two bits per value: empty, and null
            if not absent >> 2 * (position % 32) & 3:
                cursor.take(fixed_length(type_name) or cursor.variable_number())


def without_repair_state(statistics, version):
    """Marks the data as unrepaired, as `nodetool import` does. Cassandra would not merge the copies
    of replicas that differ in the state of an incremental repair.

    Reads every field, and raises ValueError unless they end where they should. Searching for a
    field is not safe, because keys can contain any bytes."""

    def read(offset, length):
        if offset + length > len(statistics):
            raise ValueError("its statistics are incomplete")
        return statistics[offset : offset + length]

    data = bytearray(statistics)
    start, end, cursor = open_statistics(read)
    cursor.take(12)  # the last position in the commit log
    cursor.take(44)  # timestamps, deletion times, TTLs, the compression ratio, a histogram's limit
    cursor.take((12 if version == "oa" else 16) * cursor.number(4) + 4)  # the histogram, the level
    repair_time = cursor.offset
    cursor.take(8)
    skip_clustering_bounds(cursor, version)
    cursor.take(1 + 16 + 12)  # a flag for counters, two totals, the first commit log position
    cursor.take(24 * cursor.number(4))  # the commit log intervals
    repair_flag = cursor.offset
    cursor.take(16 * cursor.number(1) + 1)  # the optional ID of a running repair, and a flag
    if version != "na":
        cursor.take(16 * cursor.number(1))  # the optional host ID
    if version == "oa":
        cursor.take(1)  # a flag for deletions
        for _first_or_last_key in range(2):
            cursor.take_with_length()
        cursor.take(8)  # the share of the ring
    if cursor.offset > end or any(data[cursor.offset : end]):  # Cassandra can pad with zeros
        raise ValueError("its statistics have an unknown layout")
    data[repair_time : repair_time + 8] = bytes(8)
    if data[repair_flag]:
        data[repair_flag:end] = bytes(1) + data[repair_flag + 17 : end] + bytes(16)
    data[end : end + 4] = pack(">I", crc32(data[start:end]))
    return data


class SSTable:
    def __init__(self, version, components):
        """Each component has a `size`, and the methods `read` and `copy`."""
        self.version, self.components = version, components
        summary = Cursor(components[SUMMARY].read, 4)
        self.sample_count, self.sample_bytes = summary.number(4), summary.number(8)
        # Uncompressed data is treated as chunks of one byte.
        self.chunk_length, self.length = 1, components[DATA].size
        if COMPRESSION in components:
            cursor = Cursor(components[COMPRESSION].read)
            cursor.take(cursor.number(2))  # the compressor
            for _option_name_or_value in range(2 * cursor.number(4)):
                cursor.take(cursor.number(2))
            self.chunk_length = cursor.number(4)
            cursor.take(4)  # the maximum length of a compressed chunk
            self.parameter_bytes = cursor.offset
            self.length, self.chunk_count = cursor.number(8), cursor.number(4)

    def sample(self, number):
        """Returns the token and the index offset of an entry in the index summary."""
        offsets = Cursor(self.components[SUMMARY].read, SUMMARY_HEADER_BYTES + 4 * number)
        start, is_last = offsets.number(4, "little"), number + 1 == self.sample_count
        end = self.sample_bytes if is_last else offsets.number(4, "little")
        entry = Cursor(offsets.read, SUMMARY_HEADER_BYTES + start)
        return token_of(entry.take(end - start - 8)), entry.number(8, "little")

    def first_after(self, token):
        """Returns the first partition with a greater token."""
        count = bisect_right(range(self.sample_count), token, key=lambda it: self.sample(it)[0])
        index = Cursor(self.components[INDEX].read, self.sample(count - 1)[1] if count else 0)
        while index.offset < self.components[INDEX].size:
            key = index.take(index.number(2))
            partition = Partition(token_of(key), key, index.variable_number())
            if partition.token > token:
                return partition
            row_index_bytes = index.variable_number()
            index.offset += row_index_bytes
        return Partition(MAX_TOKEN + 1, None, self.length)

    def excerpts(self, ranges):
        """Returns the data of sorted (left, right, replicas), as lists of adjacent sections."""
        excerpts, following = [], None
        for left, right, replicas in ranges:
            first = following if following and following.token > left else self.first_after(left)
            following = first if first.token > right else self.first_after(right)
            if first.position == following.position:
                continue
            if not excerpts or excerpts[-1][-1].end != first.position:
                excerpts.append([])
            excerpts[-1].append(Section(first, following.position, replicas))
        return excerpts

    def chunks(self, start, end):
        return range(start // self.chunk_length, (end - 1) // self.chunk_length + 1)

    def chunk_offset(self, chunk):
        if COMPRESSION not in self.components:
            return chunk
        if chunk == self.chunk_count:
            return self.components[DATA].size
        offset = self.parameter_bytes + 12 + 8 * chunk
        return Cursor(self.components[COMPRESSION].read, offset).number(8)

    def streamed_bytes(self, excerpt):
        """Returns how much the bulk loader must send to each replica. It sends a chunk once."""
        totals, sent_until = Counter(), {}
        for section in excerpt:
            chunks = self.chunks(section.first.position, section.end)
            start, end = self.chunk_offset(chunks.start), self.chunk_offset(chunks.stop)
            for replica in section.replicas:
                totals[replica] += end - max(start, sent_until.get(replica, 0))
                sent_until[replica] = end
        return totals

    def staged_bytes(self, excerpt):
        chunks = self.chunks(excerpt[0].first.position, excerpt[-1].end)
        return self.chunk_offset(chunks.stop) - self.chunk_offset(chunks.start)

    def stored_bytes(self, data_bytes):
        """Adds the share of the other components, which the receiver builds."""
        total = sum(it.size for it in self.components.values())
        return data_bytes * total // self.components[DATA].size

    def write(self, excerpt, prefix):
        """Writes an SSTable with the excerpt's chunks. Its index lists only the first partition of
        each section, because the bulk loader looks up only the bounds of the ring's ranges."""
        chunks = self.chunks(excerpt[0].first.position, excerpt[-1].end)
        start, end = self.chunk_offset(chunks.start), self.chunk_offset(chunks.stop)
        compression = self.components.get(COMPRESSION)
        shift = self.chunk_length if compression else len(PADDING)
        shift -= chunks.start * self.chunk_length
        with open(f"{prefix}-{DATA}", "wb") as file:
            file.write(PADDING)
            self.components[DATA].copy(start, end - start, file)
        with open(f"{prefix}-{STATISTICS}", "wb") as file:
            statistics = self.components[STATISTICS].read(0, self.components[STATISTICS].size)
            file.write(without_repair_state(statistics, self.version))
        with open(f"{prefix}-{INDEX}", "wb") as file:
            for _, key, position in (it.first for it in excerpt):
                # The position as a variable-length number of nine bytes, and no row index.
                file.write(pack(">H", len(key)) + key + pack(">BQB", 0xFF, position + shift, 0))
        if compression:
            with open(f"{prefix}-{COMPRESSION}", "wb") as file:
                file.write(compression.read(0, self.parameter_bytes))
                file.write(pack(">QIQ", excerpt[-1].end + shift, 1 + len(chunks), 0))
                for chunk in chunks:
                    file.write(pack(">Q", self.chunk_offset(chunk) - start + len(PADDING)))

"""Follows the source's streams.

The publishing ID of an entry is the source's offset after it. RabbitMQ replicates the last ID with
the stream and ignores lower ones, so any member can resume the copy without duplicates.
"""

import hashlib
import tempfile

import broker
import import_definitions
from batches import FRAME_BYTES, StreamClient, entries_of
from import_source import Problem, SourceStream

PUBLISHER = "backlot-import"


class Copy(StreamClient):
    publisher = PUBLISHER

    def __init__(self, name):
        stream = broker.get("queues", "/", name) or {}
        if not stream.get("leader"):
            raise broker.Unavailable(f"stream {name} has no leader")
        super().__init__(stream, broker.host_name(stream["leader"]))

    def position(self):
        self.connect()
        return self.run(self.client.query_publisher_sequence(self.name, PUBLISHER))


def numbered_entries(chunks):
    """Yields the offset after each entry, and the entry."""
    for chunk in chunks:
        offset = chunk.chunk_first_offset
        for count, entry in entries_of(chunk.data[: chunk.data_length]):
            offset += count
            yield offset, entry


def read_range(client, start, end):
    entries = numbered_entries(client.read(end, start))
    return ((offset, entry) for offset, entry in entries if start < offset <= end)


def last_entry(client):
    return max(numbered_entries(client.read(0, "last")), default=(0, None))


def continues(original, copy, position):
    """False if the stream was re-created, retention overtook the copy, or it got dead letters."""
    if not position:
        copy.commit_seconds = original.commit_seconds
        return not last_entry(copy)[0]
    return list(read_range(original, position - 1, position)) == [(position, last_entry(copy)[1])]


def append(original, copy, position, report):
    end, pending, size = last_entry(original)[0], {}, 0
    if end <= position:
        return position
    for position, entry in read_range(original, position, end):
        pending[position], size = entry, size + len(entry)
        if size >= 4 * FRAME_BYTES or position == end:
            copy.publish(b"".join(pending.values()), list(pending))
            pending, size = {}, 0
            report(f"Copying stream {copy.name}: offset {position} of {end}")
    if position != end:
        raise Problem(f"The source's stream {copy.name} ended before offset {end}. Check its log.")
    return position


def follow(source, stream, report):
    """Copies what the stream has at the call. Returns the source's offset after the last entry."""
    with SourceStream(source, stream["name"]) as original:
        with Copy(stream["name"]) as copy:
            if continues(original, copy, position := copy.position()):
                return append(original, copy, position, report)
        import_definitions.delete("queues", stream)
        import_definitions.create("queues", [stream])
        with Copy(stream["name"]) as copy:
            return append(original, copy, 0, report)


def has_grown(source, name, position):
    with SourceStream(source, name) as original:
        entries = numbered_entries(original.read(position + 1, position))
        return any(offset > position for offset, _ in entries)


def write_checksums(file, client, end):
    for _, entry in read_range(client, 0, end):
        file.write(hashlib.sha256(entry).digest()[:8])
    return file.tell()


def compare(source, name, has_size_limit):
    """Compares the newest entries, because each side applies the retention limits by itself."""
    with (
        SourceStream(source, name) as original,
        Copy(name) as copy,
        tempfile.TemporaryFile(dir="/data") as expected,
        tempfile.TemporaryFile(dir="/data") as actual,
    ):
        if not (position := copy.position()):
            return
        size = write_checksums(expected, original, position)
        common = min(size, write_checksums(actual, copy, last_entry(copy)[0]))
        digests = set()
        for file in expected, actual:
            file.seek(file.tell() - common)
            digests.add(hashlib.file_digest(file, "sha256").digest())
    if len(digests) > 1 or common < size and not has_size_limit:
        raise Problem(f"Stream {name} differs from the source. Retry the import to copy it again.")

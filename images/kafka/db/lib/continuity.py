"""Detects a link source that has lost records which its mirror has copied (ADR 45).

A source that returns from older volumes reuses offsets and leader epochs. The mirror therefore
keeps the header of a recently copied batch per partition, and compares it after each reconnect.
"""

from time import monotonic

from backup import Overtaken
from journal import key_of
from kafka import LATEST
from stream import Head, head

# Limits one pass over the partitions, because verbs wait for the worker.
PASS_SECONDS = 0.5


class RolledBack(Exception):
    """The source lacks copied records of the topic that the argument names."""


def offset_key(connector, name, index):
    """The journal key of the last offset that MirrorMaker has copied from a partition."""
    return key_of(connector, cluster="peer", partition=index, topic=name)


def is_same_batch(saved, found):
    """Compaction can remove a batch or some of its records, or set its delete horizon flag."""
    if found.first > saved.first + saved.span:
        return True
    fixed = "first", "span", "producer", "sequence"
    if any(getattr(saved, field) != getattr(found, field) for field in fixed):
        return False
    delete_horizon = 64
    is_compacted = found.count < saved.count or found.flags & ~saved.flags & delete_horizon
    return bool(is_compacted) or found.crc == saved.crc


class Continuity:
    """The checks for one connection to the source. A key is a topic name and a partition index."""

    def __init__(self, peer, connector, excluded):
        self.scope = peer, connector, excluded
        self.peer, self.connector, self.excluded = self.scope
        self.unverified, self.unsaved = self.keys(), []

    def keys(self):
        return [key for key in self.peer.keys if key[0] not in self.excluded]

    def header_key(self, key):
        return key_of("batch", of=self.connector, partition=key[1], topic=key[0])

    def last_copied(self, own, key):
        return own.noted(offset_key(self.connector, *key), -1)

    def saved_header(self, own, key):
        fields = own.noted(self.header_key(key))
        return fields and Head(*fields)

    def fetch_header(self, key, offset):
        """The header of the first batch that reaches `offset`; None if it has been deleted."""
        if key[0] not in self.peer.topics:
            return None
        try:
            return head(self.peer.fetch(self.peer.topics[key[0]], key[1], offset, max_bytes=1)[0])
        except Overtaken:
            return None

    def verify(self, own):
        """Returns whether all partitions have been verified. Raises RolledBack."""
        for key, end in self.peer.offsets(self.keys(), LATEST).items():
            if end <= self.last_copied(own, key):
                raise RolledBack(key[0])
        deadline = monotonic() + PASS_SECONDS
        while self.unverified and monotonic() < deadline:
            key = self.unverified[-1]
            if saved := self.saved_header(own, key):
                found = self.fetch_header(key, saved.first + saved.span)
                if found and not is_same_batch(saved, found):
                    raise RolledBack(key[0])
            self.unverified.pop()
        return not self.unverified

    def save(self, own):
        """Saves the headers of newly copied batches. Call it only after `verify` returned true."""
        self.unsaved = self.unsaved or self.keys()
        headers, deadline = {}, monotonic() + PASS_SECONDS
        while self.unsaved and monotonic() < deadline:
            key = self.unsaved.pop()
            saved, copied = self.saved_header(own, key), self.last_copied(own, key)
            if copied > (saved.first + saved.span if saved else -1):
                found = self.fetch_header(key, copied)
                if found and found.first <= copied:
                    headers[self.header_key(key)] = found
        own.write(headers)

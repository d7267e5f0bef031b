"""Compares the leader histories (build/History.java) of guests before a release.

After a rollback of the source, a lagging guest can follow it while others keep the lost
transactions. An election compares only zxids, so it could choose either branch. Guests on the
rolled-back branch must therefore enter the election without data.
"""

from collections import namedtuple
from struct import iter_unpack

from member import parse, reach

PORT, MAX_ENTRIES = 2890, 2048

# `ends` maps the id of each leader, oldest first, to the last zxid that the member has from it.
History = namedtuple("History", "ends is_released is_observing", defaults=(False, False))


def fetch(host):
    """Returns None if the server is not ready. Raises OSError if it is unreachable."""
    server = reach(host, PORT, 2)
    fields = parse(b"".join(iter(lambda: server.recv(65536), b"")).decode())
    if "complete" not in fields:
        return None
    entries = list(iter_unpack(">QQ", bytes.fromhex(fields["entries"])))
    leaders = [leader for leader, _ in entries]
    ends = [takeover for _, takeover in entries[1:]] + [int(fields["end"])]
    is_released, is_observing = fields["released"] == "true", fields["state"] == "OBSERVING"
    return History(dict(zip(leaders, ends)), is_released, is_observing)


def branch(history, leader):
    """Returns the last zxid from `leader`, and its successor if any. None means the start."""
    leaders = [None, *history.ends, None]
    return history.ends.get(leader, 0), leaders[leaders.index(leader) + 1]


def is_superseded(own, other):
    """Whether the histories have forked, and the other branch is the one to keep."""
    last_shared = next((it for it in reversed(own.ends) if it in other.ends), None)
    if not last_shared and MAX_ENTRIES in (len(own.ends), len(other.ends)):
        return False  # One member is so far behind that its entries have been trimmed.
    own_end, own_next = branch(own, last_shared)
    other_end, other_next = branch(other, last_shared)
    if (not own_next and own_end <= other_end) or (not other_next and other_end <= own_end):
        return False  # One history contains the other, so the election picks the longer one.
    if other.is_released:
        return True  # That member already votes, and an election must not mix two branches.
    if own_end != other_end:
        return own_end < other_end
    return other_next < own_next  # Ids start with the time, and the original branch is older.

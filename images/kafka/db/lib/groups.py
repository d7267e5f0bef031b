"""Replicates the group offsets that MirrorMaker omits (ADR 62).

A group without a valid offset starts at the end of the partition by default, so it would skip its
backlog after a switchover. A key is a topic name and a partition index."""

import re
from contextlib import contextmanager
from time import monotonic
from typing import NamedTuple

from continuity import PASS_SECONDS
from journal import RecordsDeleted
from kafka import EARLIEST, LATEST, UNSUPPORTED_VERSION, Client, Refused, by_topic, uuid_bytes

EXCLUDED_GROUPS = "console-consumer-.*"
MIRROR_MAKER_TYPES = "classic", "consumer"
INTERVAL_SECONDS = 10
STALLED_SECONDS = 30  # longer than the failover of a coordinator


class Group(NamedTuple):
    type: str
    has_members: bool
    coordinator: Client
    offsets: dict  # empty for a share group; see `share_offsets`

    @property
    def is_share(self):
        return self.type == "share"


def valid_offsets(cluster, topics, field):
    """Extracts the offsets of the selected topics from a response."""
    names = {it["id"]: name for name, it in cluster.selected.items()} if topics else {}
    return {
        (name, it["Partition"]): it[field]
        for topic in topics
        if (name := topic["Topic"] or names.get(topic["TopicID"])) in cluster.selected
        for it in topic["Partitions"]
        if it[field] >= 0
    }


def read_groups(cluster):
    """Returns the groups by name, with at most two requests per broker."""
    groups = {}
    for broker in map(cluster.broker, cluster.brokers):
        wanted = []
        for it in broker.call("ListGroups")["Groups"]:
            name = it["Group"]
            groups[name] = Group(it["GroupType"], it["GroupState"] != "Empty", broker, {})
            if it["GroupType"] != "share" and not re.fullmatch(EXCLUDED_GROUPS, name):
                wanted.append({"Group": name, "MemberEpoch": -1})
        for it in broker.call("OffsetFetch", Groups=wanted)["Groups"] if wanted else []:
            groups[it["Group"]].offsets.update(valid_offsets(cluster, it["Topics"], "Offset"))
    return groups


def share_offsets(cluster, name, group, keys=None):
    """Returns the start offsets of a share group, for `keys` or for all its partitions.

    A request for several groups often takes seconds, and fails if one partition is offline."""
    request = {"GroupID": name, "Topics": keys and by_topic(keys)}
    try:
        (found,) = group.coordinator.call("DescribeShareGroupOffsets", Groups=[request])["Groups"]
    except Refused as error:
        if error.code == UNSUPPORTED_VERSION:  # an administrator has disabled share groups
            return {}
        raise
    return valid_offsets(cluster, found["Topics"], "StartOffset")


def write_offsets(cluster, name, group_type, offsets):
    """Creates the group if necessary. Raises Refused if it has members."""
    (found,) = cluster.client.call("FindCoordinator", CoordinatorKeys=[name])["Coordinators"]
    if found["NodeID"] not in cluster.brokers:
        raise Refused("its coordinator has just started")
    coordinator = cluster.broker(found["NodeID"])
    field = "StartOffset" if group_type == "share" else "Offset"
    topics = by_topic(
        (topic, {"Partition": index, field: offset, "LeaderEpoch": -1})
        for (topic, index), offset in offsets.items()
    )
    if group_type == "share":
        coordinator.call("AlterShareGroupOffsets", GroupID=name, Topics=topics)
    else:
        topics = [it | {"TopicID": uuid_bytes(cluster.topics[it["Topic"]]["id"])} for it in topics]
        coordinator.call("OffsetCommit", Group=name, Generation=-1, Topics=topics)


def translate(own, peer, key, backlog, own_end):
    """Returns a mirror offset at or before the copies of `backlog`, a range of source offsets.

    It yields after each fetch. `own_end` must have been read before the end of `backlog`."""
    record, offset = None, backlog.start
    while not record and offset < backlog.stop:
        try:
            record, offset = peer.first_record(key, offset, MaxBytes=1 << 14)
        except RecordsDeleted:
            offset = peer.offsets([key], EARLIEST)[key]
        yield
    if not record or record["Offset"] >= backlog.stop:
        return own_end
    if record["Timestamp"] < 0:
        return 0
    # The count is too high an estimate if MirrorMaker has written duplicates, and the timestamp
    # if compaction has removed the record's copy.
    by_count = own_end - (backlog.stop - record["Offset"])
    by_time = own.offsets([key], record["Timestamp"])[key]
    return min(by_count, by_time) if by_time >= 0 else by_count


@contextmanager
def local_request():
    """A slow coordinator of the mirror is not a lost connection, which would interrupt the link."""
    try:
        yield
    except OSError as error:
        raise Refused(str(error)) from None


def copy_offsets(own, peer, report):
    """Makes one pass over the source's groups, and yields between its steps.

    If a group fails, it calls `report`, copies the other groups and then raises Refused."""
    sources = {name: it for name, it in read_groups(peer).items() if it.offsets or it.is_share}
    if not sources:
        return
    yield
    keys = set(own.keys) & set(peer.keys)
    with local_request():
        mirrors = read_groups(own)
    own_starts, own_ends = own.offsets(keys, EARLIEST), own.offsets(keys, LATEST)
    peer_starts, peer_ends = peer.offsets(keys, EARLIEST), peer.offsets(keys, LATEST, True)

    def copy_group(name, source, mirror):
        # The link's ACLs hide unselected topics at the source, so those cannot fail the request.
        offsets = share_offsets(peer, name, source) if source.is_share else source.offsets
        if not (used := offsets.keys() & keys):
            return
        if mirror and mirror.is_share != source.is_share:
            raise Refused(f"it is a {mirror.type} group in the replica Database. Delete it there")
        if mirror and mirror.has_members:
            return
        current, changes = mirror.offsets if mirror else {}, {}
        if mirror and mirror.is_share:
            with local_request():
                current = share_offsets(own, name, mirror, used)
        for key in used:
            if source.type in MIRROR_MAKER_TYPES and current.get(key, -1) >= own_starts[key]:
                continue
            backlog = range(max(offsets[key], peer_starts[key]), peer_ends[key])
            offset = yield from translate(own, peer, key, backlog, own_ends[key])
            if (offset := max(offset, own_starts[key])) > current.get(key, -1):
                changes[key] = offset
        if changes:
            with local_request():
                write_offsets(own, name, source.type, changes)

    failure = None
    for name, source in sources.items():
        try:
            yield from copy_group(name, source, mirrors.get(name))
        except Refused as error:
            report(failure := f"group {name}: {error}")
        yield
    if failure:
        raise Refused(failure)


class GroupSync:
    """Runs `copy_offsets` periodically, in short slices because verbs wait for the worker."""

    def __init__(self):
        self.scope = self.steps = self.error = None
        self.due, self.failing_since, self.is_complete = 0, 0, False

    def is_stalled(self):
        """Whether every pass has failed for STALLED_SECONDS."""
        return bool(self.error) and monotonic() > self.failing_since + STALLED_SECONDS

    def record_failure(self, cause):
        if not self.error:
            self.failing_since = monotonic()
        self.error = f"records are replicated, but some group offsets are not: {cause}"

    def advance(self, own, peer, token):
        """Continues the pass. `token` is that of a switchover whose records have all arrived.

        Returns whether a whole pass has succeeded with this token."""
        scope = own, peer, token, own.topics.keys(), peer.topics.keys()
        if scope != self.scope:
            self.scope, self.steps, self.is_complete = scope, None, False
        if not self.steps and (not self.is_complete if token else monotonic() >= self.due):
            self.steps = copy_offsets(own, peer, self.record_failure)
        # A generator cannot be resumed after an OSError, which the caller handles.
        steps, self.steps = self.steps, None
        if steps:
            self.due, deadline = monotonic() + INTERVAL_SECONDS, monotonic() + PASS_SECONDS
            try:
                if any(monotonic() > deadline for _ in steps):
                    self.steps = steps
                else:
                    self.is_complete, self.error = True, None
            except Refused as error:
                self.record_failure(error)
            except OSError as error:
                self.record_failure(error)
                raise
        return self.is_complete

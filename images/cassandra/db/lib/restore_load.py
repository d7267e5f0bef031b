"""Loads the SSTables of a backup in rounds, which bounds the temporary disk space.

A batch is one token range of one table, with the copies of all replicas of the source. In a round,
each member streams one batch to its new replicas. Every member then merges the copies that it has
received. A batch has both a tombstone and all data that it shadows, so merging may purge it."""

import shutil
from collections import Counter, defaultdict
from contextlib import contextmanager
from itertools import count
from math import ceil
from pathlib import Path
from time import monotonic, sleep

import config
import cql
import jmx
import restore_schema
import restore_space
import sstables
import token_ranges
from restore_input import FileRange
from restore_progress import retrying
from sdk import env, fail

STAGING = Path("/data/cassandra/restore")
SENT_BYTES = "org.apache.cassandra.metrics:type=Streaming,name=TotalOutgoingBytes"
GENERATIONS = count(1)  # a path must not recur, because Cassandra can cache its contents
SECONDS = {"MINUTES": 60, "HOURS": 3600, "DAYS": 86400}
TIMESTAMPS_PER_SECOND = {"SECONDS": 1, "MILLISECONDS": 10**3, "NANOSECONDS": 10**9}


def reject(message):
    fail(31, "RestoreFailed", message)


def intersect(ranges, others):
    """Returns the parts of sorted (left, right, value) that lie in one of the sorted `others`."""
    return [
        (max(left, start), min(right, end), value)
        for start, end in others
        for left, right, value in ranges
        if left < end and start < right
    ]


class Table:
    def __init__(self, keyspace, name, layout):
        """`layout` has the members of the source that provide each token range."""
        self.keyspace, self.name, self.layout = keyspace, name, layout
        self.mbean = f"org.apache.cassandra.db:type=Tables,keyspace={keyspace},table={name}"
        self.directory = Path(jmx.read("DataPaths", self.mbean)[0])
        self.sstables, self.bytes, self.merged_files = [], 0, set()

    def __str__(self):
        return f"table {self.keyspace}.{self.name}"

    def stage(self, tokens, directory, progress):
        """Copies a batch into the directory. Returns the number of bytes that must be streamed, and
        the disk space that they take on each endpoint."""
        sources = intersect(self.layout, [tokens])
        targets = intersect(token_ranges.replicas(self.keyspace), [tokens])
        # A member can still have outdated rows of ranges that it no longer owns.
        ranges = {
            member: intersect(targets, [it[:2] for it in sources if member in it[2]])
            for member in {member for _, _, members in sources for member in members}
        }
        total, outgoing = 0, Counter()
        for file, version, contents in self.sstables:
            first, last = contents["tokens"]
            if not (wanted := intersect(ranges.get(file["member"], []), [(first - 1, last)])):
                continue
            stored = contents["components"].items()
            components = {name: FileRange(file, *it, progress.note_work) for name, it in stored}
            sstable = sstables.SSTable(version, components)
            for excerpt in sstable.excerpts(wanted):
                restore_space.check_staging(self, sstable.staged_bytes(excerpt))
                sstable.write(excerpt, directory / f"{version}-{next(GENERATIONS)}-big")
                for endpoint, size in sstable.streamed_bytes(excerpt).items():
                    total += size
                    outgoing[endpoint] += sstable.stored_bytes(size)
        return total, outgoing

    def data_files(self):
        return set(self.directory.glob(f"*-{sstables.DATA}"))

    def time_window(self, data_file, options):
        """Returns the file's window, because this strategy drops only wholly expired SSTables."""
        if not options["class"].endswith("TimeWindowCompactionStrategy"):
            return None
        window = int(options.get("compaction_window_size", 1))
        window *= SECONDS[options.get("compaction_window_unit", "DAYS")]
        window *= TIMESTAMPS_PER_SECOND.get(options.get("timestamp_resolution"), 10**6)
        with open(str(data_file).removesuffix(sstables.DATA) + sstables.STATISTICS, "rb") as file:
            return sstables.max_timestamp(sstables.reader(file)) // window

    def merge_received_files(self, progress):
        received, groups = self.data_files() - self.merged_files, defaultdict(list)
        options = jmx.read("CompactionParameters", self.mbean)
        for file in received:
            groups[self.time_window(file, options)].append(str(file))
        for files in groups.values():
            progress.call("forceUserDefinedCompaction", ",".join(files), jmx.COMPACTIONS)
        deadline = monotonic() + 300
        while any(it.exists() for it in received):  # they are deleted in the background
            if monotonic() > deadline:
                reject(f"Cassandra did not compact the restored data of {self}. See the pod's log")
            sleep(0.05)
        self.merged_files = self.data_files()


def stored_tables(plan, files):
    tables = {}
    for file in (it for it in files if not it["name"].startswith("commit.")):
        described = file["attributes"]["sstables"]
        for sstable, contents in zip(described, file["attributes"]["contents"], strict=True):
            keyspace, name = key = sstable["keyspace"], sstable["table"]
            if key not in tables:
                layout = plan["layouts"][plan["keyspaces"][keyspace]["layout"]]
                tables[key] = Table(keyspace, name, layout)
            version = sstables.NAME.fullmatch(sstable["name"])[1]
            tables[key].sstables.append((file, version, contents))
            tables[key].bytes += sstable["bytes"]
    return [tables[it] for it in sorted(tables)]


def plan_rounds(tables, batch_bytes, member_count):
    """The batches of a round are far apart in the ring, so that they have different replicas."""
    batches = [
        (table, tokens)
        for table in tables
        for tokens in token_ranges.divide_ring(ceil(table.bytes / batch_bytes))
    ]
    rounds = ceil(len(batches) / member_count)
    return [batches[it::rounds] for it in range(rounds)]


def sent_bytes():
    try:
        return jmx.read("Count", SENT_BYTES)
    except jmx.NotRegistered:  # until the first stream
        return 0


def stream(table, directory, expected_bytes, progress):
    """The bulk loader skips an SSTable that it cannot open, and still succeeds."""
    before = sent_bytes()
    progress.call("bulkLoad", str(directory))
    if (sent := sent_bytes() - before) < expected_bytes:
        reject(f"Cassandra loaded only {sent} of {expected_bytes} bytes of {table}. See its log")


def load_round(batches, own_index, progress):
    expected_bytes, outgoing = 0, {}
    try:
        if own_index < len(batches):
            table, tokens = batches[own_index]
            directory = STAGING / table.keyspace / table.directory.name
            directory.mkdir(parents=True)
            expected_bytes, outgoing = table.stage(tokens, directory, progress)
        # Also waits for the members that merge, which must not see incomplete files.
        restore_space.check_round(outgoing, progress)
        if expected_bytes:
            stream(table, directory, expected_bytes, progress)
    finally:
        shutil.rmtree(STAGING, ignore_errors=True)
    progress.complete_step()
    progress.wait_for_others()
    for table in {table for table, _ in batches}:
        table.merge_received_files(progress)
    progress.complete_step()


def build_indexes_and_views(plan, is_coordinator, progress):
    def check_space():
        restore_space.check_builds(lambda: restore_schema.drop_indexes_and_views(plan))

    def note_work():
        check_space()
        progress.note_work()

    progress.wait_for_others()
    if is_coordinator:
        restore_schema.create_indexes_and_views(plan, note_work)
    progress.complete_step()
    progress.wait_for_others(check_space)
    cql.wait_for_schema_agreement(150, needs_all=True)
    while retrying(restore_schema.unbuilt_indexes_and_views, plan):
        check_space()
        progress.observe_engine()
        sleep(1)


@contextmanager
def tuned_for_loading(tables):
    """Suspends automatic compaction, and the rate limits, which protect only clients."""
    limits, settings = {}, config.given_settings()
    for key in config.EXACT_ATTRIBUTES:
        _, default, attribute = config.LIVE[key]
        if (limit := config.live_value(key, settings.get(key, default))) % 1 == 0:
            limits[attribute] = int(limit)  # JMX could not restore a fraction
    try:
        for attribute in limits:
            jmx.write(attribute, 0)
        for table in tables:
            jmx.call("disableAutoCompaction", table.keyspace, [table.name])
        yield
    finally:
        for attribute, limit in limits.items():
            jmx.write(attribute, limit)
    for table in tables:
        if jmx.read("CompactionParameters", table.mbean).get("enabled", "").lower() != "false":
            jmx.call("enableAutoCompaction", table.keyspace, [table.name])


def load(request, progress):
    plan, members = request["plan"], request["members"]
    tables, own_index = stored_tables(plan, request["files"]), members.index(env["DB_SELF_ID"])
    shutil.rmtree(STAGING, ignore_errors=True)
    with tuned_for_loading(tables):
        batch_bytes = restore_space.agree_on_batch_bytes(tables, progress)
        for batches in plan_rounds(tables, batch_bytes, len(members)):
            load_round(batches, own_index, progress)
        build_indexes_and_views(plan, own_index == 0, progress)
    progress.complete_step(is_last=True)

#!/opt/backlot/bin/python3 -IB
"""The verb `restore`: restores the snapshot of a backup set into a running cluster (ADR 73).

In `load`, every member unpacks all metadata and serves the data blobs that its server reads. The
coordinator starts the restore, and the server decides which member gets which shard.

The cluster settings `cluster.metadata.restore.*` record the attempt and its phase, which advances
through `discarding`, `begun`, `loading`, `replicating`, `loaded` and `done`."""

import json
import re
import secrets
import shutil
import sys
import tarfile
import time
from collections import Counter
from contextlib import suppress
from urllib.parse import quote

sys.path.insert(0, "/db/lib")
import engine
import retention
import snapshots
from analyzers import EMPTY_FILE, describe_missing_files
from backup_plan import is_system, read_catalog
from blob_streams import BlobServer, StoredFile, TransferFailed, read_input, run_part, send
from cluster_state import IS_QUORUM, REPLICAS, SELF, State
from member import CHOSEN, Busy, Refused
from recoveries import active_recoveries
from restore_settings import REPLACED, final_settings, has_lost_replicas, initial_settings
from sdk import done, env, fail, later, warn
from snapshots import RESTORE_PREFIX, SNAPSHOT, call, patiently, polls

RECORD = "cluster.metadata.restore."
# No client is connected yet. Closed indices count toward the shard limit while they are restored.
LIMITS = {"indices.recovery.max_bytes_per_sec": "10gb", "cluster.max_shards_per_node": 1000000}
SETTLE_SECONDS = 30  # the server assigns shards asynchronously
# How a shard fails if a plugin or dictionary is missing. Other causes must fail the restore.
UNSUPPORTED = re.compile(
    "failed to (create index|update mapping).*(IllegalArgumentException|MapperParsing|hunspell)"
    "|Could not load codec",
    re.DOTALL,
)
REJECTED = re.compile(r"cannot restore index \[(\S+)\] because it cannot be upgraded")


def read_record():
    return patiently(snapshots.read_settings, RECORD)


def record(**fields):
    snapshots.write_settings(RECORD, fields)


def read_state():
    return patiently(State, None, 120)


def restore_failed(why):
    fail(30, "RestoreFailed", f"the snapshot was not restored: {why}")


def refuse_template(why):
    """Waiting cannot help, because the template comes from the backup."""
    count = len(read_state().data_members())
    target = f"data members: {count}, durability: {env['DB_DURABILITY']}"
    remedy = "Restore into a Database with the source's data member count and durability"
    problem = f"the backup does not fit this Database ({target})"
    fail(20, "TemplateConflict", f"{problem}: {why}. {remedy}")


def check_version():
    [node] = call("/_nodes/_local?filter_path=nodes.*.version")["nodes"].values()
    source, own = env["DB_PARAM_VERSION"], node["version"]
    source_line, own_line = ([int(it) for it in one.split(".")[:2]] for one in (source, own))
    if source_line > own_line:
        why = f"version {own} cannot read a snapshot of version {source}"
        fail(21, "BackupTooNew", f"{why}; restore it with version {source} or later")


def discard_indices(plan, is_repeated):
    """Deletes the indices of an earlier attempt, and those of plugins that the backup replaces."""
    (catalog, streams), settings = read_catalog(), read_state().indices
    names = [
        name
        for name, index in catalog.items()
        if not (is_system(name, index) or re.fullmatch(engine.INTERNAL_INDICES, name))
    ]
    foreign = [it for it in names if not it.startswith(".") or it.startswith(".ds-")]
    if foreign and not is_repeated:
        why = f"the cluster already contains index {foreign[0]}"
        fail(23, "NotEmpty", f"{why}; restore the backup into a new Database")
    names = {*foreign, *(plan["indices"].keys() & catalog.keys())}
    for name in names:
        for block in {"index.blocks.read_only", "index.blocks.metadata"} & settings[name].keys():
            call(f"/{quote(name)}/_settings", "PUT", {block: None})
    for stream, parts in streams.items():
        if parts & names:
            call(f"/_data_stream/{quote(stream)}", "DELETE")
    for name in names:
        call(f"/{quote(name)}?ignore_unavailable=true", "DELETE")


def begin(request, recorded):
    check_version()
    if recorded:
        record(phase="discarding")
    discard_indices(request["plan"], is_repeated=bool(recorded))
    for repository in snapshots.registered(RESTORE_PREFIX):
        snapshots.unregister(repository)
    record(**dict.fromkeys(recorded) | {"phase": "begun", "attempt": secrets.token_hex(8)})
    done(True)


def unpack_metadata(request, folder):
    """Returns the file, offset and size of each data blob."""
    sizes, blobs = {it["name"]: it["bytes"] for it in request["files"]}, {}
    for member in request["plan"]["members"]:
        metadata, data = f"commit.{member}", f"{member}.tar"
        try:
            file = StoredFile(metadata, sizes[metadata])
            with tarfile.open(fileobj=file, mode="r|") as archive:
                archive.extractall(folder, filter="data")
            file.read(file.remaining)  # padding
            positions = json.loads((folder / "backlot" / f"{member}.json").read_text())
        except (KeyError, ValueError, FileNotFoundError, tarfile.TarError) as error:
            restore_failed(f"the file {metadata} is missing or damaged ({error})")
        if sizes.get(data) != positions["bytes"]:
            restore_failed(f"the file {data} is missing or truncated")
        blobs |= {path: (data, *position) for path, position in positions["blobs"].items()}
    return blobs


def write_overrides(indices, folder):
    """The plugin applies these settings, on whichever member is the leader."""
    sizes = read_state().tier_sizes()
    folder.mkdir()
    for index in indices.values():
        settings = initial_settings(index, sizes, IS_QUORUM)
        (folder / f"{index['settings']['index.uuid']}.json").write_text(json.dumps(settings))


def follow(server, attempt):
    """Serves blobs until the coordinator has restored all primary shards."""
    previous = None
    for _ in polls():
        server.check()
        recorded = read_record()
        if recorded.get("attempt") != attempt:
            restore_failed("a newer attempt has started")
        if recorded["phase"] not in ("begun", "loading"):
            return
        if recorded.get("progress") != previous:
            previous = recorded.get("progress")
            send(b"\n")


class Coordinator:
    def __init__(self, request, server, repository):
        self.members, self.indices = request["members"], dict(request["plan"]["indices"])
        self.unsupported = []  # closed indices that this image cannot open
        self.is_partial = bool(request["plan"]["partial"])
        self.server, self.repository = server, repository

    def polls(self):
        """Also reports the server's progress to the mover, and through the record to the members
        that have no shard to restore."""
        previous, recorded_at = None, time.monotonic()
        for _ in polls():
            self.server.check()
            yield
            shards = patiently(call, "/_cluster/health")["active_shards"]
            progress = shards, patiently(active_recoveries, call)
            if progress != previous:
                previous = progress
                send(b"\n")
                if time.monotonic() > recorded_at + 60:
                    recorded_at = time.monotonic()
                    with suppress(OSError, Busy):
                        record(progress=str(time.time()))

    def wait_for_members(self, attempt):
        state = read_state()
        if state.nodes.keys() - {state.members.get(it) for it in self.members}:
            later("a member is connected to the cluster but is not ready to receive shards")
        for _ in self.polls():
            recorded = read_record()
            if all(recorded.get(f"serving.{it}") == attempt for it in self.members):
                return

    def start_restore(self, **options):
        call(f"/_snapshot/{self.repository}/{SNAPSHOT}/_restore", "POST", options)

    def omit(self, name, why):
        """The server opens every index that it restores, but the source may not have been able to
        open a closed one either. That must not prevent the restore of all other indices."""
        print(f"omitting the closed index {name}: {why}", file=sys.stderr)
        self.unsupported.append(name)
        del self.indices[name]

    def start_indices(self):
        while self.indices:
            names = ["*", *(f"-{it}" for it in self.unsupported)]
            try:
                self.start_restore(indices=names, expand_wildcards="all", partial=self.is_partial)
                return
            except Refused as error:
                rejected = REJECTED.search(str(error))
                if not (rejected and self.indices.get(rejected[1], {}).get("closed")):
                    raise
                self.omit(rejected[1], error)
                send(b"\n")

    def wait_for_primaries(self):
        for _ in self.polls():
            if not patiently(snapshots.in_progress, self.repository, "restore"):
                break
        for one in read_state().shards:
            if one["primary"] and one.get("recovery_source", {}).get("type") == "SNAPSHOT":
                why = one["unassigned_info"].get("details", "no member has enough free disk space")
                if one["index"] in self.unsupported:
                    continue
                if self.indices.get(one["index"], {}).get("closed") and UNSUPPORTED.search(why):
                    call(f"/{quote(one['index'])}", "DELETE")
                    self.omit(one["index"], why)
                    continue
                why = f"shard {one['shard']} of index {one['index']}: {why[:600]}"
                if files := describe_missing_files(self.indices, closed=False):
                    why += f". Supply the missing analyzer files of these indices: {files}"
                restore_failed(why)

    def restore_primaries(self):
        """Restores the global state first, because analyzers need its synonym sets."""
        call("/_cluster/settings", "PUT", {"transient": LIMITS})
        snapshots.register(self.repository, readonly=True, replaced_index_settings=REPLACED)
        self.start_restore(indices=["-*"], include_global_state=True)
        self.wait_for_primaries()
        read_state().adapt(refuse_template)  # replaces the source's default templates
        self.start_indices()
        self.wait_for_primaries()
        if missing := sorted(self.indices.keys() - read_state().indices.keys()):
            restore_failed(f"index {missing[0]} is missing")
        snapshots.unregister(self.repository)

    def wait_for_replicas(self):
        """Returns early if the server cannot place the remaining replicas."""
        changed_at = time.monotonic()
        for _ in self.polls():
            state = read_state()
            if all(it["state"] in ("STARTED", "RELOCATING") for it in state.shards):
                return
            if not patiently(state.is_settled):
                changed_at = time.monotonic()
            elif time.monotonic() > changed_at + SETTLE_SECONDS:
                if problem := missing_copies(state, self.indices):
                    restore_failed(problem)
                return

    def finish_indices(self):
        """Blocks come last, because they can prevent the other changes."""
        state, chosen = read_state(), {}
        sizes, paused = state.tier_sizes(), retention.pause(call, self.indices)
        for name in self.indices.keys() & state.indices.keys():
            index, present = self.indices[name], state.indices[name]
            if not index["defaultReplicas"] and not has_lost_replicas(index, sizes):
                chosen[present["index.uuid"]] = present[REPLICAS]
            if index["closed"] and not call(f"/{quote(name)}/_close", "POST")["acknowledged"]:
                restore_failed(f"index {name} could not be closed")
            if settings := final_settings(index, sizes, name in paused):
                call(f"/{quote(name)}/_settings", "PUT", settings)
            send(b"\n")
        if chosen:
            snapshots.write_settings(CHOSEN, chosen)

    def run(self, attempt):
        self.wait_for_members(attempt)
        record(phase="loading")
        self.restore_primaries()
        record(phase="replicating")
        self.wait_for_replicas()
        self.finish_indices()
        record(phase="loaded", unsupported=" ".join(self.unsupported) or None)


def missing_copies(state, names):
    """Describes a shard that is offline, or that should have replicas but has none."""
    copies, active = Counter(), Counter()
    for one in state.shards:
        copies[one["index"], one["shard"]] += 1
        active[one["index"], one["shard"]] += one["state"] in ("STARTED", "RELOCATING")
    for (index, shard), count in copies.items():
        if index in names and active[index, shard] < min(count, 2):
            why = f"only {active[index, shard]} of {count} copies of a shard of {index} are active"
            return f"{why}; check that the volumes are large enough"
    return None


def load(request, recorded):
    if recorded.get("phase") == "loaded":
        done()
    if recorded.get("phase") != "begun":
        restore_failed("the part `begin` must precede each `load`")
    attempt = recorded["attempt"]
    repository = RESTORE_PREFIX + attempt
    for path in snapshots.ROOT.glob(RESTORE_PREFIX + "*"):
        shutil.rmtree(path)
    blobs = unpack_metadata(request, snapshots.directory(repository))
    write_overrides(request["plan"]["indices"], snapshots.directory(repository) / "overrides")
    server = BlobServer(snapshots.listen(repository), blobs)
    record(**{f"serving.{SELF}": attempt})
    if SELF == request["members"][0]:
        Coordinator(request, server, repository).run(attempt)
    else:
        follow(server, attempt)
    shutil.rmtree(snapshots.ROOT / repository)
    done(True)


def end(request, recorded):
    if recorded.get("phase") != "loaded":
        restore_failed("the part `load` has not succeeded since the last `begin`")
    state, unsupported = read_state(), recorded.get("unsupported", "").split()
    planned = request["plan"]["indices"]
    indices = {name: it for name, it in planned.items() if name not in unsupported}
    if problem := missing_copies(state, indices):
        later(problem)
    if names := ", ".join(unsupported)[:600]:
        why = "they need a plugin or dictionary that this image lacks. They remain in the backup"
        warn(f"these closed indices were not restored: {names}; {why}")
    if retention.used_ism(request["plan"]):
        warn(retention.ISM_WARNING)
    sizes = state.tier_sizes()
    if names := [name for name, index in indices.items() if has_lost_replicas(index, sizes)]:
        why = "have fewer replicas than in the backup, because there are too few members"
        warn(f"these indices {why}: {', '.join(names)[:600]}")
    if names := ", ".join(request["plan"]["partial"])[:600]:
        warn(f"the shards of these indices that were unassigned in the source are empty: {names}")
    if files := describe_missing_files(indices, closed=True):
        why = f"these closed indices now use {EMPTY_FILE} instead of missing analyzer files"
        warn(f"{why}; correct their settings before you open them: {files}")
    settings = {RECORD + key: None for key in recorded} | {RECORD + "phase": "done"}
    call("/_cluster/settings", "PUT", {"persistent": settings, "transient": dict.fromkeys(LIMITS)})
    done(True)


def restore():
    request, recorded = read_input(), snapshots.read_settings(RECORD)
    if recorded.get("phase") == "done":
        done()
    try:
        {"begin": begin, "load": load, "end": end}[env["DB_PARAM_PART"]](request, recorded)
    except TransferFailed as error:
        restore_failed(str(error))


run_part({"restore": restore}, lost=(OSError, Busy), refused=Refused)

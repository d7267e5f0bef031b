#!/opt/backlot/bin/python3 -IB
"""The verb `backup`: stores a native snapshot as a backup set (ADR 73).

Each member provides two tar archives. `MEMBER.tar` has the data blobs of its primary shards.
`commit.MEMBER` has its metadata blobs, and the positions of the data blobs in the first archive.
Together, the archives of all members contain an ordinary `fs` repository."""

import json
import shutil
import sys
import tarfile
import time
from contextlib import suppress

sys.path.insert(0, "/db/lib")
import backup_plan
import engine
import snapshots
from analyzers import describe_missing_files
from blob_streams import BlobArchiver, TransferFailed, read_input, run_part, send, to_mover
from cluster_state import REPLICAS, SELF, State
from member import LEADER_NODE, Busy, Refused, observe
from recoveries import active_recoveries, shard_stats, store_bytes
from sdk import done, env, fail, later, warn
from snapshots import BACKUP_PREFIX, RENEWAL_SECONDS, SNAPSHOT, call, patiently, polls

REPOSITORY = BACKUP_PREFIX + env["DB_PARAM_SET"]
FOLDER = snapshots.ROOT / REPOSITORY
PLAN_FILE, BLOBS_FILE = FOLDER / "plan.json", FOLDER / "blobs.json"
ENDED = {"shards": [], "indices": []}


def snapshot_failed(why):
    fail(30, "SnapshotFailed", f"the snapshot failed and will be repeated: {why}")


def renew_lease():
    age = patiently(snapshots.lease_age, REPOSITORY)
    if age > snapshots.EXPIRY_SECONDS:
        snapshot_failed("it made no progress for too long, or a newer backup has replaced it")
    if age > RENEWAL_SECONDS:
        with suppress(OSError, Busy):
            snapshots.write_lease(REPOSITORY)


def running_snapshot():
    """Returns the snapshot's entry in the cluster state, or ENDED. Omits the shards that a partial
    snapshot skips; `verify_snapshot` compares them with the plan."""
    entry = patiently(snapshots.in_progress, REPOSITORY) or ENDED
    if entry.get("partial"):
        entry["shards"] = [it for it in entry["shards"] if it["state"] != "MISSING"]
    for one in entry["shards"]:
        if one["state"] in ("FAILED", "ABORTED", "MISSING"):
            why = one.get("reason", one["state"].lower())
            snapshot_failed(f"shard {one['shard']} of index {one['index']['index_name']}: {why}")
    return entry


def is_advancing(repository):
    """Whether another backup has run for a while, and has made progress within the last minute."""
    entry, age = snapshots.in_progress(repository), snapshots.lease_age(repository)
    return entry and age < 60 and time.time() - age > entry["start_time_millis"] / 1000 + 10


def discard_other_backups():
    """An unread snapshot occupies the server's snapshot threads, so only one can run at a time."""
    others = {*snapshots.registered(BACKUP_PREFIX), *snapshots.read_settings(snapshots.LEASE)}
    if any(map(is_advancing, others)):
        later("another backup of this database is in progress", 30)
    for repository in others:
        snapshots.discard_backup(repository)


def require_primaries(state, names, members):
    nodes = {state.members.get(it) for it in members}
    for one in state.shards:
        if one["primary"] and one["index"] in names and one["node"] not in nodes:
            why = f"index {one['index']} has a primary shard that is not on a ready member"
            remedy = 'or exclude the index with PUT _mapping {"_meta": {"backup": false}}'
            later(f"{why}; see GET /_cluster/allocation/explain, {remedy}", 10)


def wait_for_relocations():
    """A shard that is being relocated waits, and is then read on its new member. That member's
    `file` call must know of it. Whitespace before the plan restarts the verb's timeout."""
    previous = None
    for _ in polls():
        entry = running_snapshot()
        if not any(it["state"] in ("WAITING", "QUEUED") for it in entry["shards"]):
            return entry
        recoveries = patiently(active_recoveries, call)
        if recoveries != previous:
            previous = recoveries
            send(b" ")
            renew_lease()


def read_snapshot():
    [snapshot] = call(f"/_snapshot/{REPOSITORY}/{SNAPSHOT}")["snapshots"]
    return snapshot


def begin(request):
    state = State(seconds=120)
    names, omitted, partial = backup_plan.select(state.shards)
    require_primaries(state, set(names) - set(partial), request["members"])
    discard_other_backups()
    snapshots.write_lease(REPOSITORY)
    FOLDER.mkdir()  # so that this member's `expire-snapshots` watches the lease
    snapshots.register(REPOSITORY, **engine.REPOSITORY_SETTINGS)
    body = {"indices": names or ["-*"], "include_global_state": True, **engine.SNAPSHOT_OPTIONS}
    call(f"/_snapshot/{REPOSITORY}/{SNAPSHOT}", "PUT", body | {"partial": bool(partial)})
    ids = {it["name"]: it["id"] for it in wait_for_relocations()["indices"]}

    state, (catalog, streams), indices = State(seconds=120), backup_plan.read_catalog(), {}
    in_streams = set().union(*streams.values())
    for name in read_snapshot()["indices"]:
        if name not in catalog or name not in state.indices:
            later(f"index {name} was deleted during the backup")
        if not catalog[name].get("system"):
            is_closed = catalog[name]["state"] == "close"
            index = backup_plan.describe(state, name, is_closed, name in in_streams)
            indices[name] = {**index, "id": ids.get(name)}
    plan = dict(members=request["members"], indices=indices, omitted=omitted, partial=partial)
    send(json.dumps(plan).encode())
    done(True)


def list_files(request):
    renew_lease()
    for path in set(snapshots.ROOT.glob("backlot-*")) - {FOLDER}:
        shutil.rmtree(path, ignore_errors=True)
    snapshots.directory(REPOSITORY).mkdir(parents=True, exist_ok=True)
    PLAN_FILE.write_text(json.dumps(request["plan"]))
    size = sum(
        store_bytes(stats)
        for index, _, stats in shard_stats(call, "_local")
        if stats["routing"]["primary"] and index in request["plan"]["indices"]
    )
    send(json.dumps([{"name": f"{SELF}.tar", "bytes": size}]).encode())
    done()


def replicated_bytes(blobs):
    """A blob's path is indices/ID/SHARD/NAME."""
    indices = json.loads(PLAN_FILE.read_text())["indices"].values()
    copies = {it["id"]: int(it["settings"][REPLICAS]) + 1 for it in indices}
    return sum(size * copies.get(path.split("/")[1], 1) for path, (_, size) in blobs.items())


def stream_file(_request):
    renew_lease()
    BLOBS_FILE.touch(exist_ok=False)  # the server sends each blob only once
    [node] = call("/_nodes/_local?filter_path=nodes.*.name")["nodes"]
    archive, renewed_size = BlobArchiver(snapshots.listen(REPOSITORY)), 0
    for _ in polls():
        shards = running_snapshot()["shards"]
        archive.check()
        if all(it["state"] == "SUCCESS" for it in shards if it["node"] == node):
            break
        if archive.size > renewed_size:
            renewed_size = archive.size
            renew_lease()
    archive.finish()
    BLOBS_FILE.write_text(json.dumps({"bytes": archive.size, "blobs": archive.blobs}))
    shards = snapshots.directory(REPOSITORY).glob("indices/*/*/snap-*.dat")
    done(output={"shards": len(list(shards)), "replicatedBytes": replicated_bytes(archive.blobs)})


def leader():
    state = observe()
    return state["nodes"].get(state.get(LEADER_NODE), {}).get("name")


def verify_snapshot(request):
    """The server cannot know whether every member that wrote a blob is part of the set. The leader
    reads the snapshot from its own directory, which proves that it has the root metadata."""
    before, snapshot = leader(), read_snapshot()
    if problem := backup_plan.incompleteness(snapshot, request["plan"]):
        snapshot_failed(problem)
    if before not in request["members"] or leader() != before:
        snapshot_failed(f"the {engine.LEADER_TITLE} has changed or was not ready")
    stored = sum(it["attributes"]["shards"] for it in request["files"])
    if stored != (expected := snapshot["shards"]["successful"]):
        snapshot_failed(f"the ready members have {stored} of {expected} shards")


def warn_of_gaps(plan):
    for reason, names in plan["omitted"].items():
        warn(f"the backup does not contain these {reason}: {', '.join(names)}")
    if names := ", ".join(plan["partial"]):
        warn(f"the backup does not contain the unassigned shards of these indices: {names}")
    if files := describe_missing_files(plan["indices"], closed=False):
        warn(f"these indices cannot be restored without their missing analyzer files: {files}")
    if files := describe_missing_files(plan["indices"], closed=True):
        warn(f"these closed indices use analyzer files that are missing: {files}")


def commit(request):
    """Leaves the directory to `expire-snapshots`, because the coordinator may still need it."""
    renew_lease()
    for _ in polls():
        entry = running_snapshot()
        if entry is ENDED:
            break
        if any(it["state"] != "SUCCESS" for it in entry["shards"]):
            snapshot_failed("a primary shard has moved to a member that was not ready")
    with tarfile.open(fileobj=to_mover, mode="w|", format=tarfile.GNU_FORMAT) as archive:
        archive.add(snapshots.directory(REPOSITORY), ".")
        archive.add(BLOBS_FILE, f"backlot/{SELF}.json")
    to_mover.flush()
    renew_lease()  # fails if the directory was removed in the meantime
    if SELF != request["members"][0]:
        done()
    verify_snapshot(request)
    snapshots.unregister(REPOSITORY)
    plan, files = request["plan"], request["files"]
    warn_of_gaps(plan)
    size = sum(it["bytes"] for it in files)
    replicated = max(size, sum(it["attributes"]["replicatedBytes"] for it in files))
    space = {"unreplicatedBytes": size, "replicatedBytes": replicated}
    done(output={"position": f"{len(plan['indices'])} indices", "restoreSpace": space})


def abort(_request):
    snapshots.discard_backup(REPOSITORY)
    done(True)


def backup():
    parts = dict(begin=begin, list=list_files, file=stream_file, commit=commit, abort=abort)
    try:
        parts[env["DB_PARAM_PART"]](read_input())
    except (TransferFailed, FileExistsError, FileNotFoundError) as error:
        snapshot_failed(str(error))


run_part({"backup": backup}, lost=(OSError, Busy), refused=Refused)

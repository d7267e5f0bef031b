"""Backs up a snapshot of every member's SSTables as a backup set.

The commit of each member stores the names of its files, so that a restore can check for them."""

import json
import sys
from collections import Counter

import backup_archives
import jmx
import snapshots
import token_ranges
from sdk import done, env, fail, warn

SELF, SET = env["DB_SELF_ID"], env.get("DB_PARAM_SET")
# The part of a volume that a restore uses for data that it has not merged yet.
WORKING_SPACE = 0.1


def reject(message):
    fail(30, "BackupFailed", message)


def reply(value):
    sys.stdout.write(json.dumps(value, separators=(",", ":")))
    sys.stdout.flush()


def begin(request):
    import backup_plan  # the other parts do not load the CQL driver, which takes half a second

    reply(backup_plan.create(request["members"]))


def check_plan_is_current(plan):
    """Later changes do not affect a snapshot, so they do not fail the backup."""
    if jmx.read("SchemaVersion") != plan["schemaVersion"]:
        reject("the schema changed while the members took their snapshots. Repeat the backup")
    is_same_ring = jmx.is_stable() and token_ranges.ring_version() == plan["ringVersion"]
    if not is_same_ring or plan["hosts"].get(SELF) != jmx.read("LocalHostId"):
        reject("the ring changed while the members took their snapshots. Repeat the backup")


def list_files(request):
    plan, described, snapshot_bytes = request["plan"], [], {}
    check_plan_is_current(plan)
    snapshots.take(SET, list(plan["keyspaces"]))
    check_plan_is_current(plan)
    for name, keyspace in plan["keyspaces"].items():
        directories = backup_archives.snapshot_directories(SET, name)
        for table in keyspace["tables"]:
            if table not in directories:
                reject(f"the snapshot lacks table {name}.{table}. Repeat the backup")
            host, directory = plan["hosts"][SELF], directories[table]
            described += backup_archives.describe_table(host, name, table, directory)
        paths = [it for directory in directories.values() for it in directory.rglob("*.db")]
        snapshot_bytes[name] = sum(it.stat().st_size for it in paths)
    files = backup_archives.list_files(described, (request["previous"] or {}).get("files", []))
    names = sorted(it["name"] for it in files)
    snapshots.write_record(SET, {"files": names, "snapshotBytes": snapshot_bytes})
    reply(files)


def write_file(request):
    archive = backup_archives.Archive(SET)
    contents = [archive.add(it) for it in request["attributes"]["sstables"]]
    archive.close()
    return {"contents": contents, "archiveBytes": archive.size}


def restore_space(plan, files, snapshot_bytes):
    """Extrapolates the size of indexes and views, which are rebuilt, from this member's."""
    stored, own, unreplicated, replicated = Counter(), Counter(), 0, 0
    for file in files:
        for sstable in file["attributes"].get("sstables", []):
            stored[sstable["keyspace"]] += sstable["bytes"]
            own[sstable["keyspace"]] += sstable["bytes"] if file["member"] == SELF else 0
    for name, size in stored.items():
        keyspace = plan["keyspaces"][name]
        if copies := token_ranges.copies(plan["layouts"][keyspace["layout"]]):
            size *= max(1, snapshot_bytes[name] / own[name]) if own[name] else 1
            size /= copies * (1 - WORKING_SPACE)
            unreplicated += size
            replicated += size * (3 if keyspace["followsRing"] else keyspace["factor"])
    return {"unreplicatedBytes": round(unreplicated), "replicatedBytes": round(replicated)}


def commit(request):
    plan, record = request["plan"], snapshots.read_record(SET)
    stored = [it for it in request["files"] if it["member"] == SELF]
    names = [it["name"] for it in stored if it["bytes"] == it["attributes"].get("archiveBytes")]
    if sorted(names) != record.get("files"):
        reject(f"not all SSTables of member {SELF} were stored. Repeat the backup")
    snapshots.remove(SET)
    reply(names)
    if SELF != request["members"][0]:
        return None
    for warning in plan["warnings"]:  # in the last part, because a later call would clear them
        warn(warning)
    space = restore_space(plan, request["files"], record["snapshotBytes"])
    return {"position": f"schema {plan['schemaVersion']}", "restoreSpace": space}


def abort(_request):
    snapshots.remove(SET)


PARTS = {"begin": begin, "list": list_files, "file": write_file, "commit": commit, "abort": abort}


def backup():
    done(output=PARTS[env["DB_PARAM_PART"]](json.loads(sys.stdin.buffer.readline())))

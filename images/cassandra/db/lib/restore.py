"""Restores the backup set of backup.py into a running ring of any size.

The entry `attempt` in the table `state` records that the ring was empty when the restore started,
so that all data belongs to the restore. The entry `load` exists once the tables are created."""

import json
import sys
from uuid import uuid4

import backup_plan
import cql
import jmx
import keyspaces
import maintenance
import restore_load
import restore_schema
import roles
import schema
import token_ranges
from restore_input import FileRange
from restore_progress import FINISHED, Progress, read_steps
from sdk import done, env, fail, later, warn


def reject(message, code=30):
    fail(code, "RestoreFailed", message)


def read_request():
    try:
        request = json.loads(sys.stdin.buffer.readline())
        is_supported = request["plan"]["format"] == backup_plan.FORMAT
    except (ValueError, KeyError, TypeError):
        reject("the backup is empty, truncated or corrupt")
    if not is_supported:
        fail(21, "OtherFormat", "the backup was written by a newer image. Upgrade the image")
    return request


def check_files(plan, files):
    """Each member of the source has stored the names of its files."""
    by_name = {it["name"]: it for it in files}
    for member in plan["hosts"]:
        if not (commit := by_name.get(f"commit.{member}")):
            reject(f"the backup lacks the file commit.{member}. Restore another backup", 20)
        for name in json.loads(FileRange(commit, 0, commit["bytes"]).read(0, commit["bytes"])):
            file = by_name.get(name)
            if not file or file["bytes"] != file["attributes"]["archiveBytes"]:
                reject(f"file {name} of the backup is incomplete. Restore another backup", 20)
    names = (it["name"] for file in files for it in file["attributes"].get("sstables", []))
    has_new_format = any(it.startswith("oa") for it in names)
    if has_new_format and cql.setting("storage_compatibility_mode") == "CASSANDRA_4":
        reject("the backup's SSTables need storage_compatibility_mode: NONE in spec.config", 20)


def discard_earlier_attempt(is_first_attempt):
    """Keeps the keyspaces of accounts and objects, which an in-place restore has already."""
    objects, user_roles = schema.objects({"app", *keyspaces.created()}), roles.created_by_users()
    if is_first_attempt and (objects or user_roles):
        reject("cannot restore over existing keyspaces, tables or roles", 23)
    cql.set_state("restore", "attempt", "")
    cql.delete_state("restore", "load")
    cql.run(f"DELETE FROM {cql.KEYSPACE}.state WHERE kind = 'skipped'")
    schema.drop(objects)
    for role in user_roles:
        cql.run(f"DROP ROLE {cql.quote(role)}")
    # A member that applied the drops late would revoke the permissions on the new tables.
    cql.wait_for_schema_agreement(150, needs_all=True)


def placement(plan):
    """Returns what determines the replicas of the restored data."""
    factors = jmx.replication_factors()
    return [token_ranges.ring_version(), {it: factors.get(it) for it in plan["keyspaces"]}]


def begin(request, state):
    plan, members = request["plan"], request["members"]
    if len(members) != len(jmx.ring()):
        later("waiting for all members of the Cassandra ring to be ready")
    cql.wait_for_schema_agreement(150, needs_all=True)
    check_files(plan, request["files"])
    discard_earlier_attempt("attempt" not in state)
    restore_schema.create_tables(plan)
    roles.replace(plan["roles"], keyspaces.created() - plan["keyspaces"].keys())
    cql.wait_for_schema_agreement(150, needs_all=True)
    record = {"attempt": str(uuid4()), "set": plan["set"], "members": members}
    record["placement"] = placement(plan)
    cql.set_state("restore", "load", json.dumps(record))


def current_attempt(request, state):
    record = json.loads(state.get("load", "{}"))
    if record.get("set") != request["plan"]["set"]:
        reject("the restore of this backup has not begun")
    if record["placement"] != placement(request["plan"]):
        reject("the ring or a replication factor changed during the restore. Repeat the restore")
    return record


def load(request, state):
    record = current_attempt(request, state)
    if request["members"] != record["members"]:
        reject("the members changed during the restore. Repeat the restore")
    if earlier := read_steps(record["attempt"]).get(env["DB_SELF_ID"]):
        if earlier[0] == FINISHED:
            done()
        reject("an interrupted load cannot be resumed. Repeat the restore")
    try:
        with maintenance.lock():
            progress = Progress(record["attempt"], record["members"])
            restore_load.load(request, progress)
    except (OSError, jmx.Error) as error:
        reject(f"member {env['DB_SELF_ID']} cannot load the backup. See its log: {error}", 31)


def end(request, state):
    record = current_attempt(request, state)
    steps = read_steps(record["attempt"])
    for member in record["members"]:
        if member not in steps or steps[member][0] != FINISHED:
            reject(f"member {member} has not loaded its part of the backup")
    # In the last part, because each call replaces the warnings of the previous one.
    for name, error in cql.state("skipped").items():
        warn(f"{name} was not restored: {error}")
    cql.set_state("restore", "ended", record["attempt"])


def restore():
    if not env.get("DB_PARAM_VERSION", "5.").startswith("5."):
        fail(21, "OtherVersion", "only Cassandra 5 backups can be restored")
    if env.get("DB_PARAM_METHOD", "sstables") != "sstables":
        fail(21, "OtherMethod", "this image restores only backups that used the method sstables")
    if not jmx.is_stable():
        later("waiting for a member to finish joining or leaving the Cassandra ring")
    state = cql.state("restore")
    if "ended" in state:
        sys.stdin.buffer.readline()
        done()
    try:
        {"begin": begin, "load": load, "end": end}[env["DB_PARAM_PART"]](read_request(), state)
    except cql.Malformed as error:
        reject(f"Cassandra cannot parse a statement of the restore: {error}", 20)
    done(True)

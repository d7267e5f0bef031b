"""The keyspaces that Backlot manages: their creation, replication factors and DatabaseObjects."""

import re
from contextlib import suppress
from time import monotonic, sleep

import cql
import jmx
import repair
from sdk import done, env, fail

REPLICATION = "replication = {'class': 'NetworkTopologyStrategy', 'dc1': %d}"
# The other built-in keyspaces hold no data that needs a repair.
REPAIRED = ("app", cql.KEYSPACE, "system_auth")
BUILT_IN = (*REPAIRED, "system_distributed", "system_traces")
REPAIR_PLAN = "/data/cassandra/replica-repair.json"
PERMISSIONS = "system_auth.role_permissions"
DEADLINE = monotonic() + int(env["DB_DEADLINE_SECONDS"]) / 2


def is_internal(name):
    return re.fullmatch(f"system(_.*)?|{cql.KEYSPACE}", name.lower())


def created():
    """Returns the keyspaces that were created for accounts or DatabaseObjects. They are marked by
    a permission of the role `backlot`, which Cassandra removes together with the keyspace."""
    rows = cql.run(f"SELECT resource FROM {PERMISSIONS} WHERE role = %s", cql.USER)
    names = {it.resource[5:] for it in rows if re.fullmatch(r"data/\w+", it.resource)}
    return names - set(BUILT_IN)


def create(name, owner=cql.USER):
    """Creates a missing keyspace, or completes an interrupted creation. Returns whether it did.

    Members may run this concurrently: keyspaces have no ID, so their writes are identical."""
    if name not in jmx.read("Keyspaces"):
        cql.wait_for_schema_agreement(3)  # another member may already have the keyspace
    if name not in jmx.read("Keyspaces"):
        cql.set_state("creating", name, owner)
        replication = REPLICATION % min(3, len(jmx.ring()))
        cql.run(f"CREATE KEYSPACE IF NOT EXISTS {cql.quote(name)} WITH {replication}")
    elif not (owner := cql.state("creating").get(name)):
        return False
    for role in {cql.USER, owner}:
        cql.run(f"GRANT ALL ON KEYSPACE {cql.quote(name)} TO {role}")
    cql.delete_state("creating", name)
    return True


def object_id(name):
    """Returns the time at which `app` was granted DROP, a permission that is removed with the
    keyspace. It is empty without that permission, and None if the keyspace does not exist."""
    if name not in jmx.read("Keyspaces"):
        return None
    query = f"SELECT writetime(permissions['DROP']) FROM {PERMISSIONS}"
    rows = cql.run(f"{query} WHERE role = 'app' AND resource = %s", f"data/{name}")
    return str(rows and rows[0][0] or "")


def object():
    name, act = env["DB_PARAM_NAME"], env["DB_PARAM_ACT"]
    if not re.fullmatch(r"\w{1,48}", name, re.ASCII):
        fail(20, "BadName", "a keyspace name must be at most 48 letters, digits or underscores")
    if name == "app" or is_internal(name):
        fail(20, "Reserved", f"keyspace name {name} is reserved. Choose another name")
    cql.wait_for_schema_agreement(2)
    before = object_id(name)
    if act in ("create", "apply"):
        create(name, "app")
        if not object_id(name):
            fail(
                20,
                "NotOfApp",
                f"keyspace {name} is not owned by role app. Log in as admin and run "
                f"GRANT ALL ON KEYSPACE {name} TO app",
            )
    if act == "drop" and before and before == env.get("DB_PARAM_ID"):
        cql.run(f"DROP KEYSPACE IF EXISTS {cql.quote(name)}")
    after = object_id(name)
    done(after != before, {"exists": after is not None, "id": after})


def set_replication_factor(name, factor):
    cql.run(f"ALTER KEYSPACE {cql.quote(name)} WITH {REPLICATION % factor}")


def repair_since(name, since):
    """Returns once a member has repaired all its ranges, starting after `since` (milliseconds)."""
    if int(cql.state("repaired").get(name, 0)) >= since:
        return
    plan, run = repair.load(REPAIR_PLAN), f"{name} {since}"
    if plan.get("run") != run or plan["ring"] != repair.topology():
        cql.wait_for_schema_agreement(5)
        plan = repair.plan(run, [name], False)
    while plan["pending"]:
        repair.advance(plan)
        repair.store(REPAIR_PLAN, plan)
        if plan["pending"] and plan["pending"][-1].get("server", True) is None:
            raise jmx.Error(plan["pending"][-1]["error"])
        if monotonic() > DEADLINE:
            raise repair.Unfinished(name, plan)
        sleep(0.3)
    cql.set_state("repaired", name, since)


def restore_logins(size):
    """Lowers the replication factor that logins need if removed members formed its quorum."""
    properties = f"{jmx.AUTH}AuthProperties"
    try:
        factors = jmx.replication_factors()
        for name in cql.KEYSPACE, "system_auth":
            if size <= factors[name] // 2:
                with suppress(jmx.Error):
                    cql.session()  # the first login attempt registers the MBean
                jmx.write("ReadConsistencyLevel", "LOCAL_ONE", properties)
                set_replication_factor(name, size)
    finally:
        with suppress(jmx.NotRegistered):
            jmx.write("ReadConsistencyLevel", "LOCAL_QUORUM", properties)


def is_chosen_factor(name, factors):
    """Whether a user has set the replication factor of a managed keyspace. system_auth grows last
    and shrinks first, so only a user sets a factor below its factor."""
    return not min(3, factors["system_auth"]) <= factors[name] <= 3


def adjust_replication(size, leaving_since=None):
    """Moves the replication factor of managed keyspaces one step toward the ring size, up to three.
    Returns the keyspaces that it changed.

    A replica is added only after the previous one is repaired, and removed only after the others
    are. Every quorum therefore contains every write that a quorum acknowledged."""
    current_size, is_leaving = len(jmx.ring()), bool(leaving_since)
    restore_logins(current_size)
    wanted, managed, factors, altered = min(3, size), created(), jmx.replication_factors(), []
    for name in sorted(factors, key=lambda it: (it == "system_auth") != is_leaving):
        factor = factors[name]
        if name not in (*BUILT_IN, *managed) or is_leaving and factor <= wanted:
            continue
        if name in ("app", *managed) and factor <= size and is_chosen_factor(name, factors):
            continue
        if name in managed and factor < min(3, current_size - 1):
            continue  # one member's repair would not fill a replica
        if factor > 1 and name in (*REPAIRED, *managed):
            query = "SELECT writetime(durable_writes) FROM system_schema.keyspaces"
            altered_at = cql.run(f"{query} WHERE keyspace_name = %s", name)[0][0] // 1000
            repair_since(name, leaving_since or altered_at)
        if factor != wanted:
            set_replication_factor(name, min(factor + 1, wanted))
            altered.append(name)
    return altered

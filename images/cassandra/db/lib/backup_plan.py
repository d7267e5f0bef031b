"""The plan of a backup: the schema, the roles, and the replicas that provide each token range."""

import backup_schema
import cql
import jmx
import keyspaces
import roles
import schema
import token_ranges
from sdk import env, fail, later, members

FORMAT = 1


def participants_by_endpoint(participants):
    hosts = {it["id"]: it["engineId"] for it in members()}
    hosts[env["DB_SELF_ID"]] = jmx.read("LocalHostId")
    endpoints = jmx.read("HostIdToEndpointWithPort")
    hosts = {it: hosts[it] for it in participants if hosts.get(it) in endpoints}
    return hosts, {endpoints[host]: member for member, host in hosts.items()}


def covering_members(keyspace, participants):
    """Returns (left, right, members) for each range. A majority of the replicas together has every
    write that a quorum has acknowledged."""
    ranges = []
    for left, right, endpoints in token_ranges.replicas(keyspace):
        present = [participants[it] for it in endpoints if it in participants]
        if endpoints and 2 * len(present) <= len(endpoints):
            missing = ", ".join(it for it in endpoints if it not in participants)
            message = (
                f"keyspace {keyspace} cannot be backed up without the members at {missing}, "
                "because the others may lack acknowledged writes. Recover or remove those members"
            )
            fail(30, "ReplicasMissing", message)
        ranges.append((left, right, sorted(present)))
    return ranges


def tables(keyspace):
    query = "SELECT table_name, cdc FROM system_schema.tables WHERE keyspace_name = %s"
    return {name: {"cdc": bool(cdc)} for name, cdc in cql.run(query, keyspace)}


def warnings(absent_members):
    if absent_members:
        yield (
            "Not all members took part in the last backup, so it can lack writes that were "
            "acknowledged with a consistency level below LOCAL_QUORUM"
        )
    # DESCRIBE omits triggers, and their classes are not part of the data.
    rows = cql.run("SELECT keyspace_name, table_name FROM system_schema.triggers")
    if names := sorted({f"{keyspace}.{table}" for keyspace, table in rows}):
        yield (
            "Backups do not contain triggers. After a restore, run CREATE TRIGGER again for these "
            f"tables: {', '.join(names)}"
        )
    # The permission to create keyspaces also lets `app` create tables in the internal one.
    if names := sorted(tables(cql.KEYSPACE).keys() - {"state"}):
        yield (
            f"Backups do not contain the keyspace {cql.KEYSPACE}. Move these tables to another "
            f"keyspace: {', '.join(names)}"
        )


def create(participants):
    """The part `list` checks that the schema and the ring still have the recorded versions."""
    if not jmx.is_stable():
        later("waiting for a member to finish joining or leaving the Cassandra ring")
    cql.wait_for_schema_agreement(150)  # a member that was down can take a minute to catch up
    plan = {"format": FORMAT, "set": env["DB_PARAM_SET"], "keyspaces": {}, "layouts": {}}
    plan |= {"schemaVersion": jmx.read("SchemaVersion"), "ringVersion": token_ranges.ring_version()}
    plan["hosts"], by_endpoint = participants_by_endpoint(participants)
    factors, managed = jmx.replication_factors(), {"app", *keyspaces.created()}
    for name in schema.user_keyspaces():
        keyspace = plan["keyspaces"][name] = {
            "objects": backup_schema.describe_objects(name),
            "tables": tables(name),
            "managed": name in managed,
            "factor": factors[name],
            "followsRing": name in managed and not keyspaces.is_chosen_factor(name, factors),
            "layout": jmx.call("getKeyspaceReplicationInfo", name),
        }
        if keyspace["tables"] and keyspace["layout"] not in plan["layouts"]:
            plan["layouts"][keyspace["layout"]] = covering_members(name, by_endpoint)
    absent_members = jmx.ring().keys() - plan["hosts"].values()
    return plan | {"roles": roles.read(), "warnings": list(warnings(absent_members))}

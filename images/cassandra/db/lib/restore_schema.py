"""Creates the schema of a backup. Indexes and views are created after the data has been loaded."""

import re
from contextlib import suppress

import cql
import jmx
import keyspaces
import schema
from cql import quote
from restore_input import report_progress
from sdk import fail

DERIVED_KINDS = ("index", "materialized_view")
ALLOWED = re.compile(f"{schema.CREATES_OBJECT.pattern}|CREATE KEYSPACE |ALTER (TABLE|TYPE) ")
MEMTABLE_NAME = re.compile(r"(?<=AND memtable = )'(?:[^']|'')*'(?=\s+AND crc_check_chance)")


def run_with_any_memtable(statement, subject):
    """Falls back to the default memtable, as Cassandra does for an existing table whose
    configuration has been removed (MemtableParams.java)."""
    try:
        cql.run(statement)
    except cql.Rejected as error:
        if not str(error).startswith("Memtable configuration"):
            raise
        cql.run(MEMTABLE_NAME.sub("'default'", statement))
        cql.set_state("skipped", f"option memtable of {subject}", error)


def create_object(described):
    kind, name = described["kind"].replace("_", " "), described["name"]
    try:
        for statement in described["statements"]:
            if not ALLOWED.match(statement):
                fail(20, "BackupCorrupt", f"the definition of {kind} {name} is not allowed")
            run_with_any_memtable(statement, f"{kind} {name}")
            report_progress()
    except cql.Rejected as error:
        if kind in ("keyspace", "type", "table") or isinstance(error, cql.Malformed):
            fail(20, "RestoreFailed", f"{kind} {name} cannot be created: {error}")
        # These objects have no data of their own, and depend on optional features.
        cql.set_state("skipped", f"{kind} {name}", error)


def create_keyspace(name, keyspace):
    """A replication factor that a user has chosen stays, because it determines the space needed."""
    if name in jmx.read("Keyspaces") and name not in schema.user_keyspaces():
        fail(20, "BackupCorrupt", f"the backup must not contain the keyspace {name}")
    if name not in jmx.read("Keyspaces") and not keyspace["managed"]:
        create_object(keyspace["objects"][0])
        cql.run(f"REVOKE ALL ON KEYSPACE {quote(name)} FROM {cql.USER}")
        return
    cql.wait_for_schema_agreement(150)
    keyspaces.create(name)
    factor = min(3 if keyspace["followsRing"] else keyspace["factor"], len(jmx.ring()))
    if jmx.replication_factors()[name] != factor:
        keyspaces.set_replication_factor(name, factor)


def restore_change_data_capture(name, keyspace):
    for table in (it for it, options in keyspace["tables"].items() if options["cdc"]):
        if cql.setting("cdc_enabled") == "true":
            cql.run(f"ALTER TABLE {quote(name)}.{quote(table)} WITH cdc = true")
        else:
            cql.set_state("skipped", f"option cdc of table {name}.{table}", "cdc_enabled is off")


def create_tables(plan):
    for name, keyspace in plan["keyspaces"].items():
        create_keyspace(name, keyspace)
        for described in keyspace["objects"]:
            if described["kind"] not in ("keyspace", *DERIVED_KINDS):
                create_object(described)
        schema.disable_change_data_capture(name)


def create_indexes_and_views(plan, on_progress):
    """If they existed during the load, they would be built from every replica's copy of a row."""
    for name, keyspace in plan["keyspaces"].items():
        restore_change_data_capture(name, keyspace)
        for described in keyspace["objects"]:
            if described["kind"] in DERIVED_KINDS:
                create_object(described)
                on_progress()


def drop_indexes_and_views(plan):
    """Stops their builds on all members."""
    described = [it for name in plan["keyspaces"] for it in schema.describe(name)]
    with suppress(cql.Rejected):  # another member is dropping them too
        schema.drop([it for it in described if it.type in DERIVED_KINDS])


def unbuilt_indexes_and_views(plan):
    """Returns those that this member is still building."""

    def names(columns, table):
        return {tuple(it) for it in cql.run(f"SELECT {columns} FROM {table}")}

    indexes = names("keyspace_name, index_name", "system_schema.indexes")
    indexes -= names("table_name, index_name", 'system."IndexInfo"')  # table_name is the keyspace
    views = names("keyspace_name, view_name", "system_schema.views")
    views -= names("keyspace_name, view_name", "system.built_views")
    return [it for it in indexes | views if it[0] in plan["keyspaces"]]

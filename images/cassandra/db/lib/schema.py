"""Describes, creates and drops the schema of the user's keyspaces, for backups and imports."""

import re

import cql
import jmx
import keyspaces
from cql import quote

# The statements of backups and import sources may only define schema objects.
CREATES_OBJECT = re.compile(
    "CREATE (TYPE|TABLE|(CUSTOM )?INDEX|MATERIALIZED VIEW|FUNCTION|AGGREGATE) "
)
TABLE_ID = re.compile(r"(?<= WITH )ID = [-0-9a-f]{36}\s+AND ")
STATEMENT = re.compile(r"""(?:'[^']*'|"[^"]*"|[^;'"])+;""")
# DESCRIBE does not quote the names `true` and `false`. The other alternatives skip the places where
# these words are values or text.
BOOLEAN_NAME = re.compile(
    r"""'[^']*' | "[^"]*" | AS[ ]\$\$.* | =[ ](?:true|false)\b
    | (?:MASKED[ ]WITH|INITCOND|WHERE)[ ](?:'[^']*'|"[^"]*"|[^\n])*
    | \b(?P<name>true|false)\b""",
    re.VERBOSE | re.DOTALL,
)


def user_keyspaces():
    built_in = set(keyspaces.BUILT_IN) - {"app"}
    return sorted(set(jmx.read("NonLocalStrategyKeyspaces")) - built_in)


def describe(keyspace):
    """Returns the keyspace's objects, each after those that it depends on."""
    return cql.run(f"DESCRIBE KEYSPACE {quote(keyspace)} WITH INTERNALS")


def quote_boolean_names(text):
    return BOOLEAN_NAME.sub(lambda it: quote(it[0]) if it["name"] else it[0], text)


def statements(described):
    """Returns the statements that create an object. Those of a table also add and drop its former
    columns, without which its SSTables cannot be read. The table gets a new ID, so that it shares
    no files or commit log entries with a table that an earlier restore attempt has created."""
    text = quote_boolean_names(described.create_statement)
    if described.type in ("table", "materialized_view"):
        text = TABLE_ID.sub("", text, 1)
    return [it.strip() for it in STATEMENT.findall(text)] if described.type == "table" else [text]


def objects(kept_keyspaces):
    return [
        it
        for keyspace in user_keyspaces()
        for it in describe(keyspace)
        if it.type != "keyspace" or keyspace not in kept_keyspaces
    ]


def force_quotes(name):
    """DESCRIBE does not quote all names that need it. A function's name ends with its arguments."""
    return re.sub(r"^\w+", lambda it: quote(it[0]), name)


def disable_change_data_capture(keyspace):
    """With the option cdc, a member applies streamed SSTables row by row, even without cdc_enabled.

    Without that setting, the option is only in the memory of the member that ran the statement
    (SchemaKeyspace.java), so DESCRIBE shows it, but system_schema.tables does not."""
    for it in describe(keyspace):
        if it.type == "table" and "cdc = true" in it.create_statement:
            cql.run(f"ALTER TABLE {quote(keyspace)}.{force_quotes(it.name)} WITH cdc = false")


def drop(described):
    for it in reversed(described):
        kind = it.type.replace("_", " ")
        names = [it.name] if kind == "keyspace" else [it.keyspace_name, it.name]
        target = f"{kind} {'.'.join(map(force_quotes, names))}"
        if kind in ("table", "materialized view"):  # the next attempt needs the snapshot's space
            cql.run(f"ALTER {target} WITH allow_auto_snapshot = false")
        cql.run(f"DROP {target}")

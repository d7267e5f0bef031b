"""The statements that recreate a keyspace's schema in a restore.

Cassandra accepts some schemas that it cannot create from their description. One such object would
fail the restore of all keyspaces, so its statements are corrected, or it fails the backup."""

import re

import cql
import schema
from cql import quote
from sdk import fail

# Cassandra stores the type of a column as CQL, without quotes around these names. When it reads its
# schema again, it fails, or it takes the user-defined type for the built-in one.
AMBIGUOUS_TYPE_NAME = re.compile(
    "ascii|bigint|blob|boolean|counter|date|decimal|double|duration|empty|false|float|inet|int|"
    "smallint|text|time|timestamp|timeuuid|tinyint|true|uuid|varchar|varint"
)
NAME = re.compile(r'(?:"[^"]*")+|\w+')


def reject(kind, name, problem):
    fail(30, "BackupFailed", f"{kind} {name} cannot be backed up, because {problem}")


def schema_rows(table, keyspace):
    return cql.run(f"SELECT * FROM system_schema.{table} WHERE keyspace_name = %s", keyspace)


def unquote(name):
    return name[1:-1].replace('""', '"') if name.startswith('"') else name


def check_key_names(keyspace, columns):
    """Cassandra would take the dropped column in older SSTables for the key, and misread rows."""
    dropped = {(it.table_name, it.column_name) for it in schema_rows("dropped_columns", keyspace)}
    for it in (it for it in columns if it.kind in ("partition_key", "clustering")):
        if (it.table_name, it.column_name) in dropped:
            problem = (
                f"its primary key column {it.column_name} has the name of a dropped column. "
                "Give it another name with ALTER TABLE RENAME"
            )
            reject("table", f"{keyspace}.{it.table_name}", problem)


def nested_types(definitions, types):
    """Returns the names of all types that these CQL types contain, at any depth."""
    names = {unquote(name) for it in definitions for name in NAME.findall(it)}
    for name in names & types.keys():
        # Without the type itself, because its name can also be a word like `list`.
        others = {key: it for key, it in types.items() if key != name}
        names |= nested_types(types[name].field_types, others)
    return names


def initial_field_count(name, types, columns):
    """ALTER TYPE can add fields with which CREATE TABLE rejects the type: a collection in a column
    that is not frozen, and a duration in a clustering column. Returns the position of the first."""
    fields = types[name].field_types
    is_unfrozen = any(unquote(it.type) == name for it in columns)
    clustering = (it.type for it in columns if it.kind == "clustering")
    is_clustering = name in nested_types(clustering, types)
    for position, field in enumerate(fields[1:], 1):
        if is_unfrozen and field.startswith(("list<", "map<", "set<")):
            return position
        if is_clustering and "duration" in nested_types([field], types):
            return position
    return len(fields)


def type_statements(row, types, columns):
    """Returns the statement that precedes the tables, and those that follow them."""
    name, count = row.type_name, initial_field_count(row.type_name, types, columns)
    target = f"{quote(row.keyspace_name)}.{quote(name)}"
    fields = [f"{quote(field)} {it}" for field, it in zip(row.field_names, row.field_types)]
    partition_keys = (it.type for it in columns if it.kind == "partition_key")
    if fields[count:] and name in nested_types(partition_keys, types):  # which prevents ALTER TYPE
        problem = (
            "it contains a collection, and both a partition key and a column that is not frozen "
            "use it. Copy one of these tables into a table with another type, and drop it"
        )
        reject("type", f"{row.keyspace_name}.{name}", problem)
    creation = f"CREATE TYPE {target} ({', '.join(fields[:count])})"
    return [creation], [f"ALTER TYPE {target} ADD {it}" for it in fields[count:]]


def checked_object(kind, name, statements):
    try:
        for statement in statements:
            cql.check_syntax(statement)
    except cql.Malformed as error:
        problem = (
            "Cassandra cannot parse its definition. Recreate it without keywords as names, or "
            f"drop it: {error}"
        )
        reject(kind.replace("_", " "), name, problem)
    return {"kind": kind, "name": name, "statements": statements}


def describe_objects(keyspace):
    """Returns the objects in the order of their creation."""
    columns = schema_rows("columns", keyspace)
    types = {it.type_name: it for it in schema_rows("types", keyspace)}
    check_key_names(keyspace, columns)
    for name in filter(AMBIGUOUS_TYPE_NAME.fullmatch, types):
        problem = "its name is a CQL keyword. Move its data to another type, and drop it"
        reject("type", f"{keyspace}.{name}", problem)
    objects, alterations = [], []
    for it in schema.describe(keyspace):
        name = f"{it.keyspace_name}.{it.name}"
        if not it.create_statement.startswith("CREATE"):
            reject("table", name, "of its format. Run ALTER TABLE with DROP COMPACT STORAGE")
        if it.type != "type":
            statements = schema.statements(it)
        elif row := types.get(unquote(it.name)):
            statements, additions = type_statements(row, types, columns)
            alterations += [checked_object("type", name, additions)] if additions else []
        else:
            reject("type", name, "the schema has changed. Repeat the backup")
        objects.append(checked_object(it.type, name, statements))
    return objects + alterations

"""Reads all data through CQL at quorum, because one member's SSTables may be incomplete.

A stream consists of JSON arrays, one per line. Values are in base64, in the encoding of the CQL
protocol. The records are:

    ["header", FORMAT, backup set, number of shares, share or null]
    ["keyspace", name, whether Backlot manages it, statement]
    ["schema", kind, name, statement]
    ["auth", table in system_auth, row]
    ["table", keyspace, name, key columns]
    ["row", key values, [[column, operation, value, write time, expiry time or 0], ...]]
    ["end", SHA-256 of the preceding lines]

For the operation "field", the column is [column, field]. A column can have several cells. CQL
cannot read the write time or the TTL of a primary key, so a row without cells has neither.
"""

import json
import sys
from base64 import b64encode
from hashlib import sha256
from itertools import groupby
from time import sleep, time

import accounts
import cql
import jmx
import keyspaces
from cassandra import ConsistencyLevel
from cassandra.cluster import EXEC_PROFILE_DEFAULT
from cassandra.cqltypes import BytesType
from cassandra.protocol import ProtocolHandler, ResultMessage
from cassandra.query import tuple_factory
from cql import quote
from sdk import done, env, fail, warn

FORMAT = "backlot cassandra cql 1"
AUTH_TABLES = ("roles", "role_members", "role_permissions", "resource_role_permissons_index")
SIZE_METRICS = ("LiveDiskSpaceUsed", "MemtableLiveDataSize")
PAGE_BYTES, PAGE_ROWS, ATTEMPTS = 2 << 20, 200, 8
MIN_TOKEN, MAX_TOKEN = -(1 << 63), (1 << 63) - 1
NULL = b"\xff" * 4  # the length -1
digest = sha256()


class RawResult(ResultMessage):
    """Treats every column as a blob. Converting values to Python types would change some."""

    @classmethod
    def read_type(cls, stream, user_types):
        ResultMessage.read_type(stream, user_types)
        return BytesType


class RawProtocol(ProtocolHandler):
    message_types_by_opcode = ProtocolHandler.message_types_by_opcode | {
        RawResult.opcode: RawResult
    }


def raw_session(connect=cql.new_session):
    session = connect()
    session.client_protocol_handler = RawProtocol
    session.get_execution_profile(EXEC_PROFILE_DEFAULT).row_factory = tuple_factory
    return session


def prepare(session, text):
    """Returns a prepared statement that accepts encoded values."""
    statement = session.prepare(text)
    statement.column_metadata = [it._replace(type=BytesType) for it in statement.column_metadata]
    return statement


def to_bytes(number, length=8):
    return number.to_bytes(length, "big", signed=True)


def to_number(value):
    return int.from_bytes(value or b"", "big", signed=True)


def majority(keyspace):
    """QUORUM is unreachable if the replication factor is far above the number of members."""
    factor, size = jmx.replication_factors()[keyspace], len(jmx.ring())
    if size > factor // 2:
        return ConsistencyLevel.QUORUM
    return {1: ConsistencyLevel.ONE, 2: ConsistencyLevel.TWO}.get(size, ConsistencyLevel.THREE)


def user_keyspaces():
    built_in = set(keyspaces.BUILT_IN) - {"app"}
    return sorted(set(jmx.read("NonLocalStrategyKeyspaces")) - built_in)


def describe(keyspace):
    """Returns the keyspace's objects, each after those that it depends on."""
    return cql.run(f"DESCRIBE KEYSPACE {quote(keyspace)}")


def portable_auth_row(table, row, managed):
    """Removes passwords, DatabaseAccounts and the attributes that `found` sets on its roles."""
    excluded = {*managed, cql.USER, "cassandra"}
    if row["role"] in excluded or row.get("member") in excluded:
        return None
    if table != "roles":
        return row
    kept = () if row["role"] in accounts.BUILT_IN_ROLES else ("can_login", "is_superuser")
    parents = [it for it in row["member_of"] or () if it not in excluded]
    return {key: row[key] for key in ("role", *kept)} | {"member_of": parents}


def write(*record):
    line = json.dumps(record, separators=(",", ":"), default=lambda it: b64encode(it).decode())
    digest.update(line.encode() + b"\n")
    sys.stdout.write(line + "\n")


def write_schema():
    managed = keyspaces.created()
    for keyspace in user_keyspaces():
        for it in describe(keyspace):
            if not it.create_statement.startswith("CREATE"):
                message = f"{keyspace}.{it.name} has COMPACT STORAGE, which cannot be backed up"
                fail(30, "BackupFailed", message)
            if it.type == "keyspace":
                write("keyspace", keyspace, keyspace in managed, it.create_statement)
            else:
                write("schema", it.type, f"{it.keyspace_name}.{it.name}", it.create_statement)
    managed = accounts.managed_roles()
    for table in AUTH_TABLES:
        for (text,) in cql.run(f"SELECT JSON * FROM system_auth.{table}"):
            if row := portable_auth_row(table, json.loads(text), managed):
                write("auth", table, row)


def elements(collection):
    """Splits a collection into its encoded items, each with its length prefix."""
    offset, items = 4, []
    while offset < len(collection):
        end = offset + 4 + max(0, to_number(collection[offset : offset + 4]))
        items.append(collection[offset:end])
        offset = end
    return items


def collection(items):
    return to_bytes(len(items), 4) + b"".join(items)


def cells(column, type_fields, values, now):
    """Consumes a column's value, write time and TTL from `values`, and returns its cells.
    `type_fields` maps the names of user-defined types to their field names."""
    name, value = column.column_name, next(values)
    if column.type == "counter":
        return [] if value is None else [(name, "counter", value, 0, 0)]
    written, ttl = next(values), next(values)
    if value is None:
        return []
    if len(written) == 8:
        return [(name, "insert", value, to_number(written), ttl and now + to_number(ttl) or 0)]
    # The elements of non-frozen collections and user-defined types have their own times.
    times = [to_number(it[4:]) for it in elements(written)]
    ttls = [to_number(it[4:]) for it in elements(ttl or b"")] or [0] * len(times)
    times = [(at, ttl and now + ttl) for at, ttl in zip(times, ttls)]
    if column.type.startswith(("set<", "map<")):
        items, groups = elements(value), {}
        size = len(items) // len(times)
        for index, at in enumerate(times):
            groups.setdefault(at, []).append(b"".join(items[index * size : (index + 1) * size]))
        return [(name, "add", collection(it), *at) for at, it in groups.items()]
    if column.type.startswith("list<"):
        runs = groupby(zip(elements(value), times), lambda it: it[1][1])
        return [(name, "list", collection([it for it, _ in run]), 0, at) for at, run in runs]
    # A user-defined type is encoded like a collection without the count.
    fields = zip(type_fields[column.type], elements(bytes(4) + value), times)
    fields = [(field, item[4:], at) for field, item, at in fields if item != NULL]
    if len({at for _, _, at in fields}) == 1:
        return [(name, "insert", value, *fields[0][2])]
    return [((name, field), "field", item, *at) for field, item, at in fields]


def read_rows(session, statement, first, last):
    """Yields the rows of a token range, whose first column is the token. After an error, it reads
    the current partition again with a smaller range, because tombstones can make a read fail."""
    span, rows, largest, failures, paging = last - first, 1, 1, 0, None
    while first < last:
        if not paging:
            bounds = to_bytes(first), to_bytes(end := min(last, first + span))
        query = statement.bind(bounds)
        query.fetch_size = rows
        try:
            result = session.execute(query, paging_state=paging)
        except cql.ERRORS:
            failures += 1
            if failures == ATTEMPTS:
                raise
            span, rows, paging = max(1, span // 16), 1, None
            sleep(failures - 1)
            continue
        for row in result.current_rows:
            largest = max(largest, sum(len(it or b"") for it in row))
            if to_number(row[0]) - 1 > first:
                first, failures = to_number(row[0]) - 1, 0
            yield row[1:]
        # Pages count rows, and must fit in memory also when large rows follow small ones.
        rows, paging = max(1, min(2 * rows, PAGE_ROWS, PAGE_BYTES // largest)), result.paging_state
        if not paging:
            first, span, failures = end, span * 2, 0


class TableReader:
    def __init__(self, run, keyspace, table):
        """`run` queries the server that has the table's definition."""
        query = "SELECT * FROM system_schema.columns WHERE keyspace_name = %s AND table_name = %s"
        columns = sorted(run(query, keyspace, table), key=lambda it: it.position)
        self.name = f"{quote(keyspace)}.{quote(table)}"
        self.partition = [it.column_name for it in columns if it.kind == "partition_key"]
        self.keys = self.partition + [it.column_name for it in columns if it.kind == "clustering"]
        self.columns = [it for it in columns if it.column_name not in self.keys]
        query = "SELECT type_name, field_names FROM system_schema.types WHERE keyspace_name = %s"
        # A column's type is quoted only if necessary.
        types = run(query, keyspace)
        self.type_fields = {it: fields for name, fields in types for it in (name, quote(name))}

    def has_times(self, column):
        return column.type != "counter"

    def cells(self, column, values, now):
        return cells(column, self.type_fields, values, now)

    def rows(self, session, level, first=MIN_TOKEN, last=MAX_TOKEN):
        """Yields the key and the cells of each row in a token range."""
        token = f"token({', '.join(map(quote, self.partition))})"
        selectors = [token, *map(quote, self.keys)]
        for it in self.columns:
            forms = ["%s", "writetime(%s)", "ttl(%s)"] if self.has_times(it) else ["%s"]
            selectors += [form % quote(it.column_name) for form in forms]
        source = f"{self.name} WHERE {token} > ? AND {token} <= ?"
        statement = prepare(session, f"SELECT {', '.join(selectors)} FROM {source}")
        statement.consistency_level = level
        previous = None
        for row in read_rows(session, statement, first, last):
            key, values = row[: len(self.keys)], iter(row[len(self.keys) :])
            partition, static, regular, now = key[: len(self.partition)], [], [], int(time())
            for it in self.columns:
                (static if it.kind == "static" else regular).extend(self.cells(it, values, now))
            if static and partition != previous:
                yield partition, static
            if None not in key:  # otherwise the partition has only static columns
                yield key, regular
            previous = partition


def write_table(session, keyspace, table, first, last):
    """Returns whether the token range has rows with only a primary key."""
    reader, has_key_only_rows = TableReader(cql.run, keyspace, table), False
    write("table", keyspace, table, reader.keys)
    for key, row_cells in reader.rows(session, majority(keyspace), first, last):
        write("row", key, row_cells)
        has_key_only_rows |= not row_cells
    return has_key_only_rows


def token_range(share, shares):
    return [MIN_TOKEN + (MAX_TOKEN - MIN_TOKEN) * it // shares for it in (share, share + 1)]


def write_share(share, shares):
    session, key_only_tables = raw_session(), []
    first, last = token_range(share, shares)
    query = "SELECT table_name FROM system_schema.tables WHERE keyspace_name = %s"
    for keyspace in user_keyspaces():
        for (table,) in cql.run(query, keyspace):
            try:
                if write_table(session, keyspace, table, first, last):
                    key_only_tables.append(f"{keyspace}.{table}")
            except cql.ERRORS as error:
                fail(30, "BackupFailed", f"table {keyspace}.{table} cannot be read: {error}")
    cql.set_state("backupKeysOnly", str(share), " ".join(key_only_tables))


def warn_about_key_only_rows():
    """Other members may have read the shares, so their findings are in the table `state`."""
    if tables := set(" ".join(cql.state("backupKeysOnly").values()).split()):
        warn(
            "Expired rows can reappear after a restore, because backups lack the TTL of rows that "
            f"have only a primary key. These tables have such rows: {', '.join(sorted(tables))}"
        )


def warn_about_triggers():
    """DESCRIBE omits triggers, and their classes are not part of the data."""
    rows = cql.run("SELECT keyspace_name, table_name FROM system_schema.triggers")
    if tables := sorted({f"{keyspace}.{table}" for keyspace, table in rows}):
        warn(
            "Backups do not contain triggers. After a restore, run CREATE TRIGGER again for these "
            f"tables: {', '.join(tables)}"
        )


def warn_about_misplaced_tables():
    """The permission to create keyspaces also lets `app` create tables in the internal one."""
    query = "SELECT table_name FROM system_schema.tables WHERE keyspace_name = %s"
    if tables := [it for (it,) in cql.run(query, cql.KEYSPACE) if it != "state"]:
        warn(
            f"Backups do not contain the keyspace {cql.KEYSPACE}. Move these tables to another "
            f"keyspace: {', '.join(tables)}"
        )


def restore_space():
    """Extrapolates from this member's data, because the stream is much larger than SSTables."""
    factors, managed = jmx.replication_factors(), {"app", *keyspaces.created()}
    endpoint, unreplicated, replicated = jmx.own_endpoint(), 0, 0
    for keyspace in user_keyspaces():
        metric = f"org.apache.cassandra.metrics:type=Keyspace,keyspace={keyspace},name="
        if ownership := jmx.call("effectiveOwnershipWithPort", keyspace).get(endpoint):
            size = sum(jmx.read("Value", metric + it) for it in SIZE_METRICS) / ownership
            unreplicated += size
            # A managed keyspace gets up to three replicas, depending on the size of the new ring.
            replicated += size * (3 if keyspace in managed else factors[keyspace])
    return {"unreplicatedBytes": round(unreplicated), "replicatedBytes": round(replicated)}


def backup():
    """The ID of the backup set is the schema version."""
    part, share = env["DB_PARAM_PART"], int(env.get("DB_PARAM_SHARE", 0))
    shares = min(64, int(env.get("DB_PARAM_SHARES") or env.get("DB_PARAM_MEMBERS") or 1))
    cql.session()
    cql.wait_for_schema_agreement(150)  # a member that was down can take a minute to catch up
    version = env.get("DB_PARAM_SET") or jmx.read("SchemaVersion")

    def check_schema():
        if jmx.read("SchemaVersion") != version:
            fail(30, "BackupFailed", "the schema was changed during the backup")

    check_schema()
    if part == "commit":
        warn_about_triggers()  # in the last part, because a later call would clear the warning
        warn_about_key_only_rows()
        warn_about_misplaced_tables()
        done(output={"position": f"schema {version}", "restoreSpace": restore_space()})
    write("header", FORMAT, version, shares, share if part == "share" else None)
    if part == "share":
        write_share(share, shares)
    else:
        cql.run(f"DELETE FROM {cql.KEYSPACE}.state WHERE kind = 'backupKeysOnly'")
        write_schema()
    check_schema()
    write("end", digest.hexdigest())
    sys.stdout.flush()
    done(output={"share": share} if part == "share" else {"shares": shares, "set": version})

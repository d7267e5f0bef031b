"""Reads the rows of a table for an import. Values stay in the encoding of the CQL protocol.

A row is its key and a list of cells: (column, operation, value, write time, expiry time or 0). For
the operation "field", the column is (column, field). A column can have several cells. CQL cannot
read the write time or the TTL of a primary key, so a row without cells has neither.
"""

from itertools import groupby
from time import sleep, time

import cql
from cassandra.cluster import EXEC_PROFILE_DEFAULT
from cassandra.cqltypes import BytesType
from cassandra.protocol import ProtocolHandler, ResultMessage
from cassandra.query import tuple_factory
from cql import quote
from token_ranges import MAX_TOKEN, MIN_TOKEN

PAGE_BYTES, PAGE_ROWS, ATTEMPTS = 2 << 20, 200, 8
NULL = b"\xff" * 4  # the length -1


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

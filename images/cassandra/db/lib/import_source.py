"""The source of an import: its connection, schema and tables, and the preflight check."""

import os
import re
import ssl
from collections import Counter
from contextlib import suppress
from itertools import zip_longest
from pathlib import Path
from time import time

import cql
import keyspaces
import tls
from cassandra import ConsistencyLevel, Unauthorized, Unavailable
from cassandra.query import SimpleStatement
from import_reader import NULL, TableReader, elements
from sdk import env, request

OPTIONS = request()["params"].get("options") or {}
KEYSPACES = set(OPTIONS.get("keyspaces", "").replace(",", " ").split())
SKIPS_WRITE_CHECK = OPTIONS.get("skipWriteCheck") == "true"
FOLDER = f"{env['DB_SECRETS']}/import"
LEVELS = ("ALL", "QUORUM", "LOCAL_QUORUM")
SYSTEM_KEYSPACES = {"system", "system_auth", "system_distributed", "system_schema", "system_traces"}
COPIED_KINDS = ("type", "table", "index", "materialized_view")
UNKNOWN_WRITE_TIME = 1  # any later write takes precedence
# A copied cell expires slightly later, because a TTL counts from the time of the write.
EXPIRY_SLACK_SECONDS = 60
MAX_UNMATCHED_CELLS = 100_000
# A source that schedules its own repairs adds this option to every table. Members reject it.
AUTO_REPAIR = re.compile(r"\s+AND auto_repair = \{[^{}]*\}(?=;$)")


class Blocked(Exception):
    """The import cannot continue. The message includes the remedy."""


def connect(host=env["DB_PARAM_HOST"], port=env["DB_PARAM_PORT"], certificate_name=None):
    """Connects only to `host`, which coordinates all reads."""
    mode = env["DB_PARAM_SSL_MODE"]
    context = None if mode == "disable" else tls.unverified_context()
    if mode.startswith("verify"):
        context.verify_mode, context.check_hostname = ssl.CERT_REQUIRED, mode == "verify-full"
        if os.path.exists(f"{FOLDER}/ca.crt"):
            context.load_verify_locations(f"{FOLDER}/ca.crt")
        else:
            context.load_default_certs()
    return cql.connect(
        [host],
        env.get("DB_PARAM_USERNAME", ""),
        Path(FOLDER, "password").read_text("utf-8"),
        context,
        port=int(port),
        ssl_options=context and {"server_hostname": certificate_name or host},
        reprepare_on_up=False,  # this would log in to any node that the source announces
    )


class Table(TableReader):
    def __init__(self, source, row):
        super().__init__(source.run, row.keyspace_name, row.table_name)
        self.keyspace, self.table, self.id = row.keyspace_name, row.table_name, row.id
        self.default_ttl, self.has_cdc = row.default_time_to_live, row.cdc
        self.types = {it.column_name: it.type for it in self.columns}
        # Before Cassandra 5.0, CQL cannot read the write time and the TTL of these columns.
        pattern = "(frozen<)?(list|map|set)<" if source.version < (4, 1) else "(list|map|set)<"
        self.untimed = [
            name
            for name, kind in self.types.items()
            if source.version < (5, 0) and (re.match(pattern, kind) or kind in self.type_fields)
        ]

    def __str__(self):
        return f"table {self.keyspace}.{self.table}"

    def has_times(self, column):
        return super().has_times(column) and column.column_name not in self.untimed

    def cells(self, column, values, now):
        if column.column_name not in self.untimed:
            return super().cells(column, values, now)
        operations = {"list": "list", "map": "add", "set": "add"}
        operation, value = operations.get(column.type.split("<")[0], "insert"), next(values)
        times = UNKNOWN_WRITE_TIME, self.default_ttl and now + self.default_ttl
        return [] if value is None else [(column.column_name, operation, value, *times)]

    def split(self, column, operation, value):
        """Returns the name and the value of each part of a cell that can expire separately."""
        kind = self.types.get(column, "")
        if kind in self.type_fields:
            fields = zip(self.type_fields[kind], elements(bytes(4) + value))
            return [((column, field), it[4:]) for field, it in fields if it != NULL]
        items = elements(value) if operation in ("add", "list") else [value]
        if kind.startswith("map<"):
            items = zip(items[::2], items[1::2])
        return [(column, it) for it in items]

    def fingerprints(self, rows, is_copy):
        """Yields a hash of each value, and the time after which the other side may lack it."""
        # The copy outlives the original if its TTL was reset to the table's default.
        unknown_expiry = 0 if is_copy and self.default_ttl else float("inf")
        for key, cells in rows:
            if not cells:
                yield hash(key), unknown_expiry
            positions = Counter()
            # Equal list elements are numbered from the last to expire, which both sides still have.
            for column, operation, value, written, expiry in sorted(cells, key=lambda it: -it[4]):
                deadline = unknown_expiry if column in self.untimed else expiry or float("inf")
                for part in self.split(column, operation, value):
                    series = part if expiry else column
                    positions[series] += operation == "list"
                    yield hash((key, part, positions[series], written, bool(expiry))), deadline

    def are_equal(self, originals, copies):
        """Compares two scans value by value. A checksum would differ whenever a value expires."""
        unmatched = {}

        def unexpired():
            limit = time() + EXPIRY_SLACK_SECONDS
            return sum(deadline > limit for _, deadline in unmatched.values())

        scans = self.fingerprints(originals, False), self.fingerprints(copies, True)
        for index, pair in enumerate(zip_longest(*scans)):
            for sign, it in zip((1, -1), pair):
                if it:
                    fingerprint, deadline = it
                    if balance := unmatched.pop(fingerprint, [0])[0] + sign:
                        unmatched[fingerprint] = balance, deadline
            if index % MAX_UNMATCHED_CELLS == 0 and unexpired() > MAX_UNMATCHED_CELLS:
                return False
        return not unexpired()


class Source:
    def __init__(self):
        level = OPTIONS.get("readConsistency") or "ALL"
        if level not in LEVELS:
            raise Blocked(f"the Secret's key readConsistency must be one of {', '.join(LEVELS)}")
        self.level, self.session = ConsistencyLevel.name_to_value[level], connect()
        [local] = self.run("SELECT release_version, partitioner FROM system.local")
        self.version = tuple(map(int, re.findall(r"\d+", local.release_version)[:2]))
        if not (4, 0) <= self.version <= (5, 0) or "Murmur3" not in local.partitioner:
            raise Blocked(
                f"the source runs Cassandra {local.release_version} with {local.partitioner}. Only "
                "4.0 to 5.0 with Murmur3Partitioner can be imported. Use a bulk loader instead"
            )
        self.keyspaces, self.schema = self.select_keyspaces(), self.read_schema()
        self.tables = [Table(self, it) for it in self.selected_rows("system_schema.tables")]

    def run(self, statement, *values):
        return list(self.session.execute(statement, values))

    def selected_rows(self, table):
        """Filters by the column's name, because the source chooses the order of the columns. The
        superuser writes to the keyspaces that these rows name."""
        rows = self.run(f"SELECT * FROM {table}")
        return [it for it in rows if it.keyspace_name in self.keyspaces]

    @staticmethod
    def selects(keyspace):
        return keyspace in KEYSPACES if KEYSPACES else not keyspaces.is_internal(keyspace)

    def select_keyspaces(self):
        names = {it for (it,) in self.run("SELECT keyspace_name FROM system_schema.keyspaces")}
        names = {it for it in names if not keyspaces.is_internal(it)}
        selected = KEYSPACES or names
        if missing := selected - names:
            raise Blocked(
                f"keyspace {min(missing)} is missing or has a reserved name. Correct the Secret's "
                "key keyspaces"
            )
        return sorted(selected)

    def read_schema(self):
        statements = (f"DESCRIBE KEYSPACE {cql.quote(it)}" for it in self.select_keyspaces())
        rows = (it for statement in statements for it in self.run(statement))
        return [
            it._replace(create_statement=AUTO_REPAIR.sub("", it.create_statement)) for it in rows
        ]

    def estimate_bytes(self):
        """Extrapolates the uncompressed size from one node's ranges. Returns 0 if it is unknown."""
        with suppress(Unauthorized):
            rows = self.selected_rows("system.size_estimates")
            ranges = {(int(it.range_start), int(it.range_end)) for it in rows}
            if width := sum((end - start - 1) % (1 << 64) + 1 for start, end in ranges):
                size = sum(it.mean_partition_size * it.partitions_count for it in rows)
                return (size << 64) // width
        return 0

    def table_blockers(self, table):
        try:
            query = f"SELECT {cql.quote(table.keys[0])} FROM {table.name} WHERE"
            query += f" token({', '.join(map(cql.quote, table.partition))}) = 0"
            self.session.execute(SimpleStatement(query, consistency_level=self.level))
        except Unauthorized:
            yield f"{table} is not readable. Grant SELECT, or set the Secret's key keyspaces"
        except (Unavailable, cql.NoHostAvailable):
            yield (
                f"{table} has too few available replicas. Start all nodes of the source, or lower "
                "the Secret's key readConsistency"
            )
        has_only_keys = all(it.kind == "static" for it in table.columns)
        unreadable = table.untimed or has_only_keys and table.default_ttl and table.keys
        if unreadable and OPTIONS.get("resetUnreadableTtls") != "true":
            yield (
                f"CQL cannot read the TTL of {', '.join(unreadable)} in {table}. To apply the "
                "table's default TTL from the cutover on, set the Secret's key "
                "resetUnreadableTtls to true"
            )

    def blockers(self):
        setting = "materialized_views_enabled"
        has_views = cql.setting(setting)
        for it in self.schema:
            name = f"{it.keyspace_name}.{it.name}"
            if re.search(r"^/\*|WITH COMPACT STORAGE", it.create_statement):
                yield f"table {name} is compact. Run ALTER TABLE with DROP COMPACT STORAGE"
            if " MASKED WITH " in it.create_statement:
                yield f"the copy of {name} could contain masked values. Drop its column masks"
            if it.type == "materialized_view" and has_views != "true":
                yield f'materialized view {name} is disabled. Set {setting}: "true" in spec.config'
        for table in self.tables:
            yield from self.table_blockers(table)

    def warnings(self):
        yield "Roles, permissions and tombstones are not imported"
        yield (
            "These keyspaces are imported under their own names, with up to three replicas in the "
            f"datacenter dc1: {', '.join(self.keyspaces)}"
        )
        yield (
            "CQL cannot read the TTL of a primary key. A row without values gets its table's "
            "default TTL, and any other row expires with its last value"
        )
        if SKIPS_WRITE_CHECK:
            yield (
                "A write to rows that the cutover has already compared is lost, because "
                "skipWriteCheck is set. Revoke the MODIFY permission of all writers"
            )
        yield (
            "Reading all rows triggers read repair at the source, which writes to outdated "
            "replicas. Repair the source first to reduce this load"
        )
        if self.level != ConsistencyLevel.ALL:
            yield "Writes with a lower consistency than readConsistency may be lost. Repair first"
        captured = [str(it) for it in self.tables if it.has_cdc]
        if captured and cql.setting("cdc_enabled") != "true":
            yield f"The option cdc is removed, because cdc_enabled is off: {', '.join(captured)}"
        tables = self.run("SELECT keyspace_name, table_name FROM system_schema.tables")
        others = {it[0] for it in tables if it != (cql.KEYSPACE, "state")}
        code = [it for it in self.schema if it.type not in ("keyspace", *COPIED_KINDS)]
        omitted = {
            "keyspaces": sorted(others - SYSTEM_KEYSPACES - set(self.keyspaces)),
            "functions and aggregates": [f"{it.keyspace_name}.{it.name}" for it in code],
            "triggers": [".".join(it[:3]) for it in self.selected_rows("system_schema.triggers")],
        }
        for kind, names in omitted.items():
            if names:
                yield f"These {kind} are not imported: {', '.join(names)}"

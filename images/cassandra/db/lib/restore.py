"""Writes the streams of backup.py into the ring. Every write is idempotent.

The entry `attempt` in the table `state` records that the ring was empty when the restore started,
so that all data belongs to the restore. Each completed part is recorded with that attempt's ID."""

import json
import re
import sys
from base64 import b64decode
from functools import cache, lru_cache
from hashlib import sha256
from time import monotonic, sleep, time
from uuid import uuid4

import accounts
import backup
import cql
import jmx
import keyspaces
from backup import to_bytes, to_number
from cassandra import ConsistencyLevel
from cassandra.concurrent import execute_concurrent
from cql import quote
from sdk import done, env, fail, later, warn

BATCH_BYTES, STATEMENT_BYTES = 1 << 20, 2 << 10
KINDS = "TYPE|TABLE|(CUSTOM )?INDEX|MATERIALIZED VIEW|FUNCTION|AGGREGATE"
raw_session = cache(backup.raw_session)


def reject(message, code=31):
    fail(code, "RestoreFailed", message)


def records():
    """Yields the records on standard input. Fails unless the stream is complete."""
    digest = sha256()
    for line in sys.stdin.buffer:
        try:
            record = json.loads(line)
        except ValueError:
            break
        if record == ["end", digest.hexdigest()]:
            return
        digest.update(line)
        yield record
    reject("the backup is empty, truncated or corrupt")


def foreign_roles():
    return accounts.stored_roles().keys() - {*accounts.BUILT_IN_ROLES, *accounts.managed_roles()}


def schema_objects(kept_keyspaces):
    return [
        it
        for keyspace in backup.user_keyspaces()
        for it in backup.describe(keyspace)
        if it.type != "keyspace" or keyspace not in kept_keyspaces
    ]


def drop(objects):
    for it in reversed(objects):
        kind = it.type.replace("_", " ")
        target = f"{kind} {it.name if kind == 'keyspace' else f'{it.keyspace_name}.{it.name}'}"
        if kind in ("table", "materialized view"):  # the next attempt needs the snapshot's space
            cql.run(f"ALTER {target} WITH allow_auto_snapshot = false")
        cql.run(f"DROP {target}")


def discard_earlier_attempt(is_first_attempt):
    """Keeps the keyspaces of accounts and objects, which an in-place restore has already."""
    kept = {"app", *keyspaces.created()}
    objects = schema_objects(kept)
    roles = foreign_roles()
    if is_first_attempt and (objects or roles):
        reject("cannot restore over existing keyspaces, tables or roles", 23)
    attempt = str(uuid4())
    cql.set_state("restore", "attempt", attempt)
    cql.run(f"DELETE FROM {cql.KEYSPACE}.state WHERE kind IN ('skipped', 'keysOnly')")
    drop(objects)
    for role in roles:
        cql.run(f"DROP ROLE {quote(role)}")
    # A member that applied the drops late would revoke the permissions on the new tables.
    cql.wait_for_schema_agreement(150, needs_all=True)
    return attempt


def create(statement, kinds):
    """The stream is untrusted, so it may only create schema objects."""
    if not re.match(f"CREATE ({kinds}) ", statement):
        reject("the backup contains a CQL statement that is not allowed")
    cql.run(statement)


def load_schema(stream):
    managed_roles = accounts.managed_roles()
    for record in stream:
        match record:
            case ["keyspace", name, _, _] if name in jmx.read("Keyspaces"):
                pass
            case ["keyspace", name, True, _]:
                cql.wait_for_schema_agreement(150)
                keyspaces.create(name)
            case ["keyspace", name, False, statement]:
                create(statement, "KEYSPACE")
                cql.run(f"REVOKE ALL ON KEYSPACE {quote(name)} FROM {cql.USER}")
            case ["schema", kind, name, statement]:
                try:
                    create(statement, KINDS)
                except cql.Rejected as error:
                    if kind in ("type", "table"):
                        reject(f"{kind} {name} cannot be created: {error}", 20)
                    # These objects have no data of their own, and depend on optional features.
                    cql.set_state("skipped", f"{kind.replace('_', ' ')} {name}", error)
            case ["auth", table, row] if table in backup.AUTH_TABLES:
                if row := backup.portable_auth_row(table, row, managed_roles):
                    cql.run(
                        f"INSERT INTO system_auth.{table} JSON %s DEFAULT UNSET", json.dumps(row)
                    )
            case _:
                reject("the backup contains an unknown record")
    cql.wait_for_schema_agreement(150, needs_all=True)


@lru_cache(1000)
def prepared(statement):
    return backup.prepare(raw_session(), statement)


def bind(statement, values, level):
    bound = prepared(statement).bind(values)
    bound.consistency_level = level
    return bound


class TableWriter:
    def __init__(self, keyspace, table, keys):
        if keyspace not in backup.user_keyspaces():
            reject(f"the backup has rows for an unexpected table: {keyspace}.{table}")
        self.name, self.keys = f"{quote(keyspace)}.{quote(table)}", [quote(it) for it in keys]
        self.majority = backup.majority(keyspace)
        # Write at ALL if possible, so that no replica falls behind.
        fits = jmx.replication_factors()[keyspace] <= len(jmx.ring())
        self.level = ConsistencyLevel.ALL if fits else self.majority
        self.batch, self.batch_bytes, self.disks_checked = [], 0, 0
        self.has_key_only_rows = False

    def add_row(self, key, cells):
        keys, inserts, lists, now = self.keys[: len(key)], {}, {}, int(time())
        where = " AND ".join(f"{it} = ?" for it in keys)
        if not cells and not self.has_key_only_rows:
            self.has_key_only_rows = True
            cql.set_state("keysOnly", self.name, "")
        for column, operation, value, written, expiry in cells:
            column = ".".join(map(quote, column)) if operation == "field" else quote(column)
            if expiry and expiry <= now:
                continue
            times = (to_bytes(expiry and expiry - now, 4), to_bytes(written))
            if operation == "counter":
                self.set_counter(column, to_number(value), where, key)
            elif operation == "list":
                lists.setdefault(column, []).append((times[0], value))
            elif operation in ("add", "field"):
                update = f"UPDATE {self.name} USING TTL ? AND TIMESTAMP ?"
                new_value = f"{column} + ?" if operation == "add" else "?"
                statement = f"{update} SET {column} = {new_value} WHERE {where}"
                self.add(statement, [*times, value, *key])
            else:
                inserts.setdefault(times, {})[column] = value
        for column, runs in lists.items():
            self.set_list(column, runs, where, key)
        for times, values in (inserts if cells else {(): {}}).items():
            columns, using = [*keys, *values], " USING TTL ? AND TIMESTAMP ?" if times else ""
            insert = f"INSERT INTO {self.name} ({', '.join(columns)})"
            statement = f"{insert} VALUES ({', '.join('?' * len(columns))}){using}"
            self.add(statement, [*key, *values.values(), *times])

    def set_list(self, column, runs, where, key):
        """Writes a list at the current time, because a repeated write at the original time would
        add duplicates. Each run is a TTL and the consecutive elements that have it."""
        update = f"UPDATE {self.name} USING TTL ? SET {column} ="
        overwrite, append = f"{update} ? WHERE {where}", f"{update} {column} + ? WHERE {where}"
        if len(runs) == 1:
            self.add(overwrite, [*runs[0], *key])
            return
        self.check_disks()
        # An append is not idempotent, so each attempt starts by overwriting the list.
        for attempt in range(backup.ATTEMPTS):
            level = self.majority if attempt else self.level
            try:
                for index, run in enumerate(runs):
                    raw_session().execute(bind(append if index else overwrite, [*run, *key], level))
                return
            except cql.ERRORS:
                if attempt == backup.ATTEMPTS - 1:
                    raise
                sleep(attempt)

    def set_counter(self, column, wanted, where, key):
        """Adds the difference to the current value, because a counter cannot be set."""
        self.check_disks()
        select = f"SELECT {column} FROM {self.name} WHERE {where} LIMIT 1"
        update = f"UPDATE {self.name} SET {column} = {column} + ? WHERE {where}"
        for attempt in range(backup.ATTEMPTS):
            try:
                row = raw_session().execute(bind(select, key, self.majority)).one()
                current = row and row[0]
                if not current or to_number(current) != wanted:
                    difference = to_bytes(wanted - to_number(current))
                    raw_session().execute(bind(update, [difference, *key], self.majority))
                return
            except cql.ERRORS:
                if attempt == backup.ATTEMPTS - 1:
                    raise
                sleep(10)  # the increment may still be applied

    def add(self, statement, values):
        self.batch.append((statement, values))
        self.batch_bytes += STATEMENT_BYTES + sum(map(len, values))
        if self.batch_bytes > BATCH_BYTES:
            self.flush()

    def check_disks(self):
        """The disk usage guardrail does not apply to superusers."""
        if monotonic() > self.disks_checked + 5:
            self.disks_checked = monotonic()
            if any(map(jmx.is_disk_full, jmx.read("LiveNodesWithPort"))):
                reject("a member's volume is full. Raise spec.storage.size")

    def flush(self):
        self.check_disks()
        for attempt in range(backup.ATTEMPTS):
            level = self.majority if attempt else self.level
            calls = [(bind(*it, level), None) for it in self.batch]
            results = execute_concurrent(raw_session(), calls, 32, raise_on_first_error=False)
            errors = [outcome for is_written, outcome in results if not is_written]
            self.batch = [it for it, (is_written, _) in zip(self.batch, results) if not is_written]
            if not errors:
                self.batch_bytes = 0
                return
            sleep(attempt)
        raise errors[0]


def decode_row(key, cells):
    cells = [(name, operation, b64decode(it), *times) for name, operation, it, *times in cells]
    return [b64decode(it) for it in key], cells


def load_rows(stream):
    writer = None
    try:
        for kind, *fields in stream:
            if kind == "row" and writer:
                writer.add_row(*decode_row(*fields))
            elif kind == "table":
                if writer:
                    writer.flush()
                writer = TableWriter(*fields)
            else:
                reject("the backup contains an unknown record")
        if writer:
            writer.flush()
    except cql.ERRORS as error:
        later(f"cannot write to table {writer.name}: {error}")


def warn_about_differences():
    """Only the last part returns warnings, because each call replaces those of the previous one."""
    if tables := cql.state("keysOnly"):
        warn(
            "expired rows may have reappeared, because backups do not contain the TTL of rows that "
            f"have only a primary key. These tables have such rows: {', '.join(tables)}"
        )
    for name, error in cql.state("skipped").items():
        warn(f"{name} was not restored: {error}")


def restore():
    part = env["DB_PARAM_PART"]
    if not env.get("DB_PARAM_VERSION", "5.").startswith("5."):
        fail(21, "OtherVersion", "only Cassandra 5 backups can be restored")
    if env.get("DB_PARAM_METHOD", "cql") != "cql":
        fail(21, "OtherMethod", "this image restores only backups that used the method cql")
    if not jmx.is_stable():
        later("waiting for a member to finish joining or leaving the Cassandra ring")
    cql.wait_for_schema_agreement(150, needs_all=part == "backup")
    progress = cql.state("restore")
    if "ended" in progress:
        while sys.stdin.buffer.read(1 << 16):
            pass
        done()
    if part == "backup":
        attempt = discard_earlier_attempt("attempt" not in progress)
    else:
        attempt = progress.get("attempt")
        schema_attempt, backup_set, shares = progress.get("schema", "- - 0").split()
        if schema_attempt != attempt:
            reject("the schema part of the backup was not restored", 30)
    if part == "end":
        for share in range(int(shares)):
            if progress.get(f"share {share}") != attempt:
                reject(f"part {share} of the backup was not restored", 30)
        warn_about_differences()
        cql.set_state("restore", "ended", attempt)
        done(True)

    share = int(env["DB_PARAM_SHARE"]) if part == "share" else None
    if part == "share":
        cql.delete_state("restore", f"share {share}")
    stream = records()
    header = next(stream, [])
    if header[:2] != ["header", backup.FORMAT]:
        reject("the format of the backup is not supported by this image")
    if header[4] != share or part == "share" and header[2] != backup_set:
        reject("received the wrong part of the backup")
    if part == "share":
        load_rows(stream)
        cql.set_state("restore", f"share {share}", attempt)
    else:
        load_schema(stream)
        cql.set_state("restore", "schema", f"{attempt} {header[2]} {header[3]}")
    done(True)

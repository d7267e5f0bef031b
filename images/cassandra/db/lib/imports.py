"""Offline import, with import_reader.py and import_writer.py.

The progress is in the table `state`. It is first written while the ring is empty, so all data
belongs to the import."""

from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from time import monotonic, sleep

import accounts
import cql
import import_reader
import import_writer
import jmx
import keyspaces
import schema
import tls
import token_ranges
from import_source import COPIED_KINDS, Blocked, Source, connect
from import_writes import write_marks
from sdk import done, dump, env, fail, secret

STEP = env["DB_PARAM_STEP"]
EMPTY, WRITING, OPENED = "empty", "writing", "opened"
ERRORS = (Blocked, OSError, jmx.Error, *cql.ERRORS)
# Also longer than the default commitlog_sync_period, so that every replica has the rows on disk.
QUIET_SECONDS = 11
STARTUP_SECONDS = 120
ROWS_PER_COMPARISON = 10_000
STOP_WRITES = "Stop all writes to the source, and repeat the cutover"


def read_state():
    return cql.state("import").get("phase")


def wait_for_state():
    """A step can begin before a starting member accepts clients or has found its peers."""
    deadline = monotonic() + STARTUP_SECONDS
    while monotonic() < deadline:
        with suppress(*ERRORS):
            return read_state()
        sleep(2)
    return read_state()


def flush(keyspace):
    operation = "forceKeyspaceFlush(java.lang.String,[Ljava.lang.String;)"
    jmx.call(operation, keyspace, [], timeout=600)


def write_state(state):
    cql.set_state("import", "phase", state)
    flush(cql.KEYSPACE)


def finalized():
    """Includes the host IDs, because a replaced member may lack the verified rows."""
    return " ".join(["finalized", env["DB_PARAM_ID"], env.get("DB_PARAM_CUTOVER", ""), *jmx.ring()])


def wait_for_all_members():
    if not jmx.is_stable():
        raise Blocked("a member is joining or leaving the ring. Retry when it has finished")
    cql.wait_for_schema_agreement(150, needs_all=True)


def discard_copy():
    wait_for_all_members()
    write_state(WRITING)
    schema.drop(schema.objects({"app"}))
    wait_for_all_members()  # a late drop would revoke the permissions on the new tables


def blockers(source):
    yield from source.blockers()
    try:
        write_marks(source)
    except Blocked as error:
        yield str(error)


def create_schema(source):
    """Leaves empty tables. The source's statements run as `app`."""
    if blocker := next(blockers(source), None):
        raise Blocked(blocker)
    created = f"{EMPTY} {sha256(dump(source.schema).encode()).hexdigest()}"
    if read_state() == created:
        wait_for_all_members()
        return
    discard_copy()
    for name in source.keyspaces:
        keyspaces.create(name, "app")
        wait_for_all_members()
    accounts.invalidate_caches()
    address = env["DB_SELF_ADDRESS"] or env["DB_SELF_NAME"]
    context = tls.unverified_context() if tls.ENABLED else None
    session = cql.connect([address], "app", secret("app"), context)
    for it in (it for it in source.schema if it.type in COPIED_KINDS):
        try:
            if not schema.CREATES_OBJECT.match(it.create_statement):
                raise Blocked("the statement is not allowed")
            session.execute(it.create_statement)
        except ERRORS as error:
            raise Blocked(
                f"{it.type} {it.keyspace_name}.{it.name} cannot be created. Alter it at the "
                f"source, or enable its feature in spec.config: {error}"
            ) from None
    if cql.setting("cdc_enabled") != "true":
        for name in source.keyspaces:
            schema.disable_change_data_capture(name)
    wait_for_all_members()
    write_state(created)


class Copy:
    def __init__(self, source):
        self.session, self.level = import_reader.raw_session(connect), source.level
        self.total_bytes, self.done_bytes, self.reported_at = source.estimate_bytes(), 0, 0

    def report(self, message):
        if monotonic() > self.reported_at + 1:
            self.reported_at = monotonic()
            total = self.total_bytes if self.total_bytes >= self.done_bytes else 0
            output = {"message": message, "doneBytes": self.done_bytes, "totalBytes": total}
            Path(env["DB_PARAM_PROGRESS_FILE"]).write_text(dump(output), "utf-8")

    def write(self, table):
        """Returns the number of rows."""
        writer, count = import_writer.TableWriter(table.keyspace, table.table, table.keys), 0
        try:
            for count, (key, cells) in enumerate(table.rows(self.session, self.level), 1):
                writer.add_row(key, cells)
                self.done_bytes += sum(map(len, key)) + sum(len(it[2]) for it in cells)
                self.report(f"copying {table}")
            writer.flush()
        except cql.ERRORS as error:
            raise Blocked(f"{table} cannot be copied. Repeat the cutover: {error}") from None
        return count

    def is_equal(self, table, tokens):
        # ALL also repairs a replica that has missed writes.
        copies = table.rows(import_writer.raw_session(), cql.ConsistencyLevel.ALL, *tokens)
        return table.are_equal(table.rows(self.session, self.level, *tokens), copies)

    def verify(self, table, row_count):
        """Reads the source again, which detects writes as well as an inexact copy."""
        shares = row_count // ROWS_PER_COMPARISON + 1
        for share, tokens in enumerate(token_ranges.divide_ring(shares)):
            self.report(f"comparing {table}, part {share + 1} of {shares}")
            # A scan repeats rows after a timeout, so a single difference proves nothing.
            if not any(self.is_equal(table, tokens) for _ in range(3)):
                raise Blocked(
                    f"{table} differs from its copy. {STOP_WRITES}. If this persists, check for "
                    "primary keys that expire separately from their values"
                )


def explain(error):
    if isinstance(error, Blocked):
        return str(error)
    return f"a request to Cassandra failed. Check the Secret, and that all nodes are up: {error}"


def check():
    try:
        source = Source()
        size, warnings, members = source.estimate_bytes(), list(source.warnings()), len(jmx.ring())
        share = size * min(3, members) // members
        if 0 < int(env["DB_VOLUME_BYTES_DATA"] or 0) < 2 * share:
            warnings.append(
                f"The data may not fit: each member receives about {share >> 20}Mi before "
                "compression, and compaction needs free space. Increase spec.storage.size"
            )
        return {"blockers": list(blockers(source)), "warnings": warnings, "totalBytes": size}
    except ERRORS as error:
        return {"blockers": [explain(error)]}


def sync():
    """Discards the rows of an aborted cutover, but keeps the empty tables from `compare`."""
    if not (read_state() or "").startswith(EMPTY):
        discard_copy()
        write_state(EMPTY)
    return {"copied": True, "message": "the data will be copied during the cutover"}


def compare():
    """There is no copy yet. Finds schema errors before the downtime begins."""
    create_schema(Source())


def finalize():
    source, result = Source(), finalized()
    create_schema(source)
    write_state(WRITING)
    copy = Copy(source)
    row_counts = {table: copy.write(table) for table in source.tables}
    sleep(QUIET_SECONDS)
    # The comparison finds earlier writes. The copy's read repairs would also change the marks.
    marks = write_marks(source)
    for table, count in row_counts.items():
        copy.verify(table, count)
    for name in source.keyspaces:
        flush(name)
    if source.read_schema() != source.schema:
        raise Blocked(f"the source's schema has changed during the copy. {STOP_WRITES}")
    for table, mark in write_marks(source).items():
        if mark != marks[table]:
            raise Blocked(
                f"{table} was written during the comparison. {STOP_WRITES}. Repairs, hints and "
                "node restarts at the source also count as writes"
            )
    write_state(result)


def open_to_clients():
    if read_state() not in (finalized(), OPENED):
        fail(22, "CopyMissing", "these members have no verified copy. Repeat the cutover")
    write_state(OPENED)


def run_step():
    if STEP == "cleanup":
        done(output={})  # the import creates nothing at the source
    steps = {it.__name__: it for it in (check, sync, compare, finalize)} | {"open": open_to_clients}
    try:
        if not (state := wait_for_state()):
            cql.wait_for_schema_agreement(150)  # an outdated schema does not prove emptiness
        if state == OPENED and STEP != "open" or not state and schema.objects({"app"}):
            fail(22, "InUse", "this Database is already in use. Import into a new Database")
        done(STEP not in ("check", "sync"), steps[STEP]() or {})
    except ERRORS as error:
        fail(31, "ImportFailed", explain(error))


globals()["import"] = run_step  # the verb's name is a Python keyword

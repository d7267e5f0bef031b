"""Stress workloads for PostgreSQL, with psycopg2 and pgbench. See docs/project/soak.md."""

import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from pathlib import Path

import psycopg2

BINDING = Path("/bindings/db")
os.environ["PGSSLROOTCERT"] = str(BINDING / "ca.crt")


def service_dsn():
    """The binding's connection string with the Service as its only host."""
    dsn, host, port = ((BINDING / key).read_text() for key in ("dsn", "host", "port"))
    return f"{dsn} host={host} port={port}"


def connect():
    connection = psycopg2.connect(service_dsn())
    connection.autocommit = True
    return connection.cursor()


def is_closed(session):
    return session.connection.closed


def write(session, number):
    session.execute(
        "insert into records values (%s, %s)"
        " on conflict (number) do update set content = excluded.content",
        [number, f"record {number}"],
    )


def digest():
    session = connect()
    # A statement can outlive its client, and commit later.
    session.execute("""select pg_terminate_backend(pid, 30000) from pg_stat_activity
        where usename = current_user and pid <> pg_backend_pid()""")
    session.execute("""select relname, relkind, relpersistence from pg_class
        where relnamespace = 'public'::regnamespace""")
    for name, kind, persistence in session.fetchall():
        if (kind, persistence) == ("r", "p"):
            session.execute(f"select count(*), sum(hashtextextended(t::text, 0)) from {name} t")
            yield name, session.fetchone()
        else:
            yield name, kind


def load(mebibytes):
    scale = max(1, mebibytes // 15)
    subprocess.run(["pgbench", "-iq", "-IdtGvp", f"-s{scale}", service_dsn()], check=True)


def benchmark():
    with subprocess.Popen(["pgbench", "-n", "-c4", "-R100", "-T3600", service_dsn()]) as pgbench:
        while pgbench.poll() is None:
            yield


def hold(*sessions):
    while True:
        for session in sessions:
            session.execute("select")
        yield


def transactions():
    """An old snapshot, and an open transaction that overflows the subtransaction cache.

    Both end after a minute: PostgreSQL opens no restarted standby for reads until then.
    """
    nested, reader = connect(), connect()
    nested.execute("create table if not exists nested (number int)")
    nested.execute("begin;" + "savepoint s; insert into nested values (1);" * 100)
    reader.execute("begin isolation level repeatable read; select count(*) from records")
    yield from islice(hold(nested, reader), 60)
    nested.execute("commit")
    reader.execute("commit")
    # The standby needs one snapshot without an overflow, and the primary logs one every 15 s.
    time.sleep(20)


def ddl():
    """An uncommitted migration that holds an exclusive lock, beside rewrites and index builds."""
    migration, session = connect(), connect()
    migration.execute("create table if not exists migrated as select generate_series(1, 1000) n")
    migration.execute("begin; alter table migrated add column added float default random()")
    while True:
        session.execute("drop table if exists rebuilt")
        session.execute("create table rebuilt as select generate_series(1, 2000) n, random() r")
        yield  # The next statement waits for the transactions of other workloads.
        session.execute("create index concurrently on rebuilt (r)")
        session.execute("alter table rebuilt alter n type bigint")
        session.execute("vacuum full rebuilt")


def all_connections():
    sessions = [connect()]
    for _ in range(1000):
        try:
            sessions.append(connect())
        except psycopg2.OperationalError as error:
            if "slots are reserved" in str(error) or "too many" in str(error):
                return sessions
            raise
    raise RuntimeError("the connection limit was not reached")


def connections():
    yield from hold(*all_connections())


def cpu():
    """Every available connection computes, in statements of five seconds."""
    spin = """do $$ begin
        while clock_timestamp() < statement_timestamp() + '5s' loop end loop; end $$"""
    sessions = all_connections()
    with ThreadPoolExecutor(len(sessions)) as pool:
        while True:
            statements = [pool.submit(session.execute, spin) for session in sessions]
            yield
            for statement in statements:
                statement.result()


def large_values():
    """Incompressible values that span WAL segments."""
    session = connect()
    session.execute("create table if not exists large (value bytea)")
    while True:
        session.execute("truncate large; insert into large values (%s)", [os.urandom(17 << 20)])
        for _ in range(15):
            yield


def unreplicated():
    """State that exists only on the leader."""
    session = connect()
    session.execute("""create unlogged table if not exists cache (id serial primary key);
        create temporary table scratch as select generate_series(1, 100000);
        declare kept cursor with hold for table scratch;
        listen changes; select pg_advisory_lock(pg_backend_pid())""")
    while True:
        session.execute("insert into cache default values; notify changes")
        yield

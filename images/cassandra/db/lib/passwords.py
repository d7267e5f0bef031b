"""Reverts changes to the passwords in bindings, because every role can change its own.

The hashes come from the table `state`, because this member's secrets may be outdated."""

import os
import subprocess
import sys
from time import sleep

import jmx

ROLE_WRITES = (
    "org.apache.cassandra.metrics:type=Table,keyspace=system_auth,scope=roles,name=WriteLatency"
)


def revert():
    """Reads the roles first, because the verbs record a new hash before they apply it."""
    import cql

    roles = cql.run("SELECT role, salted_hash, writetime(salted_hash) FROM system_auth.roles")
    recorded = cql.state("password")
    for role, stored, written in roles:
        if stored and recorded.get(role, stored) != stored:
            # With this timestamp, a concurrent rotation or DROP ROLE takes precedence.
            update = "UPDATE system_auth.roles USING TIMESTAMP %s SET salted_hash = %s"
            cql.run(f"{update} WHERE role = %s", written + 1, recorded[role], role)
            print(f"WARN  reset the password of role {role} to that of its binding", flush=True)


def watch():
    """Calls `revert` after the start and after writes to a role. It runs in a separate process, so
    that the driver does not stay in memory."""
    checked, command = None, [sys.executable, "-EsB", __file__]
    while True:
        sleep(10)
        try:
            writes = jmx.read("Count", ROLE_WRITES)
            if writes != checked and jmx.read("NativeTransportRunning"):
                subprocess.run(command, check=True, timeout=120)
                checked = writes
        except (OSError, jmx.Error):
            pass  # the server is starting or overloaded
        except subprocess.SubprocessError:
            sleep(50)


if __name__ == "__main__":
    try:
        revert()
    except (OSError, jmx.Error) as error:
        print(f"WARN  cannot check the passwords, retrying in a minute: {error}", flush=True)
        os._exit(1)
    os._exit(0)  # without waiting for the driver's threads

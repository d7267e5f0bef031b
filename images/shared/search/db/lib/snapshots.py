"""The snapshot repositories of backups and restores (ADR 73).

Each attempt has its own repository with one snapshot. Its metadata is in a directory on each
member, and its data passes through a Unix socket to the verb on that member.

A running snapshot prevents the deletion and relocation of its shards. A backup therefore holds a
lease in the cluster settings, and `expire-snapshots` removes the backups that stop renewing it."""

import shutil
import socket
import time
from pathlib import Path

import member
from member import Busy, Refused

ROOT = Path("/data/snapshots")  # path.repo
BACKUP_PREFIX, RESTORE_PREFIX, SNAPSHOT = "backlot-backup-", "backlot-restore-", "backup"
LEASE = "cluster.metadata.lease."  # by repository: when its backup last made progress
RENEWAL_SECONDS, EXPIRY_SECONDS = 20, 600


def call(path, method="GET", body=""):
    return member.call(path, method, body, seconds=120)


def polls():
    """Yields forever, at growing intervals."""
    delay = 0.2
    while True:
        yield
        time.sleep(delay)
        delay = min(delay * 1.3, 3)


def patiently(read, *arguments):
    """Repeats a read during an election or an overload. The verb's timeout limits the wait."""
    for _ in polls():
        try:
            return read(*arguments)
        except (OSError, Busy):
            pass


def read_settings(prefix):
    """Returns the persistent cluster settings that start with `prefix`, without it."""
    settings = call("/_cluster/settings?flat_settings=true")["persistent"]
    return {key[len(prefix) :]: it for key, it in settings.items() if key.startswith(prefix)}


def write_settings(prefix, settings):
    body = {"persistent": {prefix + key: it for key, it in settings.items()}}
    call("/_cluster/settings", "PUT", body)


def directory(repository):
    return ROOT / repository / "repository"


def register(repository, **settings):
    """Skips the verification, which requires a shared directory. The store limits the rate."""
    settings |= {"location": str(directory(repository)), "max_snapshot_bytes_per_sec": "0b"}
    call(f"/_snapshot/{repository}?verify=false", "PUT", {"type": "backlot", "settings": settings})


def registered(prefix):
    return [it for it in call("/_snapshot") if it.startswith(prefix)]


def in_progress(repository, kind="snapshots"):
    """Returns the repository's entry in the cluster state's `snapshots` or `restore`, or None."""
    state = call(f"/_cluster/state/customs?filter_path={kind}")
    entries = state.get(kind, {}).get("snapshots", [])
    return next((it for it in entries if it["repository"] == repository), None)


def unregister(repository):
    """Aborts the repository's snapshot, and waits until the server no longer uses it."""
    deadline = time.monotonic() + 120
    for _ in polls():
        try:
            if in_progress(repository):
                call(f"/_snapshot/{repository}/{SNAPSHOT}", "DELETE")
            call(f"/_snapshot/{repository}", "DELETE")
            return
        except Refused as error:
            if "repository_missing_exception" in str(error):
                return
            if time.monotonic() > deadline:
                raise


def discard_backup(repository):
    write_settings(LEASE, {repository: None})
    unregister(repository)
    shutil.rmtree(ROOT / repository, ignore_errors=True)


def lease_age(repository):
    """Returns the seconds since a backup last made progress, or infinity if it was discarded."""
    return time.time() - float(read_settings(LEASE).get(repository, "-inf"))


def write_lease(repository):
    write_settings(LEASE, {repository: str(int(time.time()))})


def expire():
    """Removes the backups that are over, whether they succeeded or were abandoned."""
    for path in ROOT.glob(BACKUP_PREFIX + "*"):
        if lease_age(path.name) > EXPIRY_SECONDS:
            discard_backup(path.name)


def listen(repository):
    """Opens the socket to which the plugin connects, and removes those of earlier calls."""
    for stale in Path("/run/db").glob("backlot-*.sock"):
        stale.unlink()
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(f"/run/db/{repository}.sock")
    listener.listen()
    return listener

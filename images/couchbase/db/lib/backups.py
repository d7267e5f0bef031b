"""Backups. `cbbackupmgr` writes and reads an archive on the volume; the stream is a tar file of it
and of the buckets' settings, followed by its SHA-256. `found` loads it into the running server."""

import fcntl
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import time
from hashlib import sha256
from pathlib import Path
from urllib.parse import quote

from couchbase import call
from member import cluster, quotas
from sdk import done, env, fail, later, pending, secret

VOLUME = Path("/opt/couchbase/var")
# The backup's working directory. `start` removes it whenever the lock is free.
MADE, LOCK = VOLUME / "backup", "/run/db/backup.lock"
# Restore stages: receiving, verified, accepted by `end`, and loading.
ASIDE = VOLUME / "restore"
ARRIVING, WHOLE, RESTORED, LOADING = (ASIDE / it for it in ("new", "whole", "ended", "loading"))
# Exists once the backup is loaded. Lists the durability levels to apply when a second member joins.
LOADED = VOLUME / "loaded.json"
BUCKETS = "/pools/default/buckets"
KEPT = "replicaNumber evictionPolicy storageBackend conflictResolutionType compressionMode".split()


class Summed:
    """Checksums standard output or input. The input's trailing checksum remains in `tail`."""

    def __init__(self):
        self.sum, self.tail = sha256(), b""

    def write(self, data):
        self.sum.update(data)
        sys.stdout.buffer.write(data)

    def read(self, size):
        data = self.tail + sys.stdin.buffer.read(size + 32 - len(self.tail))
        data, self.tail = data[:-32], data[-32:]
        self.sum.update(data)
        return data


def manager(folder, command, *options):
    """Runs `cbbackupmgr` and returns its output. Kills it before it fills the server's volume."""
    argv = ["/opt/couchbase/bin/cbbackupmgr", command, "-a", folder / "archive", *options]
    if command != "info":
        argv += ["-r", "all"]
    if command in ("backup", "restore"):
        # Unless it connects by node name, the Go client may select the link's alternate addresses.
        host = env["DB_SELF_NAME"] if env.get("DB_LINK_ROLE") else "127.0.0.1"
        # Without a value the password is asked for on standard input.
        argv += ["--no-progress-bar", "-c", f"http://{host}:8091", "-u", "backlot", "-p"]
    password, log_path = (Path(env["DB_SCRATCH"], name) for name in ("password", "log"))
    password.write_text(secret("system") + "\n")
    with password.open() as given, log_path.open("w") as log:
        process = subprocess.Popen(argv, stdin=given, stdout=log, stderr=log)
    while process.poll() is None:
        room = shutil.disk_usage(VOLUME)
        if room.free < min(room.total // 10, 1 << 30):
            process.kill()
            process.wait()
            fail(
                30,
                "NoRoom",
                "not enough disk space for the backup archive; increase spec.storage.size",
            )
        time.sleep(0.1)
    if process.returncode:
        fail(30, "ManagerFailed", f"cbbackupmgr {command} failed: {log_path.read_text()[-300:]}")
    return log_path.read_text()


def forms(seen):
    """Returns the settings that recreate each bucket. Memcached buckets cannot be backed up."""
    return {
        name: {key: it[key] for key in (*KEPT, "durabilityMinLevel", "maxTTL") if key in it}
        | {"bucketType": it["bucketType"].replace("membase", "couchbase")}
        | {"ramQuota": it["quota"]["rawRAM"] >> 20}
        for name, it in seen.buckets().items()
        if it["bucketType"] != "memcached"
    }


def backup():
    seen = cluster()
    with open(LOCK, "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        shutil.rmtree(MADE, ignore_errors=True)
        MADE.mkdir()
        buckets = forms(seen)
        manager(MADE, "config")
        manager(MADE, "backup", "--value-compression", "uncompressed")
        # cbbackupmgr skips unreachable members.
        (made,) = json.loads(manager(MADE, "info", "--json"))["repos"][0]["backups"]
        if not made["complete"] or buckets.keys() != forms(seen).keys():
            later(
                "the backup is incomplete and will be retried. All members must stay "
                "reachable, and no bucket may be created or deleted while it runs"
            )
        try:
            (MADE / "buckets.json").write_text(json.dumps(buckets))
            stream = Summed()
            with tarfile.open(fileobj=stream, mode="w|") as tar:
                for name in ("buckets.json", "archive"):
                    tar.add(MADE / name, name)
            sys.stdout.buffer.write(stream.sum.digest())
            sys.stdout.buffer.flush()
        except OSError as error:
            fail(30, "BackupFailed", f"cannot stream the backup: {error}")
    done(output={"position": made["date"]})


def restore():
    steps = {"backup": receive, "end": accept}
    if env["DB_PARAM_PART"] not in steps:
        fail(
            20,
            "UnknownPart",
            f"cannot restore part {env['DB_PARAM_PART']!r}: expected 'backup' or 'end'",
        )
    try:
        steps[env["DB_PARAM_PART"]]()
    except (OSError, ValueError, tarfile.TarError) as error:
        fail(30, "RestoreFailed", f"cannot unpack the backup onto the volume: {error}")
    done(True)


def receive():
    own = re.search("^version: (.*)", Path("/db/manifest.yaml").read_text(), re.M)[1]
    written = env.get("DB_PARAM_VERSION", own)
    if [*map(int, written.split(".")[:2])] > [*map(int, own.split(".")[:2])]:
        fail(
            21,
            "NewerVersion",
            f"Couchbase {own} cannot restore a backup from the newer version {written}",
        )
    shutil.rmtree(ASIDE, ignore_errors=True)
    stream = Summed()
    with tarfile.open(fileobj=stream, mode="r|") as tar:
        for entry in tar:
            path = ARRIVING / entry.name
            if not path.resolve().is_relative_to(ARRIVING) or not (entry.isdir() or entry.isreg()):
                raise ValueError(f"invalid archive entry: {entry.name}")
            (path if entry.isdir() else path.parent).mkdir(parents=True, exist_ok=True)
            if entry.isreg():
                with path.open("wb") as file:
                    shutil.copyfileobj(tar.extractfile(entry), file)
    while stream.read(65536):
        pass
    if stream.tail != stream.sum.digest():
        raise ValueError("the backup is corrupt: checksum mismatch")
    ARRIVING.rename(WHOLE)


def accept():
    if not RESTORED.exists():
        buckets, (data, _, app) = json.loads((WHOLE / "buckets.json").read_text()), quotas()
        needed = sum(it["ramQuota"] for name, it in buckets.items() if name != "app")
        if needed > data - app:
            text = (
                "the backup's additional buckets do not fit in memory: the setting memoryQuota "
                f"must be at least {needed} MiB more than bucketRamQuota"
            )
            fail(20, "MemoryTooSmall", text)
        settle(WHOLE, RESTORED)


def settle(path, name):
    subprocess.run(["sync", "-f", VOLUME], check=True)
    path.rename(name)
    subprocess.run(["sync", "-f", VOLUME], check=True)


def note(levels):
    new = LOADED.with_suffix(".new")
    new.write_text(json.dumps(levels))
    settle(new, LOADED)


def load(seen):
    """Loads the backup and waits until it is persisted. Runs before the app user is created."""
    if env.get("DB_VOLUME_RESTORED") == "true" and not LOADED.exists():
        if not RESTORED.exists():
            fail(
                30,
                "RestoredDataGone",
                "the restored data is missing from the volume. Restore the backup again",
            )
        if LOADING.exists():
            # Collections left by an interrupted attempt would conflict with this one.
            for name in seen.buckets():
                call("DELETE", f"{BUCKETS}/{quote(name, '')}", seconds=60)
            shutil.rmtree(LOADING)
            pending("restarting the interrupted restore", 0.8)
        buckets = json.loads((RESTORED / "buckets.json").read_text())
        buckets.pop("app", None)  # it keeps this cluster's settings
        levels = make_buckets(seen, buckets)
        # Work on hard links, because a killed `cbbackupmgr` leaves its state in the archive.
        shutil.copytree(RESTORED, LOADING, copy_function=os.link)
        manager(LOADING, "restore", "--force-updates")
        # Set maxTTL last, so that it does not apply to documents that predate the limit.
        for name, it in buckets.items():
            if it.get("maxTTL"):
                seen.post(f"{BUCKETS}/{quote(name, '')}", {"maxTTL": it["maxTTL"]})
        while unwritten():
            time.sleep(1)
        note(levels)
    shutil.rmtree(ASIDE, ignore_errors=True)


def make_buckets(seen, buckets):
    """Returns the deferred durability levels: one node rejects a durable bucket with replicas."""
    present, levels = seen.buckets(), {}
    for name, it in buckets.items():
        form = {key: it[key] for key in (*KEPT, "bucketType", "ramQuota") if key in it}
        level = it.get("durabilityMinLevel", "none")
        if level != "none" and it["replicaNumber"]:
            levels[name] = level
        elif level != "none":
            form["durabilityMinLevel"] = level
        if name not in present:
            seen.post(BUCKETS, {**form, "name": name})
    for name, it in seen.buckets().items():
        if {node["status"] for node in it["nodes"]} != {"healthy"}:
            pending(f"waiting for bucket {name} to become ready", 0.8)
    return levels


def unwritten():
    """Returns the number of documents that are not persisted yet."""
    metrics = call("GET", "/metrics", seconds=30)
    counts = re.findall(r"^kv_ep_(?:queue_size|flusher_todo) ?\{.*\} (\S+)", metrics, re.M)
    if not counts:
        later("waiting for Couchbase to report whether the restored data is written to disk")
    return sum(map(float, counts))


def make_durable(seen):
    """Applies the deferred durability levels to restored buckets that are on two nodes."""
    levels = json.loads(LOADED.read_text()) if LOADED.exists() else {}
    buckets = seen.buckets()
    for name in list(levels):
        if name in buckets:
            if len(buckets[name]["nodes"]) < 2:
                continue
            seen.post(f"{BUCKETS}/{quote(name, '')}", {"durabilityMinLevel": levels[name]})
        del levels[name]
        note(levels)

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
# What `backup` makes, which `start` removes while nobody holds the lock.
MADE, LOCK = VOLUME / "backup", "/run/db/backup.lock"
# A backup while it arrives, when it is whole, after `end`, and while it is loaded.
ASIDE = VOLUME / "restore"
ARRIVING, WHOLE, RESTORED, LOADING = (ASIDE / it for it in ("new", "whole", "ended", "loading"))
# There once it is loaded. It holds the levels of durability that wait for a second member.
LOADED = VOLUME / "loaded.json"
BUCKETS = "/pools/default/buckets"
KEPT = "replicaNumber evictionPolicy storageBackend conflictResolutionType compressionMode".split()


class Summed:
    """Standard output or input, and the sum of what passed. The input's own sum stays in `tail`."""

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
    """What `cbbackupmgr` says. It is ended before it fills the volume, which the server needs."""
    argv = ["/opt/couchbase/bin/cbbackupmgr", command, "-a", folder / "archive", *options]
    if command != "info":
        argv += ["-r", "all"]
    if command in ("backup", "restore"):
        # A client in Go that is not given a node's own name may take the link's addresses.
        host = env["DB_SELF_NAME"] if env.get("DB_LINK_ROLE") else "127.0.0.1"
        # Without a value the password is asked for on standard input.
        argv += ["--no-progress-bar", "-c", f"http://{host}:8091", "-u", "backlot", "-p"]
    password, said = (Path(env["DB_SCRATCH"], name) for name in ("password", "said"))
    password.write_text(secret("system") + "\n")
    with password.open() as given, said.open("w") as log:
        process = subprocess.Popen(argv, stdin=given, stdout=log, stderr=log)
    while process.poll() is None:
        room = shutil.disk_usage(VOLUME)
        if room.free < min(room.total // 10, 1 << 30):
            process.kill()
            process.wait()
            fail(30, "NoRoom", "the volume has no room for a copy of all data: make it larger")
        time.sleep(0.1)
    if process.returncode:
        fail(30, "ManagerFailed", f"cbbackupmgr {command} failed: {said.read_text()[-300:]}")
    return said.read_text()


def forms(seen):
    """What makes each bucket again. Those of the type memcached cannot be read out."""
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
        # It goes on without a member that stays away.
        (made,) = json.loads(manager(MADE, "info", "--json"))["repos"][0]["backups"]
        if not made["complete"] or buckets.keys() != forms(seen).keys():
            later("a member was away, or a bucket came or went meanwhile")
        try:
            (MADE / "buckets.json").write_text(json.dumps(buckets))
            stream = Summed()
            with tarfile.open(fileobj=stream, mode="w|") as tar:
                for name in ("buckets.json", "archive"):
                    tar.add(MADE / name, name)
            sys.stdout.buffer.write(stream.sum.digest())
            sys.stdout.buffer.flush()
        except OSError as error:
            fail(30, "BackupFailed", f"the backup cannot be handed on: {error}")
    done(output={"position": made["date"]})


def restore():
    steps = {"backup": receive, "end": accept}
    if env["DB_PARAM_PART"] not in steps:
        fail(20, "UnknownPart", f"Couchbase has no part {env['DB_PARAM_PART']}")
    try:
        steps[env["DB_PARAM_PART"]]()
    except (OSError, ValueError, tarfile.TarError) as error:
        fail(30, "RestoreFailed", f"the backup is not whole, or cannot be kept: {error}")
    done(True)


def receive():
    own = re.search("^version: (.*)", Path("/db/manifest.yaml").read_text(), re.M)[1]
    written = env.get("DB_PARAM_VERSION", own)
    if [*map(int, written.split(".")[:2])] > [*map(int, own.split(".")[:2])]:
        fail(21, "NewerVersion", f"Couchbase {own} does not read a backup of {written}")
    shutil.rmtree(ASIDE, ignore_errors=True)
    stream = Summed()
    with tarfile.open(fileobj=stream, mode="r|") as tar:
        for entry in tar:
            path = ARRIVING / entry.name
            if not path.resolve().is_relative_to(ARRIVING) or not (entry.isdir() or entry.isreg()):
                raise ValueError(f"{entry.name} is no file of an archive")
            (path if entry.isdir() else path.parent).mkdir(parents=True, exist_ok=True)
            if entry.isreg():
                with path.open("wb") as file:
                    shutil.copyfileobj(tar.extractfile(entry), file)
    while stream.read(65536):
        pass
    if stream.tail != stream.sum.digest():
        raise ValueError("its sum is wrong")
    ARRIVING.rename(WHOLE)


def accept():
    if not RESTORED.exists():
        buckets, (data, _, app) = json.loads((WHOLE / "buckets.json").read_text()), quotas()
        needed = sum(it["ramQuota"] for name, it in buckets.items() if name != "app")
        if needed > data - app:
            text = f"memoryQuota must be {needed} MiB more than bucketRamQuota, for other buckets"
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
    """For `found`, before applications have a user: returns when what was restored is on disk."""
    if env.get("DB_VOLUME_RESTORED") == "true" and not LOADED.exists():
        if not RESTORED.exists():
            fail(30, "RestoredDataGone", "the data that was restored is gone")
        if LOADING.exists():
            # The collections of an attempt that was cut off would be in the way of the next.
            for name in seen.buckets():
                call("DELETE", f"{BUCKETS}/{quote(name, '')}", seconds=60)
            shutil.rmtree(LOADING)
            pending("the backup is loaded anew", 0.8)
        buckets = json.loads((RESTORED / "buckets.json").read_text())
        buckets.pop("app", None)  # which has the settings of this cluster
        levels = make_buckets(seen, buckets)
        # In links to its files: a killed `cbbackupmgr` leaves its state in the archive.
        shutil.copytree(RESTORED, LOADING, copy_function=os.link)
        manager(LOADING, "restore", "--force-updates")
        # Only now, or documents that are older than the limit would get it.
        for name, it in buckets.items():
            if it.get("maxTTL"):
                seen.post(f"{BUCKETS}/{quote(name, '')}", {"maxTTL": it["maxTTL"]})
        while unwritten():
            time.sleep(1)
        note(levels)
    shutil.rmtree(ASIDE, ignore_errors=True)


def make_buckets(seen, buckets):
    """Returns the levels that it left out: one node refuses a durable bucket with replicas."""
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
            pending(f"the bucket {name} is made", 0.8)
    return levels


def unwritten():
    """Documents that are in memory only."""
    metrics = call("GET", "/metrics", seconds=30)
    counts = re.findall(r"^kv_ep_(?:queue_size|flusher_todo) ?\{.*\} (\S+)", metrics, re.M)
    if not counts:
        later("the server does not tell what it has written")
    return sum(map(float, counts))


def make_durable(seen):
    """For `reconfigure`: gives restored buckets their levels when they are on two nodes."""
    levels = json.loads(LOADED.read_text()) if LOADED.exists() else {}
    buckets = seen.buckets()
    for name in list(levels):
        if name in buckets:
            if len(buckets[name]["nodes"]) < 2:
                continue
            seen.post(f"{BUCKETS}/{quote(name, '')}", {"durabilityMinLevel": levels[name]})
        del levels[name]
        note(levels)

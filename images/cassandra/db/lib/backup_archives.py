"""Groups the SSTables of a snapshot into the files of a backup, which are tar archives.

The attribute `sstables` of a file describes its SSTables. For each of them, `contents` has the
first and the last token, and the offset and the size of each component in the archive."""

import json
import sys
import tarfile
from hashlib import sha256
from pathlib import Path
from zlib import crc32

import snapshots
import sstables
from sdk import fail
from sstables import COMPRESSION, DATA, DIGEST, INDEX, STATISTICS, SUMMARY

ROOT = Path("/data/cassandra/data")
REQUIRED = (DIGEST, DATA, INDEX, STATISTICS, SUMMARY)
# The components of storage-attached indexes are omitted, because a restore rebuilds all indexes.
COMPONENTS = (*REQUIRED, COMPRESSION, "CRC.db", "Filter.db")
ARCHIVE_BYTES, ARCHIVE_SSTABLES = 16 << 20, 200


def reject(path, problem):
    message = f"SSTable {path} cannot be backed up, because {problem}"
    fail(30, "BackupFailed", message)


def component_paths(prefix):
    paths = {it: Path(f"{prefix}-{it}") for it in COMPONENTS}
    return {it: path for it, path in paths.items() if it in REQUIRED or path.exists()}


def snapshot_directories(backup_set, keyspace):
    """Returns the directory of each table and materialized view."""
    paths = ROOT.glob(f"{keyspace}/*/snapshots/{snapshots.tag(backup_set)}")
    return {it.parts[-3].rpartition("-")[0]: it for it in paths}


def describe_table(host, keyspace, table, directory):
    """A name can recur on a replaced member, or after TRUNCATE and a restart. The ID therefore
    includes the host ID, and the checksum, size and modification time of the data."""
    for name in json.loads((directory / "manifest.json").read_bytes())["files"]:
        if "/" in name:  # belongs to a secondary index
            continue
        prefix = directory / name.removesuffix(f"-{DATA}")
        if not sstables.NAME.fullmatch(prefix.name):
            reject(prefix, "of its format. Select the format big, and run the task upgradesstables")
        paths, source = component_paths(prefix), f"{keyspace}/{directory.parts[-3]}"
        data = paths[DATA].stat()
        identity = host, source, name, paths[DIGEST].read_bytes(), data.st_size, data.st_mtime_ns
        yield {
            "id": sha256(repr(identity).encode()).hexdigest()[:32],
            "keyspace": keyspace,
            "table": table,
            "directory": source,
            "name": prefix.name,
            "bytes": sum(it.stat().st_size for it in paths.values()),
        }


def list_files(described, previous_files):
    """Reuses the previous files whose SSTables all still exist. Small SSTables share a file."""
    remaining, files, groups = {it["id"]: it for it in described}, [], [[]]
    for file in previous_files:
        ids = [it["id"] for it in file["attributes"].get("sstables", [])]
        if ids and all(it in remaining for it in ids):
            size = sum(remaining.pop(it)["bytes"] for it in ids)
            files.append({"name": file["name"], "reuse": True, "bytes": size})
    for sstable in remaining.values():
        if sstable["bytes"] >= ARCHIVE_BYTES:
            groups.insert(0, [sstable])
            continue
        shared = groups[-1]
        shared.append(sstable)
        if len(shared) == ARCHIVE_SSTABLES or sum(it["bytes"] for it in shared) >= ARCHIVE_BYTES:
            groups.append([])
    for group in filter(None, groups):
        # Files are read in name order, so hashes spread the concurrent calls over the members.
        name = sha256(" ".join(it["id"] for it in group).encode()).hexdigest()[:32]
        size = sum(it["bytes"] for it in group)
        files.append({"name": f"{name}.tar", "bytes": size, "attributes": {"sstables": group}})
    return files


class Archive:
    """Writes to standard output."""

    def __init__(self, backup_set):
        self.backup_set, self.size = backup_set, 0

    def write(self, data):
        sys.stdout.buffer.write(data)
        self.size += len(data)

    def add_component(self, path, name):
        """Returns the component's offset, size and checksum."""
        header, checksum = tarfile.TarInfo(name), 0
        header.size = path.stat().st_size
        self.write(header.tobuf(tarfile.GNU_FORMAT))
        offset = self.size
        with open(path, "rb") as file:
            while block := file.read(1 << 20):
                self.write(block)
                checksum = crc32(block, checksum)
                snapshots.mark_used(self.backup_set)
        if self.size != offset + header.size:
            reject(path, "it has changed. Repeat the backup")
        self.write(bytes(-self.size % tarfile.BLOCKSIZE))
        return offset, header.size, checksum

    def add(self, sstable):
        """Returns the entry of `contents`. A corrupt SSTable could not be restored."""
        directory = ROOT / sstable["directory"] / "snapshots" / snapshots.tag(self.backup_set)
        prefix = directory / sstable["name"]
        paths, components = component_paths(prefix), {}
        for component, path in paths.items():
            name = f"{sstable['keyspace']}/{sstable['table']}/{path.name}"
            *components[component], checksum = self.add_component(path, name)
            if component == DATA and str(checksum).encode() != paths[DIGEST].read_bytes().strip():
                reject(path, "its checksum is wrong. Run nodetool scrub and then the task repair")
        with open(paths[SUMMARY], "rb") as summary:
            try:
                tokens = sstables.token_bounds(sstables.reader(summary), components[SUMMARY][1])
                # Only to check that a restore can parse the statistics.
                sstables.without_repair_state(paths[STATISTICS].read_bytes(), prefix.name[:2])
            except ValueError as error:
                reject(prefix, f"{error}. If this persists, run nodetool scrub")
        return {"tokens": tokens, "components": components}

    def close(self):
        self.write(bytes(2 * tarfile.BLOCKSIZE))
        sys.stdout.buffer.flush()

"""Reads the server's files as of one transaction. Snapshots are fuzzy, so a consistent copy needs
the log from the start of the snapshot to a transaction after its end."""

import gzip
import zlib
from contextlib import suppress
from struct import Struct, iter_unpack, pack, unpack

from member import stored

LOG_HEAD = pack(">4siq", b"ZKLG", 2, 0)
FRAME = Struct(">qi")  # checksum and length of a transaction, which is terminated by "B"
HEADER = Struct(">qiqqi")  # of a transaction: session, request, zxid, time, kind
CREATE_SESSION, CLOSE_SESSION = -10, -11


class Broken(Exception):
    """Data is truncated or corrupt."""


def pieces(file, size):
    while size > 0:
        piece = file.read(min(size, 1 << 16))
        if not piece:
            raise Broken("the snapshot or transaction log is truncated")
        size -= len(piece)
        yield piece


def numbered(kind):
    """Files with the zxid at which they begin, the newest last."""
    return sorted((int(path.split(".")[1], 16), path) for path in stored(f"version-2/{kind}"))


def sealed(snapshot):
    """Yields the snapshot's content and verifies its trailing checksum."""
    snapshot.seek(0)
    total, tail = 1, b""
    while piece := snapshot.read(1 << 16):
        yield piece
        tail += piece
        total, tail = zlib.adler32(tail[:-13], total), tail[-13:]
    if tail != pack(">qic", total, 1, b"/"):
        raise Broken("the snapshot failed checksum verification")


def newest_snapshot():
    """Returns the newest valid snapshot's zxid, file and size. The open file survives a purge."""
    for zxid, path in reversed(numbered("snapshot")):
        with suppress(Broken, EOFError, gzip.BadGzipFile, zlib.error):
            file = (gzip.open if path.endswith(".gz") else open)(path, "rb")
            return zxid, file, sum(map(len, sealed(file)))
    raise Broken("the data directory contains no valid snapshot")


def sessions_in(snapshot):
    snapshot.seek(16)
    (count,) = unpack(">i", snapshot.read(4))
    return {session for session, _ in iter_unpack(">qi", snapshot.read(12 * count))}


def transactions(log):
    """Yields each transaction's offset and header. Stops at zero padding or a torn write."""
    start = log.seek(len(LOG_HEAD))
    while len(head := log.read(FRAME.size + HEADER.size)) == FRAME.size + HEADER.size:
        wanted, size = FRAME.unpack_from(head)
        total = zlib.adler32(head[FRAME.size :])
        with suppress(Broken):
            for piece in pieces(log, size - HEADER.size):
                total = zlib.adler32(piece, total)
        if size < HEADER.size or log.read(1) != b"B":
            return
        if total != wanted:
            raise Broken(f"transaction log {log.name} has a checksum mismatch")
        yield start, HEADER.unpack_from(head, FRAME.size)
        start = log.tell()


def spans(after, last, sessions):
    """The [log, start, end] ranges that hold these transactions, and the sessions after them."""
    logs, found, sessions = numbered("log"), [], set(sessions)
    if after == last:
        return found, sessions
    first = max((zxid for zxid, _ in logs if zxid <= after), default=0)
    for log in [open(path, "rb") for zxid, path in logs if zxid >= first]:
        for start, (session, _, zxid, _, kind) in transactions(log):
            if zxid <= after:  # A follower can log transactions twice when it synchronizes.
                continue
            # The zxid counter restarts at 1 in each epoch.
            if zxid != after + 1 and not (zxid > after and zxid & 0xFFFFFFFF == 1):
                raise Broken(f"the transaction log has a gap: zxid {zxid:#x} follows {after:#x}")
            if not found or found[-1][0] is not log or found[-1][2] != start:
                found.append([log, start, start])
            found[-1][2] = log.tell()
            after = zxid
            if kind == CREATE_SESSION:
                sessions.add(session)
            elif kind == CLOSE_SESSION:
                sessions.discard(session)
            if after == last:
                return found, sessions
    raise Broken(f"the transaction log ends at zxid {after:#x}, before the expected zxid {last:#x}")


def closing(sessions, last):
    """Yields closeSession transactions, so that a restore has no sessions or ephemeral nodes."""
    for zxid, session in enumerate(sorted(sessions), last + 1):
        header = HEADER.pack(session, 0, zxid, 0, CLOSE_SESSION)
        yield FRAME.pack(zlib.adler32(header), len(header)) + header + b"B"


def one_log(found, sessions, last):
    """Merges the ranges into one log. Returns its size and content."""
    ending = b"".join(closing(sessions, last))

    def content():
        yield LOG_HEAD
        for log, start, end in found:
            log.seek(start)
            yield from pieces(log, end - start)
        yield ending

    return len(LOG_HEAD + ending) + sum(end - start for _, start, end in found), content()

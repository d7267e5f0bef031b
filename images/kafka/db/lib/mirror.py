"""The main process of the `mirror` component.

It runs MirrorMaker while both its own role and the brokers' state allow it. It serves verb requests
on a socket, and reads both clusters after each request so that the response is current."""

import json
import os
import signal
import socket
import sys
from contextlib import suppress
from random import choice
from time import monotonic, time

from continuity import Continuity, RolledBack, offset_key
from groups import GroupSync
from journal import SEEDED, Cluster, RecordsDeleted, key_of
from kafka import EARLIEST, KEY, LATEST, WORKER, Client, Refused, session
from maker import Maker, make_identity, password
from sdk import member_key

FOLLOWS, PROMOTED, WHOLE, DIVERGED = map(key_of, ["follows", "promoted", "whole", "diverged"])
TICK_SECONDS, RECENT_SECONDS, CONFIGS_SECONDS, STALLED_SECONDS = 2, 10, 30, 60
# A source that was unreachable for this long may return from older volumes. MirrorMaker would then
# copy its old records again, so it is stopped until the source has been verified.
UNREACHABLE_SECONDS = 5
# Longer than a leader election, because excluding a topic restarts MirrorMaker.
OFFLINE_SECONDS = 30


class Diverged(Exception):
    """The peer's data does not continue from where this cluster's data ends."""


def dial(host):
    return Client(host, port=7446, Mechanism="PLAIN", User="link", Password=password())


def follow(own, peer, maker):
    """Records the resume offsets in the journal and returns the connector name.

    Each promotion of the peer gets a new connector, because older offsets would mirror back the
    records that this cluster has written since."""
    (epoch, topics), follows = peer.noted(PROMOTED, (0, {})), own.noted(FOLLOWS)
    connector, last = f"records-{epoch}", own.noted(PROMOTED, [0])[0]
    if follows == SEEDED and not last:
        own.write({FOLLOWS: epoch})
    elif follows != epoch or epoch < last:
        if epoch <= last:
            raise Diverged(
                "the source Database did not record the offsets at which it was promoted"
            )
        maker.stop()
        own.delete([it for it in own.topics if it.startswith(f"{own.journal}_")])
        notes = {}
        for name, (known, ends) in topics.items():
            notes[key_of("id", of=connector, topic=name)] = known
            if name in own.topics:  # otherwise it was deleted only here, and is copied in full
                notes |= {offset_key(connector, name, at): end - 1 for at, end in enumerate(ends)}
        own.write(notes | {WHOLE: True, FOLLOWS: epoch})
    for name, topic in peer.selected.items():
        key = key_of("id", of=connector, topic=name)
        if not own.noted(key):
            own.write({key: topic["id"]})
        if own.noted(key) != topic["id"]:
            raise Diverged(f"topic {name} was deleted and recreated in the source Database")
    return connector


def sync_configs(own, peer):
    """Copies topic configs. MirrorMaker would copy all inherited ones and override spec.config."""
    names = own.selected.keys() & peer.selected.keys()
    wanted = peer.configs_for(own, names)
    for name, values in own.configs(names).items():
        if values != wanted[name]:
            own.client.alter_configs("TOPIC", name, dict.fromkeys(values) | wanted[name])


class Progress:
    """The replication progress of one connector."""

    def __init__(self):
        self.copied, self.passed, self.waiting = {}, {}, []
        self.arrived = self.measured = self.configured = float("-inf")
        self.token, self.began = None, monotonic()

    def measure(self, own, peer, connector):
        """Returns the peer's end offsets and the lag in offsets."""
        copied = {key: own.noted(offset_key(connector, *key), -1) + 1 for key in peer.keys}
        moved = {key for key, it in copied.items() if it > self.copied.get(key, it)}
        self.copied, now = copied, monotonic()
        ends, starts = peer.offsets(copied, LATEST, True), peer.offsets(copied, EARLIEST)
        self.passed = {it: max(copied[it], starts[it], self.passed.get(it, 0)) for it in ends}
        # After a gap in measurements, missing records can date from the start of the gap.
        is_first = self.measured < 0
        since = now if is_first or now < self.measured + RECENT_SECONDS else self.measured
        for key in ends.keys() - moved:
            # MirrorMaker's offsets do not cover markers and aborted records at the end of a log.
            while self.passed[key] < ends[key] and monotonic() < now + 1:
                record, following = peer.first_record(key, self.passed[key])
                self.passed[key] = record["Offset"] if record else following
                if record:
                    if is_first and record["Timestamp"] > 0:
                        since = min(since, now - time() + record["Timestamp"] / 1000)
                    break
        if moved:
            self.arrived = now
        self.measured = now
        self.waiting.append((since, ends))
        if not self.lacks(self.waiting[0][1]) and not own.noted(WHOLE):
            own.write({WHOLE: True})
        self.waiting = [it for it in self.waiting if self.lacks(it[1])]
        if len(self.waiting) > 64:
            del self.waiting[1::2]
        return ends, self.lacks(ends)

    def lacks(self, ends):
        return sum(max(0, end - self.passed.get(key, end)) for key, end in ends.items())


class Worker:
    def __init__(self, maker):
        self.maker, self.link, self.hosts = maker, {}, []
        self.own = self.peer = self.progress = self.task = self.continuity = None
        self.reached_at = monotonic()
        self.offline_since, self.groups = {}, GroupSync()

    def answer(self, verb, link, hosts):
        if any(link.get(it) != self.link.get(it) for it in ("id", "role", "include")):
            self.maker.stop(0 if link["role"] in ("Writer", "Unlinked") else 5)
            self.own = self.peer = self.task = None
            self.groups = GroupSync()
        self.link, self.hosts = link, hosts
        return self.tend() if verb == "link-status" else {}

    def tend(self):
        if self.link.get("role") != "Mirror":
            return {}
        waiting_for = "this cluster"
        try:
            self.own = self.own or Cluster(self.link, Client(choice(self.hosts)), Client)
            self.own.refresh()
            if not self.own.state.read().get("copies") or self.own.journal not in self.own.topics:
                self.maker.stop(0)
                raise Refused("the brokers are not configured as a DatabaseLink replica yet")
            self.own.read()
            self.maker.save_offsets(self.own)
            if why := self.own.noted(DIVERGED):
                raise Diverged(why)
            waiting_for = "the source Database"
            self.peer = self.peer or Cluster(self.link, dial("127.2.0.1"), dial)
            self.peer.refresh()
            if self.peer.journal not in self.peer.topics:
                raise Refused("it has not created the link's internal topic yet")
            self.peer.read()
            self.reached_at = monotonic()
            waiting_for = "a partition"
            return self.copy(self.own, self.peer)
        except Diverged as error:
            self.maker.stop()
            return {
                "flow": "Diverged",
                "message": (
                    f"{error}. Replication can resume only after reseeding, which replaces this "
                    "replica Database's data, so back it up first."
                ),
            }
        except (OSError, Refused, RecordsDeleted) as error:
            if monotonic() > self.reached_at + UNREACHABLE_SECONDS:
                self.maker.stop(1)
            self.own, self.peer = self.own if waiting_for == "the source Database" else None, None
            return {"flow": "Connecting", "message": f"waiting for {waiting_for}: {error}"}

    def offline_topics(self, peer):
        """The topics with a partition that has had no leader for OFFLINE_SECONDS."""
        now = monotonic()
        self.offline_since = {
            name: self.offline_since.get(name, now)
            for name, topic in peer.selected.items()
            if any(it["leader"] not in peer.brokers for it in topic["partitions"].values())
        }
        return sorted(name for name, at in self.offline_since.items() if now > at + OFFLINE_SECONDS)

    def verify_source(self, own, peer, connector, excluded):
        """Whether the source is known to have the copied records. Raises Diverged if it has not."""
        known = self.continuity
        if not known or known.scope != (peer, connector, excluded):
            self.continuity = Continuity(peer, connector, excluded)
        try:
            return self.continuity.verify(own)
        except RolledBack as loss:
            self.maker.stop(0)
            own.write({DIVERGED: str(loss)})
            raise Diverged(own.noted(DIVERGED)) from None

    def copy(self, own, peer):
        connector = follow(own, peer, self.maker)
        offline = self.offline_topics(peer)
        if not self.verify_source(own, peer, connector, offline):
            return {
                "flow": "Connecting",
                "message": "verifying that the source Database still has the replicated records",
            }
        if not self.link.get("token"):  # Clients wait during a switchover.
            self.continuity.save(own)
        self.maker.run(own, connector, offline)
        if self.task != self.maker.task:
            self.task, self.progress = self.maker.task, Progress()
        token, progress = self.link.get("token"), self.progress
        if token != progress.token or monotonic() > progress.configured + CONFIGS_SECONDS:
            sync_configs(own, peer)
            progress.token, progress.configured = token, monotonic()
        if offline:
            why = (
                "these topics are not copied because they have a partition without a leader in "
                "the source Database"
            )
            return {"flow": "Stalled", "message": f"{why}: {', '.join(offline)}"}
        ends, lag = self.progress.measure(own, peer, connector)
        seconds = int(monotonic() - self.progress.waiting[0][0]) if lag else 0
        has_all = not lag and ends.keys() <= set(own.keys)
        status = {"lag": lag, "lagSeconds": seconds}
        is_final = bool(token) and has_all and peer.token(ends) == token
        # Groups come after the initial copy, so that a failure cannot hide that copy's completion.
        is_whole = own.noted(WHOLE, False)
        has_groups = is_whole and self.groups.advance(own, peer, token if is_final else None)
        if token:
            status["reached"] = is_final and has_groups
        moves = monotonic() < self.progress.arrived + RECENT_SECONDS
        if self.maker.is_ready() and (has_all or moves):
            if self.groups.is_stalled():  # prevents a switchover before it blocks writes
                return status | {"flow": "Stalled", "message": self.groups.error}
            return status | {"flow": "Replicating" if is_whole else "CatchingUp"}
        if min(seconds, monotonic() - progress.began) < STALLED_SECONDS:
            absent = sorted(ends.keys() - set(own.keys))
            what = f" to create topic {absent[0][0]}" if absent else ""
            return status | {"flow": "Connecting", "message": f"waiting for MirrorMaker{what}"}
        why = (
            "no records are being replicated. Check for full volumes, and see the log of the "
            "`mirror` member"
        )
        return status | {"flow": "Stalled", "message": why}


def main(heap, *java):
    with suppress(FileNotFoundError):
        os.remove(WORKER)
    member_key(KEY)
    make_identity()
    worker, server = Worker(Maker(int(heap), java)), socket.socket(socket.AF_UNIX)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    server.bind(WORKER)
    server.listen()
    server.settimeout(TICK_SECONDS)
    try:
        while True:
            try:
                verb, _ = server.accept()
            except TimeoutError:
                worker.tend()
                continue
            with verb, suppress(OSError, json.JSONDecodeError):  # the verb can be killed
                question = json.loads(verb.makefile().readline())
                verb.sendall(b" ")  # fails if the verb has timed out
                verb.sendall(json.dumps(worker.answer(*question)).encode())
    finally:
        session.stop()  # the signal may have interrupted a call
        worker.maker.stop(15)


if __name__ == "__main__":
    main(*sys.argv[1:])

"""Copies the messages of classic and quorum queues without acknowledging them (ADR 67)."""

import collections
import contextlib
import functools
import threading
import time

import amqp
import broker
from import_definitions import is_importable
from import_source import TIMEOUT_SECONDS, Problem
from messages import Publisher, RawMessage, connect, read_file
from restore import POLICY
from sdk import env

# The highest prefetch. Quorum queues keep the order only among the messages of one consumer.
MAX_QUORUM_MESSAGES = 65535
# An estimate of the source's memory for an unacknowledged message, without its body.
MESSAGE_OVERHEAD = 1024
STOP_CLIENTS = "Stop all publishers, consumers and shovels, and repeat the cutover."


def message_totals(source):
    """Includes unacknowledged messages. The total of a quorum queue can be five seconds old."""
    rows = source.list("queues", query="disable_stats=true&enable_queue_totals=true")
    return {it["name"]: it["messages"] for it in rows if isinstance(it.get("messages"), int)}


class Backlog:
    """Decides from the source's statistics whether reading its queues could harm it."""

    def __init__(self, source, queues, version):
        self.source, self.queues, self.version = source, queues, version
        totals = message_totals(source)
        self.counts = {it["name"]: totals.get(it["name"], 0) for it in queues}
        rows = source.list("queues", query=f"columns=name,message_bytes,{POLICY}")
        self.statistics = {it["name"]: it for it in rows if "message_bytes" in it}
        sizes = (
            it["message_bytes"] for name, it in self.statistics.items() if self.counts.get(name)
        )
        self.bytes = sum(sizes)

    def lacks_statistics(self):
        return any(count and name not in self.statistics for name, count in self.counts.items())

    def has_delivery_limit(self, queue):
        policy = dict(self.statistics[queue["name"]].get(POLICY) or {})
        values = queue["arguments"].get("x-delivery-limit"), policy.get("delivery-limit")
        limits = [it for it in values if it is not None]
        return max(limits, default=20) >= 0 if self.version >= (4, 0) else bool(limits)

    def obstacle(self, queue, count):
        """Returns why the queue's messages must not be read, or None."""
        subject = f"Queue {queue['name']} has {count} messages"
        if not is_importable(queue):
            return f"{subject}, but its name or type cannot be imported. Consume them."
        if queue["name"] not in self.statistics:
            return f"{subject}, but no statistics yet. Wait, or enable the metrics collector."
        if queue["type"] == "quorum" and self.has_delivery_limit(queue):
            return (
                f"{subject} and a delivery limit, so reading them could drop some at the source. "
                "Consume them, or remove the limit (in RabbitMQ 4, set delivery-limit to -1)."
            )
        if queue["type"] == "quorum" and count > MAX_QUORUM_MESSAGES:
            return f"{subject}. Consume them until at most {MAX_QUORUM_MESSAGES} remain."
        return None

    def size_obstacle(self):
        return (
            f"The queued messages need over {self.source.max_backlog_bytes >> 20} MiB of the "
            "source's memory. Consume some, or raise the Secret's key max-backlog-mib."
        )

    def obstacles(self):
        for queue in self.queues:
            if (count := self.counts[queue["name"]]) and (text := self.obstacle(queue, count)):
                yield text
        if (
            self.bytes + MESSAGE_OVERHEAD * sum(self.counts.values())
            > self.source.max_backlog_bytes
        ):
            yield self.size_obstacle()


class Snapshot:
    """Holds all of the source's messages unacknowledged, and has a copy of them in `file`.

    Held messages neither expire nor count toward length limits, so any further one is a write."""

    def __init__(self, backlog, channel, file):
        self.backlog, self.channel, self.file = backlog, channel, file
        self.offsets = {it["name"]: [] for it in backlog.queues}
        self.consumed, self.expiring, self.is_complete = set(), set(), False
        self.published, self.size = collections.Counter(), 0
        self.last_heartbeat = self.last_delivery = time.monotonic()

    def ready_counts(self):
        counts = {}
        for name in self.offsets:
            _, counts[name], consumers = self.channel.queue_declare(name, passive=True)
            if consumers > (name in self.consumed):
                raise Problem(f"Queue {name} still has a consumer at the source. {STOP_CLIENTS}")
        return counts

    def require_idle(self):
        """Detects most running applications before any message is marked as redelivered."""
        before = self.ready_counts()
        time.sleep(1)
        after = self.ready_counts()
        if sum(after.values()) > sum(before.values()):  # Dead letters only move between queues.
            raise written(next(name for name in after if after[name] > before[name]))
        self.expected = {name: max(it, self.backlog.counts[name]) for name, it in after.items()}
        self.backlog.counts = after
        if obstacle := next(self.backlog.obstacles(), None):
            raise Problem(obstacle)

    def store(self, name, delivery):
        message = RawMessage(delivery.raw, bytes(delivery.body or b""))
        self.published[name] += b"x-death" not in message.raw_headers
        if self.is_complete or self.published[name] > self.expected[name]:
            raise written(name)
        self.size += len(message.body) + max(len(message.raw), MESSAGE_OVERHEAD)
        if self.size > self.backlog.source.max_backlog_bytes:
            raise Problem(self.backlog.size_obstacle())
        if message.has_expiration():
            self.expiring.add(name)
        self.offsets[name].append(self.file.tell())
        try:
            message.write(self.file)
        except OSError as error:
            raise Problem(f"Cannot store queue {name}: {error}. Enlarge the volume.") from error
        self.last_delivery = time.monotonic()
        if self.last_delivery > self.last_heartbeat + 1:
            self.channel.connection.send_heartbeat()
            self.last_heartbeat = self.last_delivery

    def start_reading(self, queue, count):
        name = queue["name"]
        if obstacle := self.backlog.obstacle(queue, count):
            raise Problem(obstacle)
        if queue["auto_delete"]:  # The source would delete the queue after a consumer.
            while delivery := self.channel.basic_get(name):
                self.store(name, delivery)
        elif name not in self.consumed:
            self.channel.basic_qos(0, MAX_QUORUM_MESSAGES * (queue["type"] == "quorum"), False)
            self.channel.basic_consume(name, callback=functools.partial(self.store, name))
            self.consumed.add(name)

    def receive(self):
        with contextlib.suppress(TimeoutError):
            while True:
                self.channel.connection.drain_events(timeout=0.3)

    def mismatch(self):
        """A busy quorum queue reports no ready messages, so only the totals prove completeness."""
        totals = message_totals(self.backlog.source)
        for name, offsets in self.offsets.items():
            if (total := totals.get(name, "an unknown number of")) != len(offsets):
                return Problem(
                    f"Queue {name} at the source has {total} messages, but sent {len(offsets)}. "
                    f"Check it for unacknowledged messages and pending dead letters. {STOP_CLIENTS}"
                )
        return None

    def take(self):
        self.require_idle()
        while not self.is_complete:
            ready = self.ready_counts()
            for queue in self.backlog.queues:
                if count := ready[queue["name"]]:
                    self.start_reading(queue, count)
            self.receive()
            mismatch = self.mismatch()
            self.is_complete = not mismatch and not any(ready.values())
            if not self.is_complete and time.monotonic() > self.last_delivery + TIMEOUT_SECONDS / 2:
                raise mismatch or written(max(ready, key=ready.get))

    def verify_unchanged(self):
        for name, count in self.ready_counts().items():
            if count:
                raise written(name)
        self.receive()
        if mismatch := self.mismatch():
            raise mismatch

    @contextlib.contextmanager
    def keep_alive(self):
        """Sends heartbeats while the caller does not use the channel."""

        def send_heartbeats():
            with contextlib.suppress(OSError):  # `verify_unchanged` reports a lost connection.
                while not stopped.wait(1):
                    self.channel.connection.send_heartbeat()

        stopped, thread = threading.Event(), threading.Thread(target=send_heartbeats)
        thread.start()
        try:
            yield
        finally:
            stopped.set()
            thread.join()

    def messages(self, queue):
        for offset in self.offsets[queue["name"]]:
            self.file.seek(offset)
            message = next(read_file(self.file))
            message.remove_delivery_headers(queue["type"])
            yield message


def written(name):
    return Problem(f"The source is still receiving writes to {name}. {STOP_CLIENTS}")


def load_queue(name, messages, keep_exchanges, has_ttl):
    hint = "Check its length limit, the volume's free space and the setting max_message_size."
    try:
        with connect("/", env["DB_SELF_NAME"]) as connection:
            connection.sock.settimeout(120)  # A disk alarm would block it indefinitely.
            publisher = Publisher(connection, name, keep_exchanges)
            for message in messages:
                publisher.publish(message)
            publisher.close()
            if publisher.rejected:
                raise Problem(f"Queue {name} rejected {publisher.rejected} messages. {hint}")
            count = lambda: publisher.channel.queue_declare(name, passive=True).message_count
            is_complete = lambda: count() == publisher.count or has_ttl
            broker.wait_until(is_complete, f"it does not have {publisher.count} messages", 10)
    except (OSError, amqp.AMQPError, broker.Unavailable) as error:
        raise Problem(f"Cannot load queue {name}: {error}. {hint}") from error


def load(snapshot, definitions, report):
    """Publishes the messages, and creates the exchanges and bindings, in the order of a restore."""
    done_bytes, late = 0, []

    def messages(queue):
        nonlocal done_bytes
        for message in snapshot.messages(queue):
            done_bytes += len(message.body)
            total_bytes = max(snapshot.backlog.bytes, done_bytes)
            report(f"Copying queue {queue['name']}", doneBytes=done_bytes, totalBytes=total_bytes)
            yield message

    for queue in (it for it in definitions.queues if snapshot.offsets[it["name"]]):
        has_ttl = queue["name"] in snapshot.expiring or definitions.has_rule(queue, "message-ttl")
        if has_ttl and definitions.has_rule(queue, "dead-letter-exchange"):
            late.append(queue)
        else:
            load_queue(queue["name"], messages(queue), keep_exchanges=True, has_ttl=has_ttl)
    definitions.apply("exchanges")
    definitions.apply("bindings")
    for queue in late:
        load_queue(queue["name"], messages(queue), keep_exchanges=False, has_ttl=True)

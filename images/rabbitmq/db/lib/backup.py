"""Backups of the definitions and of the messages in streams (ADR 50).

A backup is a header line, a sequence of frames, and the SHA-256 of both. The first frame has the
definitions as JSON. Each stream follows as a frame with its name, and two frames per message:
its route and properties as RabbitMQ encoded them, and its body.
"""

import hashlib
import json
import os
import shutil
import ssl
import struct
import sys
import time
from urllib.parse import urlsplit

import accounts
import amqp
import broker
from broker import api, describe
from messages import RawMessage, raw_frame_handler
from sdk import done, env, fail, later, warn

HEADER = b"backlot rabbitmq 2\n"
FRAME = struct.Struct(">cI")
DEFINITIONS, STREAM, PROPERTIES, BODY = b"D", b"S", b"P", b"B"
DIGEST_BYTES = 32
RESTORED = "/data/restored"
REMOTE_PARAMETERS = "/data/remote-parameters.json"
RESTORE_EXCHANGE = "backlot.restore"
WINDOW = 200
# Global parameters that describe the source cluster.
CLUSTER_PARAMETERS = {"cluster_name", "cluster_tags", "internal_cluster_id"}
CLUSTER_PARAMETERS |= {"imported_definition_hash"}
# In the order of their dependencies.
SECTIONS = (
    "vhosts users permissions topic_permissions global_parameters parameters policies exchanges "
    "queues bindings"
).split()


def connect(vhost, host):
    broker.allow_internal_user(vhost)
    tls = broker.uses_tls() and {
        "ca_certs": broker.tls_file("ca.crt"),
        "cert_reqs": ssl.CERT_REQUIRED,
        "server_hostname": host,
    }
    password = broker.built_in_password(broker.INTERNAL_USER)
    address = f"{host}:{5671 if tls else 5672}"
    options = {"ssl": tls, "connect_timeout": 20, "frame_handler": raw_frame_handler}
    connection = amqp.Connection(
        address, broker.INTERNAL_USER, password, virtual_host=vhost, **options
    )
    connection.connect()
    return connection


def read_stream(connection, stream, start):
    """Yields messages from the offset `start`, until none arrives for five seconds."""
    channel, received = connection.channel(), []
    channel.auto_decode = False
    channel.basic_qos(0, WINDOW, False)
    arguments = {"x-stream-offset": start}
    channel.basic_consume(stream["name"], callback=received.append, arguments=arguments)
    while True:
        while received:
            message = received.pop(0)
            yield message
            if message.delivery_tag % (WINDOW // 2) == 0:
                channel.basic_ack(message.delivery_tag, multiple=True)
        try:
            connection.drain_events(timeout=5)
        except TimeoutError:
            return


def offset_of(message):
    return RawMessage(message.raw).offset()


def stream_messages(stream):
    """Yields every message that the stream had at the call. Reading does not change a stream."""
    _, end = broker.stream_offsets(stream)
    if end < 0:
        return
    host, position = stream["leader"].partition("@")[2], -1
    with connect(stream["vhost"], host) as connection:
        for message in read_stream(connection, stream, "first"):
            yield message
            position = offset_of(message)
            if position >= end:
                return
    # The last offsets can belong to consumer tracking entries, which are not delivered. The backup
    # is complete only if the last chunk of messages has been read as well.
    with connect(stream["vhost"], host) as connection:
        tail = [offset_of(message) for message in read_stream(connection, stream, "last")]
        count = connection.channel().queue_declare(stream["name"], passive=True).message_count
    if max(tail, default=position) > position or position < 0 and count:
        later(f"reading {describe(stream)} stalled at offset {position} of {end}")


def export_definitions():
    exported = api("GET", "definitions", timeout=600)
    definitions = {section: exported.get(section, []) for section in SECTIONS}
    managed = {it["name"] for it in definitions["users"] if accounts.TAG in it["tags"]}
    generated = managed | {*broker.BUILT_IN_USERS, broker.RECORD_PREFIX + accounts.GENERATION}
    for section, field, excluded in (
        ("users", "name", generated),
        ("permissions", "user", managed | {broker.INTERNAL_USER}),
        ("topic_permissions", "user", managed | {broker.INTERNAL_USER}),
        ("global_parameters", "name", CLUSTER_PARAMETERS),
    ):
        definitions[section] = [it for it in definitions[section] if it[field] not in excluded]
    # Temporary queues belong to clients of the source, and MQTT sessions are not AMQP queues.
    definitions["queues"] = [it for it in definitions["queues"] if it["durable"]]
    present = {("queue", it["vhost"], it["name"]) for it in definitions["queues"]}
    present |= {("exchange", it["vhost"], it["name"]) for it in definitions["exchanges"]}

    def exists(kind, vhost, name):
        return (kind, vhost, name) in present or kind == "exchange" and name.startswith("amq.")

    definitions["bindings"] = [
        it
        for it in definitions["bindings"]
        if exists("exchange", it["vhost"], it["source"])
        and exists(it["destination_type"], it["vhost"], it["destination"])
    ]
    return {
        section: sorted(items, key=lambda item: json.dumps(item, sort_keys=True))
        for section, items in definitions.items()
    }


def is_stream(definition):
    return "stream" in (definition.get("type"), definition["arguments"].get("x-queue-type"))


def backup():
    if not broker.is_member() or not broker.has_quorum(broker.cluster_nodes()):
        later("this member is not part of a RabbitMQ cluster with a quorum", need="otherMember")
    position = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    definitions, digest = export_definitions(), hashlib.sha256()
    exported = {(queue["vhost"], queue["name"]) for queue in definitions["queues"]}
    queues = [it for it in broker.list_queues() if (it["vhost"], it["name"]) in exported]

    def write(data):
        digest.update(data)
        sys.stdout.buffer.write(data)

    def write_frame(kind, data):
        write(FRAME.pack(kind, len(data)))
        write(data)

    write(HEADER)
    write_frame(DEFINITIONS, json.dumps(definitions, sort_keys=True).encode())
    for stream in [queue for queue in queues if queue["type"] == "stream"]:
        if "leader" not in stream:
            later(f"{describe(stream)} has no leader")
        write_frame(STREAM, json.dumps([stream["vhost"], stream["name"]]).encode())
        try:
            for message in stream_messages(stream):
                write_frame(PROPERTIES, message.raw)
                write_frame(BODY, bytes(message.body or b""))
        except (OSError, amqp.AMQPError) as error:
            hint = ""
            if "connection limit" in str(error):
                hint = ". A backup needs one connection. Raise max-connections or connection_max"
            later(f"cannot read {describe(stream)}: {error}{hint}")
    sys.stdout.buffer.write(digest.digest())
    sys.stdout.buffer.flush()
    if any(queue["type"] != "stream" for queue in queues):
        warn(
            "Messages in classic and quorum queues are not backed up, so a restore creates these "
            "queues empty. Backups contain only definitions and the messages in streams."
        )
    done(output={"position": position})


def verify_file(path):
    remaining, digest = os.path.getsize(path) - DIGEST_BYTES, hashlib.sha256()
    with open(path, "rb") as file:
        header = file.read(len(HEADER))
        if header == b"backlot rabbitmq 1\n":
            fail(21, "UnknownFormat", "This backup can be restored only by the RabbitMQ 3 image.")
        file.seek(0)
        while remaining > 0:
            data = file.read(min(remaining, 1 << 20))
            digest.update(data)
            remaining -= len(data)
        if header != HEADER or file.read() != digest.digest():
            fail(30, "RestoreFailed", "The backup is truncated or corrupt.")


def restore():
    """Stores and verifies the backup. `found` loads it into the running broker."""
    part, received = env["DB_PARAM_PART"], RESTORED + ".new"
    if part == "backup":
        broker.remove_file(RESTORED)
        try:
            with open(received, "wb") as file:
                shutil.copyfileobj(sys.stdin.buffer, file)
                file.flush()
                os.fsync(file.fileno())
        except OSError as error:
            fail(30, "RestoreFailed", f"Cannot write the backup to the volume: {error}")
        done(True)
    if part != "end":
        fail(20, "InvalidRequest", "RabbitMQ does not support point-in-time recovery.")
    if os.path.exists(RESTORED):
        done()
    if not os.path.exists(received):
        fail(30, "RestoreFailed", "No backup was received.")
    verify_file(received)
    broker.rename(received, RESTORED)
    done(True)


def read_frames(path):
    end = os.path.getsize(path) - DIGEST_BYTES
    with open(path, "rb") as file:
        file.seek(len(HEADER))
        while file.tell() < end:
            kind, length = FRAME.unpack(file.read(FRAME.size))
            yield kind, file.read(length)


def connects_elsewhere(parameter):
    """Whether a shovel or a federation upstream has a URI with a host name."""
    value = parameter["value"] if isinstance(parameter["value"], dict) else {}
    uris = [value.get(key, []) for key in ("uri", "src-uri", "dest-uri")]
    uris = [uri for it in uris for uri in ([it] if isinstance(it, str) else it)]
    return any(urlsplit(uri).hostname for uri in uris)


def import_definitions(definitions):
    """Imports the definitions. Returns the parameters that must wait for the streams."""
    # A restored copy must not consume from brokers that the source still consumes from.
    parameters = definitions["parameters"]
    if remote := [it for it in parameters if connects_elsewhere(it)]:
        broker.write_file(REMOTE_PARAMETERS, json.dumps({"parameters": remote}))
        names = broker.summarize([f"{it['component']} {it['name']}" for it in remote])
        warn(
            f"The restore did not start {names}, which would exchange messages with other "
            f"brokers. To start them, run rabbitmqctl import_definitions {REMOTE_PARAMETERS} in "
            f"the pod {env['DB_SELF_ID']}."
        )
    local = [it for it in parameters if not connects_elsewhere(it)]
    # Shovels declare missing queues, and would read streams that are still being loaded.
    # Limits could reject the restored queues, or the connection that loads the streams.
    deferred = "shovel", "vhost-limits"
    definitions["parameters"] = [it for it in local if it["component"] not in deferred]
    for section in SECTIONS:
        import_section(section, definitions[section])
    return [it for it in local if it["component"] in deferred]


def import_section(section, items):
    for start in range(0, len(items), WINDOW):
        try:
            api("POST", "definitions", body={section: items[start : start + WINDOW]}, timeout=600)
        except broker.Refused as error:
            hint = "Check that the setting plugins lists the plugins of the source."
            fail(30, "RestoreFailed", f"Cannot restore the {section}. {hint} {error}")


class StreamWriter:
    """Publishes through a temporary exchange, so that messages keep their routing keys."""

    def __init__(self, vhost, name):
        self.connection = connect(vhost, env["DB_SELF_NAME"])
        self.channel, self.unconfirmed, self.count = self.connection.channel(), set(), 0
        self.channel.exchange_delete(RESTORE_EXCHANGE)
        self.channel.exchange_declare(RESTORE_EXCHANGE, "fanout", durable=True, auto_delete=False)
        self.channel.queue_bind(name, RESTORE_EXCHANGE)
        self.channel.confirm_select()
        self.channel.events["basic_ack"].add(self.confirm)
        self.channel.events["basic_nack"].add(self.reject)

    def confirm(self, tag, multiple):
        self.unconfirmed -= {it for it in self.unconfirmed if it <= tag} if multiple else {tag}

    def reject(self, *_):
        fail(31, "RestoreFailed", "RabbitMQ rejected a message of a restored stream.")

    def wait(self, limit):
        while len(self.unconfirmed) > limit:
            self.connection.drain_events(timeout=300)

    def publish(self, message):
        message.record_origin()
        self.count += 1
        self.unconfirmed.add(self.count)
        self.channel.basic_publish(message, RESTORE_EXCHANGE, message.routing_key)
        self.wait(WINDOW)

    def close(self):
        self.wait(0)
        self.channel.exchange_delete(RESTORE_EXCHANGE)
        self.connection.close()


def load_streams(frames):
    writer = None
    for kind, data in frames:
        if kind == STREAM:
            if writer:
                writer.close()
            writer = StreamWriter(*json.loads(data))
        else:
            writer.publish(RawMessage(data, next(frames)[1]))
    if writer:
        writer.close()


def load():
    """Loads the restored backup into a broker that has no clients yet."""
    if not os.path.exists(RESTORED):
        fail(30, "RestoreFailed", "The backup is missing from the volume. Restore it again.")
    for vhost in broker.get("vhosts"):  # left by an interrupted attempt
        api("DELETE", "vhosts", vhost["name"], "deletion", "protection")
        api("DELETE", "vhosts", vhost["name"], timeout=600)
    frames = read_frames(RESTORED)
    definitions = json.loads(next(frames)[1])
    deferred = import_definitions(definitions)
    try:
        load_streams(frames)
    except (OSError, amqp.AMQPError) as error:
        hint = "Check the volume's free space and the setting max_message_size."
        fail(31, "RestoreFailed", f"Cannot load the streams. {hint} {error!r}")
    import_section("parameters", deferred)
    if not all(map(is_stream, definitions["queues"])):
        warn(
            "Classic and quorum queues were restored empty. Backups do not contain their messages."
        )

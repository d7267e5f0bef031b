"""The MirrorMaker 2 process (build/Mirror.java) and its settings."""

import json
import re
import subprocess
from contextlib import suppress
from pathlib import Path
from time import monotonic

from journal import pattern
from kafka import KEY
from sdk import env

READY, IDENTITY = Path("/run/db/mirror.ready"), Path("/run/db/mirror.pem")
CONNECT = "org.apache.kafka.connect"
RESTART_SECONDS = 20


def password():
    return Path(env["DB_SECRETS"], "link/password").read_text(encoding="utf-8").strip()


def make_identity():
    """Creates a separate principal, so that a full volume blocks MirrorMaker like any producer."""
    command = ["openssl", "req", "-x509", "-days", "36500", "-key", KEY, "-subj", "/CN=mirror"]
    begin = b"-----BEGIN CERTIFICATE"
    key, _, authority = Path(KEY).read_bytes().split(begin)
    IDENTITY.write_bytes(begin + authority)
    own = subprocess.check_output([*command, "-CA", IDENTITY, "-CAkey", KEY])
    IDENTITY.write_bytes(key + own + begin + authority)


def prefixed(prefix, values):
    return {f"{prefix}.{key}": it for key, it in values.items()}


def settings(own, name, heap, excluded):
    target = {
        "bootstrap.servers": ",".join(f"{it['host']}:9094" for it in own.brokers.values()),
        "security.protocol": "SSL",
        "ssl.endpoint.identification.algorithm": "",
        **prefixed("ssl.keystore", {"type": "PEM", "location": str(IDENTITY)}),
        **prefixed("ssl.truststore", {"type": "PEM", "location": KEY}),
    }
    module = "org.apache.kafka.common.security.plain.PlainLoginModule"
    source = {
        "bootstrap.servers": "127.2.0.1:7446",
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
        "sasl.jaas.config": f'{module} required username="link" password="{password()}";',
    }
    producer = {"buffer.memory": heap // 6, "max.request.size": heap // 6}
    worker = {
        **target,
        **prefixed("producer", target | producer | {"compression.type": "lz4"}),
        **dict.fromkeys(["group.id", "config.storage.topic", "status.storage.topic"], "unused"),
        **{
            f"{it}.converter": f"{CONNECT}.converters.ByteArrayConverter"
            for it in ("key", "value", "header")
        },
        "offset.storage.topic": own.journal,
        "offset.flush.interval.ms": 200,  # a switchover waits for this, and for one poll
        "plugin.discovery": "service_load",
        "topic.tracking.enable": False,
    }
    both = {
        **prefixed("source.cluster", source | {"alias": "peer"}),
        **prefixed("target.cluster", target | {"alias": "own"}),
        "replication.policy.class": "Mirror$Names",
        "topics": pattern(own.link.get("include")),
        "topics.exclude": ",".join(map(re.escape, excluded)),
        "offset-syncs.topic.location": "target",
    }
    records = {
        "name": name,
        "connector.class": f"{CONNECT}.mirror.MirrorSourceConnector",
        "source.consumer.isolation.level": "read_committed",
        "source.consumer.fetch.max.bytes": heap // 32,
        "consumer.poll.timeout.ms": 100,
        "replication.factor": -1,
        "offset-syncs.topic.replication.factor": -1,
        "refresh.topics.interval.seconds": 2,
        "sync.topic.configs.enabled": False,  # see `sync_configs`
        "sync.topic.acls.enabled": False,
    }
    groups = {
        "name": "groups",
        "connector.class": f"{CONNECT}.mirror.MirrorCheckpointConnector",
        "checkpoints.topic.replication.factor": -1,
        "groups.exclude": "console-consumer-.*",
        "refresh.groups.interval.seconds": 10,
        "emit.checkpoints.interval.seconds": 2,
        "sync.group.offsets.enabled": True,
        "sync.group.offsets.interval.seconds": 2,
    }
    return {"worker": worker, "records": both | records, "groups": both | groups}


class Maker:
    def __init__(self, heap, java):
        self.heap, self.java = heap, java
        self.process, self.task, self.started = None, None, 0

    def is_ready(self):
        return self.process and self.process.poll() is None and READY.exists()

    def run(self, own, name, excluded):
        task = own.journal_id, name, own.link.get("include"), excluded
        if task == self.task and (
            self.process.poll() is None or monotonic() < self.started + RESTART_SECONDS
        ):
            return
        self.stop()
        given = json.dumps(settings(own, name, self.heap, excluded)).encode()
        command = ["java", *self.java, f"-Dbacklot.journal={own.journal}"]
        command += ["-Dlog4j2.configurationFile=/db/lib/mirror-log.properties", "-Xss512k"]
        command += ["-XX:-UsePerfData", "-XX:+ExitOnOutOfMemoryError", "-Djava.io.tmpdir=/run/db"]
        command += ["-Dsun.net.inetaddr.ttl=10", "-Dsun.net.inetaddr.negative.ttl=0"]
        command += ["-cp", "/opt/backlot/mirror/*", "Mirror", READY]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE)
        self.task, self.started = task, monotonic()
        with self.process.stdin as pipe:
            pipe.write(given)

    def stop(self, seconds=5):
        """Stops MirrorMaker. A graceful stop commits its offsets, which avoids duplicates."""
        if self.process:
            self.process.terminate()
            with suppress(subprocess.TimeoutExpired):
                self.process.wait(seconds)
            self.process.kill()
            self.process.wait()
        self.process = self.task = None
        READY.unlink(missing_ok=True)

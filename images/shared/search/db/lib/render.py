#!/opt/backlot/bin/python3 -IB
"""The verb `render`: the configuration file and the JVM options."""

import json
import sys
from pathlib import Path

sys.path.insert(0, "/db/lib")
import account_store
import engine
import settings
from member import (
    CONFIG,
    LIVE_FILE,
    PLAINTEXT_PORT,
    STAGE_FILE,
    TLS_PORT,
    configured_heap,
    minimum_memory,
    seeds,
)
from sdk import done, env, fail, memory, run

TEMPLATES = Path("/db/lib/config")
# Users can override those that the manifest does not reserve.
DEFAULTS = {
    "path.data": "/data/db",
    "path.logs": "/tmp",
    "path.repo": "/data/snapshots",
    "network.host": "0.0.0.0",
    "transport.port": 9300,
    "discovery.seed_providers": "file",
    "discovery.initial_state_timeout": "5s",
    # An unreachable node never responds, and by default each of three checks waits ten seconds.
    "cluster.fault_detection.leader_check.timeout": "3s",
    "cluster.fault_detection.follower_check.timeout": "3s",
    "resource.reload.interval.high": "1s",  # of certificates, users and roles
}


def heap_size(limit):
    """The default leaves half of the heap size for network buffers, plus the reserved memory."""
    room = limit - engine.RESERVED_MEMORY
    heap = configured_heap()
    if not heap:
        return min(limit // 2, room * 2 // 3, 31 << 30) if limit else 512 << 20
    if 0 < limit < minimum_memory():
        why = f"a heap of {heap >> 20}Mi does not fit in the memory limit of {limit >> 20}Mi"
        remedy = f"Lower heap, or raise the limit to at least {minimum_memory() >> 20}Mi"
        fail(20, "HeapTooLarge", f"{why}. {remedy}")
    return heap


def java_options(heap):
    """These follow the distribution's jvm.options on the command line, and override them."""
    options = [f"-Xms{heap >> 10}k", f"-Xmx{heap >> 10}k", f"-XX:MaxDirectMemorySize={heap >> 11}k"]
    options += ["-XX:-AlwaysPreTouch", "-XX:-UsePerfData", "-XX:+ExitOnOutOfMemoryError"]
    options += ["-XX:ErrorFile=/tmp/hs_err.log", *engine.JAVA_OPTIONS]
    options.append("-XX:MetaspaceSize=96m")  # or loading classes triggers full collections
    # A member's address changes when its pod is replaced.
    options += [
        f"-D{engine.PREFIX}.networkaddress.cache.{it}" for it in ("ttl=10", "negative.ttl=0")
    ]
    options.append(f"-D{engine.PREFIX}.cgroups.hierarchy.override=/")  # as in the vendor's image
    if heap < 1 << 30:  # these need less native memory; the server refuses the serial collector
        options += ["-XX:-UseG1GC", "-XX:+UseParallelGC"]
        options += ["-XX:TieredStopAtLevel=1", "-XX:ReservedCodeCacheSize=64m"]
    if cores := -(-int(env["DB_CPU_MILLIS"] or 0) // 1000):
        options.append(f"-XX:ActiveProcessorCount={cores}")
    return options


def node_settings(heap, port):
    config = DEFAULTS | engine.node_settings()
    # Only G1, which larger heaps use, collects garbage before the real memory breaker trips.
    config["indices.breaker.total.use_real_memory"] = heap >= 1 << 30
    if port == TLS_PORT:
        config |= engine.HTTP_TLS_SETTINGS
    if int(Path("/proc/sys/vm/max_map_count").read_text()) < 262144:
        config["node.store.allow_mmap"] = False  # or the bootstrap check fails
    config |= {
        "cluster.name": env["DB_ENGINE_NAME"],
        "node.name": env["DB_SELF_ID"],
        "node.attr.zone": env["DB_SELF_ZONE"] or None,
        "network.publish_host": env["DB_SELF_ADDRESS"] or None,  # default: 127.0.0.1 over IPv6
        "http.publish_host": env["DB_SELF_NAME"],  # for sniffing clients; matches certificates
        "http.port": port,
    }
    if env["DB_FOUNDING"] == "true":  # on an empty volume, this bootstraps a new cluster
        config[f"cluster.initial_{engine.LEADER}_nodes"] = env["DB_SELF_ID"]
    return {key: value for key, value in config.items() if value is not None}


def render():
    limit, has_tls = memory(engine.MINIMUM_MEMORY), env["DB_TLS"] != "Disabled"
    heap, users = heap_size(limit), settings.for_file()
    scheme, port = ("https", TLS_PORT) if has_tls else ("http", PLAINTEXT_PORT)
    config = node_settings(heap, port) | users
    lines = [f"{json.dumps(key)}: {json.dumps(value)}\n" for key, value in config.items()]
    lines += [path.read_text() for path in TEMPLATES.glob("*.yml")]
    logging = (TEMPLATES / "log4j2.properties").read_text().replace("ENGINE", engine.NAME)
    contents = {
        f"{CONFIG}/{engine.NAME}.yml": "".join(lines),
        f"{CONFIG}/log4j2.properties": logging,
        f"{CONFIG}/unicast_hosts.txt": seeds(),
        settings.STARTED_FILE: json.dumps(users),
        LIVE_FILE: "",
        STAGE_FILE: env["DB_TLS"],
        "/run/db/exporter": f"--es.uri={scheme}://metrics:${{secret:metrics}}@127.0.0.1:{port}\n",
    }
    files = [{"path": path, "content": text} for path, text in contents.items()]
    prefix = engine.PREFIX.upper()
    variables = {
        f"{prefix}_PATH_CONF": CONFIG,
        f"{prefix}_TMPDIR": "/tmp",
        f"{prefix}_JAVA_OPTS": " ".join(java_options(heap)),
        "KEYSTORE_DEFAULT_PASSWORD": engine.KEYSTORE_PASSWORD,
        "FORWARDER_CONNECTIONS": str(limit >> 22 or 1024),
    }
    certificate = f"{env['DB_SECRETS']}/tls/server.pem" if has_tls else ""
    argv = ["/db/lib/start", engine.NAME, env["DB_ENGINE_NAME"], env["DB_SECRETS"], certificate]
    done(output={"argv": argv, "env": variables, "files": files + account_store.rendered()})


run({"render": render})

"""Renders cassandra.yaml, has Cassandra validate it, and applies the live settings."""

import re
import subprocess
from contextlib import suppress
from json import dumps, loads

import jmx
import tls
import yaml
from sdk import done, env, fail, later, members, memory, request
from sizing import OVERHEAD_MIB, minimum_memory

FILE = "/run/db/cassandra.yaml"
JAVA = ["/opt/backlot/java", "@/db/lib/java.options"]
SMALL_JVM = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:ReservedCodeCacheSize=64m"]
SERVER = "org.apache.cassandra.service.CassandraDaemon"
PEM = {"class_name": "org.apache.cassandra.security.PEMBasedSslContextFactory"}
CACHES = "memtable_heap_space memtable_offheap_space file_cache_size networking_cache_size".split()
JOLOKIA = f"""host=127.0.0.1
port={jmx.PORT}
user=backlot
password=${{secret:jmx}}
executor=cached
disableDetectors=true
"""

MILLISECONDS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
MEBIBYTES = {"MiB/s": 1, "KiB/s": 2**-10, "B/s": 2**-20}
COUNT = {"": 1}
# Key: units, Cassandra's default, and the JMX attribute.
LIVE = {
    "compaction_throughput": (MEBIBYTES, "64MiB/s", "CompactionThroughputMbPerSec"),
    "stream_throughput_outbound": (MEBIBYTES, "24MiB/s", "StreamThroughputMebibytesPerSec"),
    "concurrent_compactors": (COUNT, "2", "ConcurrentCompactors"),
    "read_request_timeout": (MILLISECONDS, "5s", "ReadRpcTimeout"),
    "range_request_timeout": (MILLISECONDS, "10s", "RangeRpcTimeout"),
    "write_request_timeout": (MILLISECONDS, "2s", "WriteRpcTimeout"),
    "tombstone_warn_threshold": (COUNT, "1000", "TombstoneWarnThreshold"),
    "tombstone_failure_threshold": (COUNT, "100000", "TombstoneFailureThreshold"),
    "max_hint_window": (MILLISECONDS, "3h", "MaxHintWindow"),
}
# The writable attributes of these settings are rounded. The spelling is Cassandra's.
EXACT_ATTRIBUTES = {
    "compaction_throughput": "CompactionThroughtputMibPerSecAsDouble",
    "stream_throughput_outbound": "StreamThroughputMebibytesPerSecAsDouble",
}


def given_settings():
    settings = request()["settings"].items()
    return {key: it["value"] for key, it in settings if it.get("value") is not None}


def reject(message):
    fail(20, "InvalidSetting", message)


def live_value(key, text):
    """Returns the value in the unit of its JMX attribute."""
    units = LIVE[key][0]
    match = re.fullmatch(r"([0-9]+)(\D*)", str(text))
    if not match or match[2] not in units:
        reject(f"{key} must be a whole number followed by one of {', '.join(units)}, not {text}")
    value, limit = int(match[1]) * units[match[2]], 1 << (27 if units is MEBIBYTES else 31)
    if value >= limit - 1:
        reject(f"{key} is too large: {text}")
    if key.endswith("_timeout") and value < 10:  # Cassandra would raise it at the next start
        reject(f"{key} must be at least 10ms, not {text}")
    return value


def parse(key, text):
    """Scalars stay strings, which Cassandra converts. Lists and maps use YAML's flow style."""
    if not isinstance(text, str) or not text.startswith(("[", "{")):
        return None if text in ("null", "~") else text
    try:
        return yaml.load(text, yaml.BaseLoader)
    except yaml.YAMLError as error:
        reject(f"{key} is not a valid YAML list or map: {' '.join(str(error).split())}")


def merge(config, settings):
    """Adds settings to the configuration. A dot in a key selects a nested setting."""
    for key, text in sorted(settings.items()):
        *parents, name = key.split(".")
        section = config
        for parent in parents:
            section = section.setdefault(parent, {})
            if not isinstance(section, dict):
                reject(f"{key} cannot be set, because {parent} has no nested settings")
        section[name] = parse(key, text)


def heap_mib(wanted_bytes=None):
    limit = memory(minimum_memory()) >> 20
    if not wanted_bytes:
        return min(16384, ((limit or 1024) - OVERHEAD_MIB) // 2)
    needed = minimum_memory(wanted_bytes) >> 20
    if 0 < limit < needed:
        reject(
            f"heap needs a memory limit of at least {needed}Mi, but the limit is {limit}Mi. "
            "Lower heap or raise the limit"
        )
    return wanted_bytes >> 20


def configuration(address, seeds, heap, settings):
    with open("/db/lib/cassandra.yaml", encoding="utf-8") as file:
        config = yaml.safe_load(file)
    in_ring = [it for it in request()["members"] if it["state"] in ("joined", "leaving")]
    zones = {it.get("zone") or "" for it in in_ring} | {env["DB_SELF_ZONE"]}
    seed_provider = "org.apache.cassandra.locator.SimpleSeedProvider"
    config |= {
        "cluster_name": env["DB_ENGINE_NAME"],
        "listen_address": address,
        "broadcast_rpc_address": address,
        "seed_provider": [{"class_name": seed_provider, "parameters": [{"seeds": seeds}]}],
        # Token allocation for three replicas fails with two racks.
        "allocate_tokens_for_local_replication_factor": 2 if len(zones) == 2 else 3,
        "client_encryption_options": {"enabled": tls.ENABLED, "optional": tls.OPTIONAL},
    }
    if tls.ENABLED:
        keystore = {"ssl_context_factory": PEM, "keystore": f"{tls.FOLDER}/server.pem"}
        config["client_encryption_options"] |= keystore
    for key in CACHES:
        config[key] = f"{min(512, max(24, heap // 8))}MiB"
    # An index build buffers up to 1GiB on the heap by default.
    config["sai_options"] = {"segment_write_buffer_size": f"{min(1024, max(16, heap // 8))}MiB"}
    config |= {
        "periodic": {"commitlog_sync_period": "10s"},
        "group": {"commitlog_sync_group_window": "15ms"},
    }.get(settings.get("commitlog_sync", "periodic"), {})
    merge(config, settings)
    return config


def serialize(config):
    return yaml.safe_dump(loads(dumps(config)), width=1 << 30)  # the copy avoids YAML aliases


def rack_file():
    return f"dc=dc1\nrack={env['DB_SELF_ZONE'] or 'rack1'}\n"


def temporary_server(config, heap, storage, *options):
    """Writes the files for a server that a verb starts, and returns its command."""
    scratch = env["DB_SCRATCH"]
    for name, content in ("cassandra.yaml", serialize(config)), ("rackdc", rack_file()):
        with open(f"{scratch}/{name}", "w", encoding="utf-8") as file:
            file.write(content)
    properties = [
        f"-Dcassandra.config=file://{scratch}/cassandra.yaml",
        f"-Dcassandra-rackdc.properties=file://{scratch}/rackdc",
        f"-Dcassandra.storagedir={storage}",
        f"-Djna.tmpdir={scratch}",
    ]
    return [*JAVA, *SMALL_JVM, "-Xms16m", f"-Xmx{heap}m", *properties, *options, SERVER]


def validate(config, heap):
    """Cassandra has no option that only checks its configuration. It loads the authenticator after
    all checks and before it opens a port or its data, so an unknown class ends the start there."""
    with suppress(FileNotFoundError), open(FILE, encoding="utf-8") as file:
        if file.read() == serialize(config):
            return
    marker, seeds = "ConfigurationIsValid", [{"seeds": "127.0.0.1"}]
    config = config | {
        "authenticator": marker,
        "listen_address": "127.0.0.1",
        "broadcast_rpc_address": "127.0.0.1",
        "seed_provider": [config["seed_provider"][0] | {"parameters": seeds}],
        "server_encryption_options": {"internode_encryption": "none"},
        "data_file_directories": ["/data"],  # guardrails are compared with the volume's size
    }
    command = temporary_server(config, heap, env["DB_SCRATCH"], "-DlogLevel=OFF")
    result = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
    output = result.stdout + result.stderr
    error = re.search("encountered during startup: (.+)", output)
    if not error:
        later(f"Cassandra could not validate the settings (exit code {result.returncode})")
    if marker in error[1]:
        return
    # For a value of the wrong type, only the stack trace has the key and the reason.
    if keys := dict.fromkeys(re.findall(r"Cannot create property=(\w+)", output)):
        reason = re.findall(r"Caused by: (?:[\w.$]+: )?(.+)", output)[-1]
        reject(f"Cassandra rejected the value of {'.'.join(keys)}: {reason}")
    reject(f"Cassandra rejected the settings: {error[1]}")


def render():
    settings = given_settings()
    heap, log_level = heap_mib(settings.pop("heap", None)), settings.pop("logLevel")
    for key in LIVE.keys() & settings.keys():
        live_value(key, settings[key])
    peers = [it for it in members() if it["id"] != env["DB_SELF_ID"]]
    seeds = [it["name"] for it in peers if it["state"] == "joined"][:3]
    # DNS names may not resolve yet, especially this member's own.
    address = env["DB_SELF_ADDRESS"] or env["DB_SELF_NAME"]
    is_new = env["DB_SELF_STATE"] in ("new", "joining")
    if env["DB_FOUNDING"] == "true" or not is_new:
        seeds.append(address)  # a new member that seeds itself would form a separate ring
    config = configuration(address, ",".join(seeds), heap, settings)
    if "${secret:" in serialize(config):
        reject("a setting contains ${secret:, which is not allowed")
    if any(request()["settings"][key]["type"] == "native" for key in settings.keys() - LIVE.keys()):
        validate(config, heap)

    java = [
        "-javaagent:/opt/backlot/jolokia.jar=config=/run/db/jolokia.properties",
        "-javaagent:/opt/backlot/exporter.jar=9404:/db/lib/metrics.yaml",
        f"-Xms{heap}m",
        f"-Xmx{heap}m",
        f"-DlogLevel={log_level}",
        # Each batch of commit log replay must fit in the heap.
        f"-Dcassandra.commitlog_max_outstanding_replay_bytes={min(64 << 20, heap << 17)}",
    ]
    if heap < 1024:  # typical of tests, which also need a short ring delay
        java += [*SMALL_JVM, "-Dcassandra.ring_delay_ms=15000"]
        java += ["-Dcassandra.gossip_settle_min_wait_ms=1000"]  # a join waits three times
    else:  # On a single CPU, the JVM would select the serial collector.
        java += ["-XX:+UseG1GC"]
    if not any(it["state"] in ("joined", "leaving") for it in peers):
        java += ["-Dcassandra.skip_wait_for_gossip_to_settle=0"]
    files = [
        {"path": FILE, "content": serialize(config)},
        {"path": "/run/db/rackdc", "content": rack_file()},
        {"path": "/run/db/jolokia.properties", "content": JOLOKIA},
    ]
    argv = ["/db/lib/start", *JAVA, *java, SERVER]
    # For the maintenance process, which needs to know only whether the client port accepts TLS.
    variables = {"DB_SECRETS": env["DB_SECRETS"], "DB_SELF_ADDRESS": address}
    variables["DB_TLS"] = "Allowed" if tls.ENABLED else "Disabled"
    done(output={"argv": argv, "env": variables, "files": files})


def reconfigure():
    changed, certificate = tls.reload_certificate()
    settings = {key: default for key, (_, default, _) in LIVE.items()} | given_settings()
    wanted = {key: live_value(key, settings[key]) for key in LIVE}  # before changing anything
    values, pending_restart = {}, []
    for key, (units, _, attribute) in LIVE.items():
        mbean = jmx.PROXY if key == "max_hint_window" else jmx.STORAGE
        exact_attribute = EXACT_ATTRIBUTES.get(key, attribute)
        value = jmx.read(exact_attribute, mbean)
        if value != wanted[key] and wanted[key] % 1:  # JMX accepts only whole MiB/s
            pending_restart.append(key)
        elif value != wanted[key]:
            jmx.write(attribute, int(wanted[key]), mbean)
            changed, value = True, jmx.read(exact_attribute, mbean)
        values[key] = str(settings[key]) if value == wanted[key] else f"{value}{next(iter(units))}"
    done(changed, {"values": values, "pendingRestart": pending_restart, "certificate": certificate})

"""The verbs `render` and `reconfigure`."""

import glob
import hashlib
import json
import math
import os
import re
import shutil
import ssl

import broker
import sdk
from sdk import done, env, fail

CONFIG = "/run/db/conf.d"
LIMITS_FILE = f"{CONFIG}/limits.conf"
APPLIED_LIMITS = "/run/db/applied-limits.json"
# Exists while the broker's limits may differ from LIMITS_FILE.
CHANGING_LIMITS = "/run/db/changing-limits"
# The lowest memory limit that the settings allow, in bytes. `health` reports it.
MINIMUM_MEMORY = "/run/db/minimum-memory"
DISK_LIMIT = "disk_free_limit.absolute"
MEMORY_LIMIT = "vm_memory_high_watermark.relative"
ABSOLUTE_MEMORY_LIMIT = "vm_memory_high_watermark.absolute"
WAL_SIZE = "raft.wal_max_size_bytes"
NO_BUSY_WAIT = "+sbwt none +sbwtdcpu none +sbwtdio none"
MIB, GIB = 1 << 20, 1 << 30
# The plaintext and TLS port of each protocol, by the prefix of its settings.
LISTENERS = {"": (5672, 5671), "mqtt.": (1883, 8883), "stomp.": (61613, 61614)}
LISTENERS["stream."] = (5552, 5551)


def invalid(key, problem):
    fail(20, "InvalidSetting", f"The setting {key} {problem}.")


def format_conf(values):
    return "".join(f"{key} = {value}\n" for key, value in values.items())


def user_settings():
    values = {key: it for key, it in sdk.settings(typed=False).items() if it is not None}
    for key, value in values.items():
        if "$(" in value or "${" in value:
            invalid(key, "must not refer to environment variables or files")
        if "#" in value and not re.fullmatch("'[^']*'", value):
            invalid(key, "contains #, which starts a comment. Enclose the value in single quotes")
        if not value.strip() and key != "plugins":
            invalid(key, "is empty. Remove it to use the default")
    if values.get("default_queue_type", "classic") not in ("classic", "quorum", "stream"):
        invalid("default_queue_type", "must be classic, quorum or stream")
    for key in "connection_max", "ranch_connection_max":
        if re.fullmatch("0+", values.get(key, "").strip()):
            invalid(key, "is 0, which rejects all clients. Remove it to allow any number")
    return values


def default_wal_bytes():
    return min((sdk.memory(512 * MIB) or GIB) // 16, 512 * MIB)


def parse_size(text):
    """Returns a size in bytes, or None if the text is not a size."""
    if not (size := re.fullmatch("([0-9]+)(?:([KMGT])(i?)B?)?", text, re.IGNORECASE)):
        return None
    return int(size[1]) * (1024 if size[3] else 1000) ** " KMGT".index((size[2] or " ").upper())


def check_disk_limit(limit):
    volume = int(env.get("DB_VOLUME_BYTES_DATA") or 0)
    if 0 < volume <= limit:
        invalid(DISK_LIMIT, "must be less than the volume size, or all publishers are blocked")
    if 0 < volume < 2 * limit:
        sdk.warn(f"{DISK_LIMIT} blocks publishers while more than half of the volume is free.")


def check_memory_settings(values, fraction):
    memory = sdk.memory(512 * MIB)
    key, watermark = MEMORY_LIMIT, fraction * memory if memory or not fraction else None
    if ABSOLUTE_MEMORY_LIMIT in values:
        key, watermark = ABSOLUTE_MEMORY_LIMIT, parse_size(values[ABSOLUTE_MEMORY_LIMIT])
    if watermark is not None:
        if watermark < 64 * MIB:
            invalid(key, "allows less memory than an idle broker uses, which blocks all publishers")
        if 0 < memory < watermark:
            invalid(key, "must not exceed the memory limit")
        if watermark < 192 * MIB:
            sdk.warn(f"{key} allows less than 192MiB, which can block publishers permanently.")
        if 0 < 0.7 * memory < watermark:
            sdk.warn(f"{key} is above 70% of the memory limit, so members can run out of memory.")
    wal = parse_size(values.get(WAL_SIZE, "")) or 0
    if 0 < memory <= wal:
        invalid(WAL_SIZE, "must be less than the memory limit, because the log is held in memory")
    if 0 < memory < 4 * wal:
        sdk.warn(f"{WAL_SIZE} is above a quarter of the memory limit, which can block publishers.")


def minimum_memory(values, fraction):
    """Returns the lowest memory limit that `check_memory_settings` accepts, in whole MiB."""
    if ABSOLUTE_MEMORY_LIMIT in values:
        for_watermark = parse_size(values[ABSOLUTE_MEMORY_LIMIT]) or 0
    else:
        for_watermark = 64 * MIB / fraction
    for_wal = (parse_size(values.get(WAL_SIZE, "")) or 0) + 1
    # Without a memory limit, the settings can be of any size, but the result must fit 64 bits.
    return math.ceil(min(max(512 * MIB, for_watermark, for_wal), 1 << 60) / MIB) * MIB


def resource_limits(values):
    """Returns the two limits that can change at runtime."""
    volume = int(env.get("DB_VOLUME_BYTES_DATA") or 10 * GIB)
    wal = values.get(WAL_SIZE, "")
    # Block publishers while two WAL files still fit. A new one starts before the old is deleted.
    wal_space = min(2 * (int(wal) if wal.isdigit() else default_wal_bytes()), volume // 4)
    disk = values.get(DISK_LIMIT, str(max(wal_space, min(volume // 10, 2 * GIB))))
    memory = values.get(MEMORY_LIMIT, "0.6")
    # The CLI knows fewer units than rabbitmq.conf, so both receive bytes.
    if (disk := parse_size(disk)) is None:
        invalid(DISK_LIMIT, "must be a size such as 500MB or 2GiB")
    if not re.fullmatch(r"0\.[0-9]+|1\.0", memory):
        invalid(MEMORY_LIMIT, "must be a fraction between 0.0 and 1.0")
    check_disk_limit(disk)
    check_memory_settings(values, float(memory))
    return {DISK_LIMIT: str(disk), MEMORY_LIMIT: memory}


def enabled_plugins(values):
    home = os.path.dirname(os.path.realpath(shutil.which("rabbitmq-server"))) + "/.."
    installed = {os.path.basename(it).split("-")[0] for it in glob.glob(f"{home}/plugins/*-*")}
    names = values.get("plugins", "").replace(",", " ").split()
    for name in names:
        if name not in installed:
            invalid(
                "plugins",
                f"lists {name}, which is not installed. Use names such as rabbitmq_shovel",
            )
        if name.startswith(("rabbitmq_web_mqtt", "rabbitmq_web_stomp")):
            invalid("plugins", f"lists {name}, but WebSocket listeners are not supported")
        if name == "rabbitmq_trust_store":
            invalid("plugins", f"lists {name}, which rejects TLS clients without a certificate")
    return sorted({"rabbitmq_management", "rabbitmq_prometheus", "rabbitmq_stream", *names})


def listener_settings(plaintext, tls):
    values = {}
    for prefix, ports in LISTENERS.items():
        for transport, is_open, port in zip(("tcp", "ssl"), (plaintext, tls), ports):
            key = f"{prefix}listeners.{transport}"
            values.update({f"{key}.default": port} if is_open else {key: "none"})
    return values


def select_listeners(is_open):
    """Selects whether the broker accepts clients after its next start."""
    source = "/run/db/listeners." + ("open" if is_open else "closed")
    shutil.copyfile(source, f"{CONFIG}/listeners.conf")


def server_settings(stage):
    values = {
        "cluster_name": env["DB_ENGINE_NAME"],
        "definitions.import_backend": "local_filesystem",
        "definitions.local.path": broker.BOOT_DEFINITIONS,
        "anonymous_login_user": "none",
        "mqtt.allow_anonymous": "false",
        "log.console": "true",
        "log.console.use_colors": "off",
        "log.file": "false",
        WAL_SIZE: default_wal_bytes(),
        "management.tcp.port": 15672,
    }
    if memory := sdk.memory(512 * MIB):
        values["total_memory_available_override_value"] = memory
    if stage == "Required":
        values["management.tcp.ip"] = "127.0.0.1"  # for the verbs
    if stage != "Disabled":
        values["management.ssl.port"] = 15671
        values["ssl_options.bypass_pem_cache"] = "true"  # Renewed certificates apply immediately.
        for prefix in "ssl_options", "management.ssl":
            # Erlang's default is true with verify_peer, but the verbs have no client certificate.
            values[f"{prefix}.fail_if_no_peer_cert"] = "false"
            for key in "certfile", "keyfile":
                values[f"{prefix}.{key}"] = broker.tls_file("server.pem")
    return values


def distribution_options():
    """Members always use mutual TLS, because Erlang cannot mix TLS and plaintext in a cluster."""
    keys = "certfile", "keyfile", "cacertfile"
    files = ", ".join(f'{{{key}, "{broker.MEMBER_KEY}"}}' for key in keys)
    common = files + ", {verify, verify_peer}"
    return (
        f"[{{server, [{common}, {{fail_if_no_peer_cert, true}}]}},\n"
        f" {{client, [{common}, {{server_name_indication, disable}}]}}].\n"
    )


def environment_file():
    distribution = "-proto_dist inet_tls -ssl_dist_optfile /run/db/distribution.config"
    cores = -(-int(env["DB_CPU_MILLIS"] or 0) // 1000)
    values = {
        "HOME": "/run/db/home",
        "ERL_CRASH_DUMP_SECONDS": 0,
        "RABBITMQ_NODENAME": broker.node_name(),
        "RABBITMQ_USE_LONGNAME": "true",
        "RABBITMQ_CONFIG_FILE": "/run/db/rabbitmq.conf",
        "RABBITMQ_CONFIG_FILES": CONFIG,
        "RABBITMQ_ENABLED_PLUGINS_FILE": "/run/db/enabled_plugins",
        "RABBITMQ_MNESIA_BASE": broker.DATA,
        "RABBITMQ_MNESIA_DIR": f"{broker.DATA}/node",
        "RABBITMQ_LOG_BASE": "/run/db/log",
        "RABBITMQ_PID_FILE": "/run/db/rabbitmq.pid",
        "RABBITMQ_SCHEDULER_BIND_TYPE": "u",  # Pods share the cores of a node.
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": distribution + (f" +S {cores}" if cores else ""),
        "RABBITMQ_CTL_ERL_ARGS": f"{distribution} +S 1 {NO_BUSY_WAIT}",
    }
    return "".join(f"export {key}='{value}'\n" for key, value in values.items())


def render():
    values, stage = user_settings(), env["DB_TLS"] or "Disabled"
    limits = resource_limits(values)
    native = {key: it for key, it in values.items() if key not in ("plugins", *limits)}
    listeners = listener_settings(stage != "Required", stage != "Disabled")
    files = {
        "/run/db/rabbitmq.conf": format_conf(server_settings(stage) | native),
        LIMITS_FILE: format_conf(limits),
        "/run/db/listeners.open": format_conf(listeners),
        "/run/db/listeners.closed": format_conf(listener_settings(False, False)),
        "/run/db/enabled_plugins": f"[{','.join(enabled_plugins(values))}].\n",
        "/run/db/distribution.config": distribution_options(),
        "/run/db/rabbitmq-env.conf": environment_file(),
    }
    variables = {
        "DB_SECRETS": env["DB_SECRETS"],
        "RUNNING_UNDER_SYSTEMD": "true",  # The start script then replaces itself with the VM.
        "RABBITMQ_FEATURE_FLAGS": "+khepri_db",  # Read only by a new node.
    }
    output = {
        "argv": ["/db/lib/start"] + ["--bootstrap"] * (env["DB_FOUNDING"] == "true"),
        "env": variables,
        "files": [{"path": path, "content": content} for path, content in files.items()],
    }
    done(output=output)


def apply_default_queue_type():
    """Applies the setting to `/`, which keeps the type that it was created or restored with."""
    wanted = sdk.settings(typed=False).get("default_queue_type") or "classic"
    vhost = broker.get("vhosts", "/")
    if not vhost or vhost.get("default_queue_type") == wanted:
        return False
    metadata = {"description": vhost["description"], "tags": vhost["tags"]}
    broker.put("vhosts", "/", default_queue_type=wanted, **metadata)
    return True


def read_limits(is_changed):
    """Returns the limits in bytes. The HTTP API is cheaper, but lags behind a change."""
    node = {} if is_changed else broker.api("GET", "nodes", broker.node_name()) or {}
    disk, memory = node.get("disk_free_limit"), node.get("mem_limit")
    if disk is None or memory is None:
        status = json.loads(broker.cli("rabbitmqctl", "status", "--formatter", "json"))
        disk, memory = status["disk_free_limit"], status["vm_memory_high_watermark_limit"]
    return {DISK_LIMIT: str(disk), MEMORY_LIMIT: str(memory)}


def apply_limits(limits, has_absolute_watermark):
    """Applies the limits. Returns whether they changed, and the values that the broker reports."""
    if os.path.exists(APPLIED_LIMITS):
        with open(APPLIED_LIMITS) as file:
            applied = json.load(file)
        if applied["limits"] == limits:
            return False, applied["values"]
    with open(LIMITS_FILE) as file:
        is_changed = file.read() != format_conf(limits) or os.path.exists(CHANGING_LIMITS)
    if is_changed:
        # After an interruption, the next call must set the limits whichever values it receives.
        broker.remove_file(APPLIED_LIMITS)
        broker.write_file(CHANGING_LIMITS)
        broker.cli("rabbitmqctl", "set_disk_free_limit", limits[DISK_LIMIT])
        if not has_absolute_watermark:
            broker.cli("rabbitmqctl", "set_vm_memory_high_watermark", limits[MEMORY_LIMIT])
        broker.write_file(LIMITS_FILE, format_conf(limits))
        broker.remove_file(CHANGING_LIMITS)
    values = read_limits(is_changed)
    broker.write_file(APPLIED_LIMITS, json.dumps({"limits": limits, "values": values}))
    return is_changed, values


def served_certificate():
    """Returns the digest of the served certificate, or of the file if the listeners are closed."""
    if broker.is_member() and not os.path.exists(broker.CHANGING_MARKER):
        try:
            pem = ssl.get_server_certificate(("127.0.0.1", 5671), timeout=10)
        except OSError as error:
            raise broker.Unavailable(f"port 5671: {error}") from error
    else:
        with open(broker.tls_file("server.pem")) as file:
            pem = re.search(f"(?s){ssl.PEM_HEADER}.*?{ssl.PEM_FOOTER}", file.read())[0]
    return hashlib.sha256(ssl.PEM_cert_to_DER_cert(pem)).hexdigest()


def reconfigure():
    broker.lock("reconfigure")
    values, output, is_changed = user_settings(), {}, False
    limits = resource_limits(values)
    broker.write_file(MINIMUM_MEMORY, f"{minimum_memory(values, float(limits[MEMORY_LIMIT]))}\n")
    has_absolute_watermark = ABSOLUTE_MEMORY_LIMIT in values
    if has_absolute_watermark and MEMORY_LIMIT in values:
        sdk.warn(f"{MEMORY_LIMIT} has no effect, because {ABSOLUTE_MEMORY_LIMIT} is set.")
    if broker.is_listening(15672):
        is_changed, output["values"] = apply_limits(limits, has_absolute_watermark)
    elif broker.is_member() and not os.path.exists(broker.CHANGING_MARKER):
        sdk.later("RabbitMQ is not running")
    else:
        broker.remove_file(APPLIED_LIMITS)
        broker.write_file(LIMITS_FILE, format_conf(limits))
    if env["DB_TLS"] not in ("", "Disabled"):
        output["certificate"] = served_certificate()
    done(is_changed, output)

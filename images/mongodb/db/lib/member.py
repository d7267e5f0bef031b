"""The verbs `prepare` and `render`, which do not need the driver."""

import os

from lock_limits import MAX_PAUSE
from sdk import done, dump, env, holds, memory, settings, warn

VOLUME = "/var/lib/mongodb"
DATA = f"{VOLUME}/db"
STALE = "/run/db/stale"  # in memory, so a new pod decides again; see `stop-if-stale`
SET = env["DB_ENGINE_NAME"]
MODES = {"Allowed": "allowTLS", "Preferred": "preferTLS", "Required": "requireTLS"}
CACHE_SIZE = "storage.wiredTiger.engineConfig.cacheSizeGB"
OPLOG_SIZE, OPLOG_HOURS = "replication.oplogSizeMB", "storage.oplogMinRetentionHours"


def prepare():
    """Reports an empty volume as `fresh`, so that `clone` removes any remaining vote."""
    if os.path.exists(STALE):
        holds("stale", "the primary's oplog no longer has the writes that this member needs")
    files = set(os.listdir(DATA)) if os.path.isdir(DATA) else set()
    if not files:
        holds("fresh")
    # Files can be missing after an interrupted first start. mongod recovers from that.
    is_complete = {"WiredTiger", "WiredTiger.turtle", "storage.bson"} <= files
    if not is_complete and env["DB_SELF_STATE"] in ("joined", "leaving"):
        holds("unreadable", f"required WiredTiger files are missing from {DATA}")
    holds("existing")


def live():
    """Returns the settings that apply without a restart. The oplog defaults to 5% of the volume."""
    values, volume = settings("live"), int(env["DB_VOLUME_BYTES_DATA"] or 0) >> 20
    size = values[OPLOG_SIZE] or max(990, volume // 20)
    if 0 < volume < 2 * size:
        warn(
            f"{OPLOG_SIZE} is {size}, more than half of the volume, so the oplog can fill the "
            "volume and stop the member. Increase spec.storage.size"
        )
    return {**values, OPLOG_SIZE: size}


def defaults(limit):
    """Returns the computed and undeclared defaults, which users can override."""
    values = {
        CACHE_SIZE: max(0.25, round(limit * 0.4 / 2**30, 2)) if limit else None,
        # How long a stopping member waits for a new primary while it redirects clients.
        "setParameter.shutdownTimeoutMillisForSignaledShutdown": 5000,
        "setParameter.enableDetailedConnectionHealthMetricLogLines": False,  # logs every poll
    }
    if 0 < limit < 2 << 30:
        # All members build an index at the same time, and again after a crash. With the default
        # limits, small members all run out of memory together and never recover.
        values |= {
            "setParameter.maxNumActiveUserIndexBuilds": 1,
            "setParameter.maxIndexBuildMemoryUsageMegabytes": max(50, limit // 10 >> 20),
            "setParameter.replBatchLimitBytes": 16 << 20,
        }
    if env["DB_TLS"] in MODES:
        values["net.tls.disabledProtocols"] = "TLS1_0,TLS1_1"
        values["setParameter.suppressNoTLSPeerCertificateWarning"] = True
    return values


def render():
    limit = memory(512 << 20)
    # mongod converts each string to the type of its option.
    configured = {key: it for key, it in settings(typed=False).items() if it is not None}
    # Only warn: the memory limit may have been lowered, and a refusal would keep the member down.
    if limit and float(configured.get(CACHE_SIZE, 0)) * 2**30 > (limit - (128 << 20)) * 0.7:
        warn(
            f"{CACHE_SIZE} leaves too little memory for connections and queries, so the member "
            "can run out of memory. Lower the setting or raise the memory limit"
        )
    configuration = defaults(limit) | configured | live()
    del configuration[MAX_PAUSE]
    configuration |= {
        "net.bindIpAll": True,
        "net.ipv6": True,
        "net.unixDomainSocket.enabled": False,
        "net.maxIncomingConnectionsOverride": ["127.0.0.1"],  # exempts verbs from the limit
        "replication.replSetName": SET,
        "security.keyFile": "/run/db/keyfile",
        "storage.dbPath": DATA,
        "setParameter.authenticationMechanisms": "SCRAM-SHA-256",
        "setParameter.enableLocalhostAuthBypass": False,
    }
    if mode := MODES.get(env["DB_TLS"]):
        configuration |= {
            "net.tls.mode": mode,
            "net.tls.certificateKeyFile": f"{env['DB_SECRETS']}/tls/server.pem",
            "net.tls.CAFile": f"{env['DB_SECRETS']}/tls/ca.crt",
            # Clients authenticate with a password, and members with the key file.
            "net.tls.allowConnectionsWithoutCertificates": True,
            "setParameter.tlsWithholdClientCertificate": True,
        }
    configuration["setParameter"] = {
        key.removeprefix("setParameter."): configuration.pop(key)
        for key in list(configuration)
        if key.startswith("setParameter.")
    }
    files = [
        {"path": "/run/db/mongod.conf", "content": dump(configuration)},  # JSON is YAML
        {"path": "/run/db/advertised", "content": env["DB_SELF_ADVERTISED"] + "\n"},
        {"path": "/run/db/keyfile", "content": "${secret:peer}"},
    ]
    from_backup = dump(env["DB_VOLUME_RESTORED"] == env["DB_FOUNDING"] == "true")
    variables = {"FROM_BACKUP": from_backup, "STAGE": env["DB_TLS"]}
    done(output={"argv": ["/db/lib/start"], "env": variables, "files": files})

"""Per-member verbs. Polls use `hello`, which needs no authentication. They avoid the driver,
because importing it would cost more than the rest of the poll."""

import os
from _socket import SOCK_STREAM, getaddrinfo, socket
from _thread import start_new_thread
from io import BytesIO
from time import monotonic, sleep

from sdk import done, dump, env, holds, memory, report, settings

DATA = "/data/db"
# These files are in memory, so a new pod decides again. See `stop-if-stale`.
NOT_IN_SYNC, STALE = "/run/db/not-in-sync", "/run/db/stale"
SET = env["DB_ENGINE_NAME"]
# Wire message for {hello: 1, $db: "admin"}: length, zero IDs, opcode, no flags and the document.
HELLO = (
    b"\x34\0\0\0" + bytes(8) + b"\xdd\x07\0\0" + bytes(5) + b"\x1f\0\0\0"
    b"\x10hello\0\x01\0\0\0\x02$db\0\x06\0\0\0admin\0\0"
)
SIZES = {1: 8, 7: 12, 8: 1, 9: 8, 10: 0, 16: 4, 17: 8, 18: 8}  # bytes per BSON type
MODES = {"Allowed": "allowTLS", "Preferred": "preferTLS", "Required": "requireTLS"}


def decode(stream):
    """Decodes a BSON document. Values other than documents, arrays and strings become integers."""
    document = {}
    stream.read(4)
    while kind := stream.read(1)[0]:
        key = b"".join(iter(lambda: stream.read(1), b"\0")).decode()
        if kind in (3, 4):
            value = decode(stream)
        elif kind == 2:
            value = stream.read(int.from_bytes(stream.read(4), "little"))[:-1].decode()
        else:
            size = SIZES[kind] if kind in SIZES else int.from_bytes(stream.read(4), "little") + 1
            value = int.from_bytes(stream.read(size), "little", signed=kind == 18)
        document[key] = value
    return document


class Socket(socket):
    """A socket that supports weak references, which the TLS layer requires."""


def dial(host):
    # Pass bytes: for a str, Python imports the IDNA codec, which is too slow for a poll.
    family, *_, address = getaddrinfo(host.encode(), 27017, 0, SOCK_STREAM)[0]
    connection = Socket(family)
    connection.settimeout(3)
    connection.connect(address)
    return connection


def encrypt(connection):
    """Starts TLS without verifying the certificate, because nothing secret is sent. Importing `ssl`
    is too slow for a poll."""
    from _ssl import CERT_NONE, PROTOCOL_TLS_CLIENT, _SSLContext

    context = _SSLContext(PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, CERT_NONE
    stream = context._wrap_socket(connection, False)
    stream.do_handshake()
    return stream


def certificate():
    connection = dial("127.0.0.1")  # the TLS stream does not keep the socket alive
    return encrypt(connection).getpeercert(True)


def hello(host="127.0.0.1"):
    connection = dial(host)
    send, receive = connection.send, connection.recv
    if env["DB_TLS"] in ("Preferred", "Required"):
        stream = encrypt(connection)
        send, receive = stream.write, stream.read
    send(HELLO)
    answer = b""
    while len(answer) < 4 or len(answer) < int.from_bytes(answer[:4], "little"):
        part = receive(65536)
        if not part:
            raise ConnectionResetError("mongod closed the connection")
        answer += part
    return decode(BytesIO(answer[21:]))


def role():
    try:
        reply = hello()
    except OSError:
        reply = {}
    is_primary, last = bool(reply.get("isWritablePrimary")), {}
    if written := reply.get("lastWrite", {}).get("opTime"):
        last = {"term": max(written["t"], 0), "position": {"offset": written["ts"]}}
    name = "leader" if is_primary else "follower" if reply.get("secondary") else "unknown"
    done(output={"role": name, "writable": is_primary, **last})


def remove_if_serving(host, down):
    try:
        reply = hello(host.rsplit(":", 1)[0])
    except OSError:
        return
    if reply.get("isWritablePrimary") or reply.get("secondary"):
        down.remove(host)


def health():
    try:
        reply = hello()
    except ConnectionRefusedError:
        report("unknown", "Loading", "mongod is still loading its data", "starting")
    except OSError as error:
        report("unknown", "NoAnswer", str(error), "hung")
    if not reply["ok"]:
        report("unknown", "Stopping", reply["errmsg"])
    if "setName" not in reply:
        report("unknown", "NotAMember", "mongod is not a member of a replica set")
    if not reply["isWritablePrimary"] and not reply["secondary"]:
        open(NOT_IN_SYNC, "w").close()
        report(
            "unknown",
            "NotInSync",
            "the member's replica set state is not PRIMARY or SECONDARY. Check its state with "
            "rs.status()",
        )
    if "primary" not in reply:
        report(
            "noQuorum",
            "NoPrimary",
            "the replica set has no primary. A majority of members must be able to reach each "
            "other",
        )
    # The primary checks the other members. It uses threads because DNS lookups can hang.
    down = {*reply["hosts"].values()} - {reply["me"]} if reply["isWritablePrimary"] else ()
    for host in list(down):
        start_new_thread(remove_if_serving, (host, down))
    end = monotonic() + 1.5
    while down and monotonic() < end:
        sleep(0.02)
    if down:
        report(
            "degraded",
            "MembersMissing",
            f"these members are not available as PRIMARY or SECONDARY: {', '.join(down)}",
        )
    report("ok")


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
    """Returns the settings that apply without a restart. The oplog size defaults to 5% of the
    volume, as in MongoDB, and is capped at half of it."""
    values, volume = settings("live"), int(env["DB_VOLUME_BYTES_DATA"] or 0) >> 20
    size = min(values["oplogSizeMB"] or volume // 20, volume // 2)
    return {**values, "oplogSizeMB": max(990, size)}


def render():
    limit, configured = memory(512 << 20), settings()
    cache = configured["cacheSizeGB"] or limit * 0.4 / 2**30
    if limit:  # cap the value: rejecting it during a restart would take down a healthy member
        cache = min(cache, (limit - (128 << 20)) * 0.7 / 2**30)
    compressor, parameters = configured["wiredTigerCollectionBlockCompressor"], live()
    size, hours = parameters.pop("oplogSizeMB"), parameters.pop("oplogMinRetentionHours")
    parameters |= {
        "enableLocalhostAuthBypass": False,
        "authenticationMechanisms": "SCRAM-SHA-256",
        # How long a stopping member waits for a new primary while it redirects clients.
        "shutdownTimeoutMillisForSignaledShutdown": 5000,
        "enableDetailedConnectionHealthMetricLogLines": False,  # several lines per poll
    }
    if 0 < limit < 2 << 30:
        # All members build an index at the same time, and again after a crash. With the default
        # limits, small members all run out of memory together and never recover.
        parameters["maxNumActiveUserIndexBuilds"] = 1
        parameters["maxIndexBuildMemoryUsageMegabytes"] = max(50, limit // 10 >> 20)
        parameters["replBatchLimitBytes"] = 16 << 20
    configuration = {
        "net.bindIpAll": True,
        "net.ipv6": True,
        "net.unixDomainSocket.enabled": False,
        "net.maxIncomingConnections": configured["maxIncomingConnections"],
        "net.maxIncomingConnectionsOverride": ["127.0.0.1"],  # exempts verbs from the limit
        "net.compression.compressors": configured["networkMessageCompressors"],
        "operationProfiling.slowOpThresholdMs": configured["slowOpThresholdMs"],
        "replication.replSetName": SET,
        "replication.oplogSizeMB": size,
        "security.keyFile": "/run/db/keyfile",
        "storage.dbPath": DATA,
        "storage.oplogMinRetentionHours": hours,
        "storage.wiredTiger.engineConfig.cacheSizeGB": max(0.25, round(cache, 2)),
        "storage.wiredTiger.collectionConfig.blockCompressor": compressor,
        "setParameter": parameters,
    }
    if mode := MODES.get(env["DB_TLS"]):
        configuration |= {
            "net.tls.mode": mode,
            "net.tls.certificateKeyFile": f"{env['DB_SECRETS']}/tls/server.pem",
            "net.tls.CAFile": f"{env['DB_SECRETS']}/tls/ca.crt",
            "net.tls.disabledProtocols": "TLS1_0,TLS1_1",
            # Clients authenticate with a password, and members with the key file.
            "net.tls.allowConnectionsWithoutCertificates": True,
        }
        parameters["tlsWithholdClientCertificate"] = True
        parameters["suppressNoTLSPeerCertificateWarning"] = True
    files = [
        {"path": "/run/db/mongod.conf", "content": dump(configuration)},  # JSON is YAML
        {"path": "/run/db/advertised", "content": env["DB_SELF_ADVERTISED"] + "\n"},
        {"path": "/run/db/keyfile", "content": "${secret:peer}"},
    ]
    from_backup = dump(env["DB_VOLUME_RESTORED"] == env["DB_FOUNDING"] == "true")
    variables = {"FROM_BACKUP": from_backup, "STAGE": env["DB_TLS"]}
    done(output={"argv": ["/db/lib/start"], "env": variables, "files": files})

"""The verbs of one member. Polls ask by `hello`, which needs no password, and without a driver:
loading one would cost more than all the rest."""

import os
from _socket import SOCK_STREAM, getaddrinfo, socket
from _thread import start_new_thread
from io import BytesIO
from time import monotonic, sleep

from sdk import done, dump, env, holds, memory, report, settings

DATA = "/data/db"
SET = env["DB_ENGINE_NAME"]
# MongoDB's message {hello: 1, $db: "admin"}: its length, no ids, its kind, no flags, the document.
HELLO = (
    b"\x34\0\0\0" + bytes(8) + b"\xdd\x07\0\0" + bytes(5) + b"\x1f\0\0\0"
    b"\x10hello\0\x01\0\0\0\x02$db\0\x06\0\0\0admin\0\0"
)
SIZES = {1: 8, 7: 12, 8: 1, 9: 8, 10: 0, 16: 4, 17: 8, 18: 8}  # of BSON's types, in bytes
MODES = {"Allowed": "allowTLS", "Preferred": "preferTLS", "Required": "requireTLS"}


def decode(stream):
    """A BSON document. All but documents and texts becomes a number."""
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
    """One that TLS can refer to."""


def dial(host):
    # As bytes: for a text Python loads its rules of international names, which are dear for a poll.
    family, *_, address = getaddrinfo(host.encode(), 27017, 0, SOCK_STREAM)[0]
    connection = Socket(family)
    connection.settimeout(3)
    connection.connect(address)
    return connection


def encrypt(connection):
    """Without a look at the certificate: nothing secret is sent. `ssl` is too dear for a poll."""
    from _ssl import CERT_NONE, PROTOCOL_TLS_CLIENT, _SSLContext

    context = _SSLContext(PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, CERT_NONE
    stream = context._wrap_socket(connection, False)
    stream.do_handshake()
    return stream


def certificate():
    connection = dial("127.0.0.1")  # a stream does not keep it open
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
            raise ConnectionResetError("the server closes the connection")
        answer += part
    return decode(BytesIO(answer[21:]))


def role():
    try:
        told = hello()
    except OSError:
        told = {}
    is_primary, last = bool(told.get("isWritablePrimary")), {}
    if written := told.get("lastWrite", {}).get("opTime"):
        last = {"term": max(written["t"], 0), "position": {"offset": written["ts"]}}
    name = "leader" if is_primary else "follower" if told.get("secondary") else "unknown"
    done(output={"role": name, "writable": is_primary, **last})


def strike_if_serving(host, down):
    try:
        told = hello(host.rsplit(":", 1)[0])
    except OSError:
        return
    if told.get("isWritablePrimary") or told.get("secondary"):
        down.remove(host)


def health():
    try:
        told = hello()
    except ConnectionRefusedError:
        report("unknown", "Loading", "the server reads its data", "starting")
    except OSError as error:
        report("unknown", "NoAnswer", str(error), "hung")
    if not told["ok"]:
        report("unknown", "Stopping", told["errmsg"])
    if "setName" not in told:
        report("unknown", "NotAMember", "the server is in no replica set")
    if not told["isWritablePrimary"] and not told["secondary"]:
        report("unknown", "NotInSync", "the member copies data, recovers or was removed")
    if "primary" not in told:
        report("noQuorum", "NoPrimary", "a majority of the members must reach each other")
    # The primary looks after the others, in threads: a name server that is silent takes its time.
    down = {*told["hosts"].values()} - {told["me"]} if told["isWritablePrimary"] else ()
    for host in list(down):
        start_new_thread(strike_if_serving, (host, down))
    end = monotonic() + 1.5
    while down and monotonic() < end:
        sleep(0.02)
    if down:
        report("degraded", "MembersMissing", f"not serving: {', '.join(down)}")
    report("ok")


def prepare():
    """Always `fresh` when empty: then `clone` ends the vote that the member may still have."""
    files = set(os.listdir(DATA)) if os.path.isdir(DATA) else set()
    if not files - {"set"}:  # a file of older images
        holds("fresh")
    # A first start may have been cut off: the server goes on from there.
    is_whole = {"WiredTiger", "WiredTiger.turtle", "storage.bson"} <= files
    if not is_whole and env["DB_SELF_STATE"] in ("joined", "leaving"):
        holds("unreadable", f"files of {DATA} are missing")
    holds("existing")


def live():
    """The settings that change while the server runs, and the size of the oplog: at most half of
    the volume, by default 5 %, as the server itself has it."""
    values, volume = settings("live"), int(env["DB_VOLUME_BYTES_DATA"] or 0) >> 20
    size = min(values["oplogSizeMB"] or volume // 20, volume // 2)
    return {**values, "oplogSizeMB": max(990, size)}


def render():
    limit, given = memory(512 << 20), settings()
    cache = given["cacheSizeGB"] or limit * 0.4 / 2**30
    if limit:  # refused here, at a restart, it would cost a member that was well
        cache = min(cache, (limit - (128 << 20)) * 0.7 / 2**30)
    compressor, parameters = given["wiredTigerCollectionBlockCompressor"], live()
    size, hours = parameters.pop("oplogSizeMB"), parameters.pop("oplogMinRetentionHours")
    parameters |= {
        "enableLocalhostAuthBypass": False,
        "authenticationMechanisms": "SCRAM-SHA-256",
        # A member that stops waits so long for a successor, and tells clients to go elsewhere.
        "shutdownTimeoutMillisForSignaledShutdown": 5000,
        "enableDetailedConnectionHealthMetricLogLines": False,  # several for each poll
    }
    if 0 < limit < 2 << 30:
        # All members build an index at the same time, and again after a crash: with the server's
        # own limits a small set runs out of memory as one, and does not come back.
        parameters["maxNumActiveUserIndexBuilds"] = 1
        parameters["maxIndexBuildMemoryUsageMegabytes"] = max(50, limit // 10 >> 20)
        parameters["replBatchLimitBytes"] = 16 << 20
    configuration = {
        "net.bindIpAll": True,
        "net.ipv6": True,
        "net.unixDomainSocket.enabled": False,
        "net.maxIncomingConnections": given["maxIncomingConnections"],
        "net.maxIncomingConnectionsOverride": ["127.0.0.1"],  # no number of clients keeps verbs out
        "net.compression.compressors": given["networkMessageCompressors"],
        "operationProfiling.slowOpThresholdMs": given["slowOpThresholdMs"],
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
            # All log in by a password, members by their key file.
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

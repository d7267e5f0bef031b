"""Per-member verbs, which query servers with four-letter commands. To keep polls cheap, this module
uses `_socket`, which loads in half the time of `socket`."""

import os
import time
from _socket import SOCK_STREAM, getaddrinfo, socket

import sdk
from sdk import done, env, holds, members, settings

DATA = "/data/zookeeper"
SERVER = f"server.{env['DB_SELF_NUMERIC_ID']}"  # this member's key in the dynamic configuration
STAGE, FILES = env["DB_TLS"], f"{env['DB_SECRETS']}/tls"
SPEAKS_TLS = STAGE in ("Preferred", "Required")
MISMATCHES_AT_START = "/run/db/digest-mismatches"  # removed by `start`
ELECTION_START = "/run/db/election-start"  # removed by `start`
ELECTION_TIMEOUT_SECONDS = 30
# Java needs 80 MiB outside the heap with TLS. Verbs and the agent need 32 MiB.
OUTSIDE_HEAP = 112 << 20
SMALLEST_HEAP = 48 << 20


def content(path):
    try:
        with open(path, encoding="utf-8") as file:
            return file.read()
    except FileNotFoundError:
        return None


def line(one):
    return f"server.{one['number']}={one['name']}:2888:3888:participant\n"


def parse(text):
    """Parses lines of the form `KEY=VALUE`, `KEY: VALUE` or `KEY<tab>VALUE`."""
    lines = text.replace(": ", "=").replace("\t", "=").splitlines()
    return dict(line.partition("=")[::2] for line in lines)


def is_encrypted(host):
    """The local server accepts plaintext on loopback in every TLS stage."""
    return SPEAKS_TLS and host != "127.0.0.1"


def reach(host, port, seconds):
    if port == 2181 and is_encrypted(host):
        import tls

        return tls.connect(host, seconds)
    # Pass bytes, because a string makes Python load the IDNA codec, which is slow for a poll.
    family, *_, address = getaddrinfo(host.encode(), port, 0, SOCK_STREAM)[0]
    connection = socket(family)
    connection.settimeout(seconds)
    connection.connect(address)
    return connection


def exchange(text, port, host="127.0.0.1", seconds=2):
    connection = reach(host, port, seconds)
    try:
        connection.send(text.encode())
    except BrokenPipeError:  # a connection reset that is noticed late
        raise ConnectionResetError from None
    answer = b"".join(iter(lambda: connection.recv(65536), b""))
    if not answer:
        raise ConnectionResetError
    return answer.decode()


def ask(word, *where):
    """Runs a four-letter command. The response has no values if the server has no leader."""
    return parse(exchange(word, 2181, *where))


def mode_from_metrics(host="127.0.0.1"):
    """Reads the mode of a server at `maxCnxns` from the metrics port, which has no such limit."""
    page = exchange("GET /metrics HTTP/1.0\r\n\r\n", 7000, host)
    modes = ("leader", "follower")
    return next((mode for mode in modes if f'memberType="{mode.title()}"' in page), None)


def is_serving(host):
    try:
        return "Mode" in ask("srvr", host, 1)
    except ConnectionResetError:
        return bool(mode_from_metrics(host))
    except OSError:
        return False


def reaches_majority():
    """Whether a majority of the voters is reachable, in any state."""
    voters = [one["name"] for one in members() if one["state"] in ("joined", "leaving")]
    reached = 0
    for name in voters:
        try:
            exchange("srvr", 2181, name, 0.4)
        except ConnectionResetError:
            pass  # reachable, but at its connection limit
        except OSError:
            continue
        reached += 1
    return reached * 2 > len(voters)


def has_quorum_connection():
    """Whether a leader and a follower are connected. Their synchronization can take long."""
    tables = (content(f"/proc/net/{name}") or "" for name in ("tcp", "tcp6"))
    rows = (row.split()[1:4] for table in tables for row in table.splitlines())
    port, established = f":{2888:04X}", "01"
    return any(state == established and port in (own[-5:], peer[-5:]) for own, peer, state in rows)


def election_seconds(is_electing):
    """Returns for how long every poll has found the server in an election."""
    started = content(ELECTION_START)
    if bool(started) != is_electing:
        with open(ELECTION_START, "w", encoding="utf-8") as file:
            file.write(str(time.monotonic()) if is_electing else "")
    return time.monotonic() - float(started) if started and is_electing else 0


def role():
    """Voters that follow a leader accept writes. Non-voters are observers."""
    try:
        stats = ask("srvr")
        is_voter = SERVER in ask("conf")
    except ConnectionResetError:
        mode = mode_from_metrics()
        done(output={"role": mode or "unknown", "writable": bool(mode)})
    except OSError:
        stats = {}
    if "Mode" not in stats:
        done(output={"role": "unknown", "writable": False})
    zxid = int(stats["Zxid"], 16)
    state = {"role": stats["Mode"] if is_voter else "observer", "writable": is_voter}
    done(output={**state, "term": zxid >> 32, "position": {"offset": zxid}})


def has_digest_mismatch(metrics):
    """Whether a transaction has caused a digest mismatch since the server began to serve.

    Replaying a log with repeated transactions counts mismatches, although the data ends up equal.
    Data that does differ is counted again with every later transaction. The leader computes the
    digests, so followers count the mismatches.
    """
    if "zk_digest_mismatches_count" not in metrics:
        return False
    count, uptime = int(metrics["zk_digest_mismatches_count"]), int(metrics["zk_uptime"])
    at_start, last_uptime = map(int, (content(MISMATCHES_AT_START) or f"{count} 0").split())
    if uptime < last_uptime:  # The server has synchronized with a leader again.
        at_start = count
    with open(MISMATCHES_AT_START, "w", encoding="utf-8") as file:
        file.write(f"{at_start} {uptime}")
    return count > at_start


def minimum_memory(heap=None):
    """Returns the lowest memory limit in bytes for the setting `heap`, which may be unset."""
    return int(heap or SMALLEST_HEAP) + OUTSIDE_HEAP


def report(*args, **fields):
    """Exits `health`. The operator refuses to lower the memory limit below the reported minimum."""
    sdk.report(
        *args, **fields, minimumMemoryBytes=minimum_memory(settings(typed=False).get("heap"))
    )


def health():
    try:
        stats = ask("srvr")
        mode = stats.get("Mode")
        voters = [key for key in ask("conf") if key.startswith("server.")]
        numbers = ask("mntr") if mode else {}
        is_inconsistent = has_digest_mismatch(numbers)
    except ConnectionRefusedError:
        report("unknown", "Loading", "ZooKeeper is loading its data", "starting")
    except ConnectionError:
        cluster = "degraded" if mode_from_metrics() else "unknown"
        report(
            cluster,
            "TooManyConnections",
            "ZooKeeper is rejecting new connections. Increase spec.config.maxCnxns",
        )
    except OSError as error:
        report("unknown", "NoAnswer", str(error), "hung")
    can_elect = not mode and reaches_majority()
    # A server never checks which peer has accepted an election connection. After a stale DNS
    # response, it attributes votes to the wrong peer for as long as that connection is open.
    if election_seconds(can_elect and not has_quorum_connection()) > ELECTION_TIMEOUT_SECONDS:
        why = "the server finds no leader, although a majority of the members is reachable"
        report("unknown", "ElectionStuck", why, "hung")
    if can_elect:
        report("unknown", "NoLeaderYet", "leader election or sync is in progress", "starting")
    if not mode:
        why = (
            "the ensemble has no leader. A majority of the members must be able to reach each other"
        )
        report("noQuorum", "NoLeader", why, "starting")
    if SERVER not in voters:
        report("unknown", "NotAMember", "the server follows the leader but is not a voting member")
    synced = int(numbers.get("zk_synced_followers", len(voters))) + 1
    if synced < len(voters):
        report("degraded", "MembersMissing", f"only {synced} of {len(voters)} members are in sync")
    if is_inconsistent:
        report(
            "degraded",
            "DigestMismatch",
            "the data digest differs between members, so their data is inconsistent",
        )
    if STAGE != "Disabled":  # polls still succeed when the TLS port is at its limit
        with open("/run/db/settings", encoding="utf-8") as file:
            if 0 < int(parse(file.read()).get("maxCnxns", 0)) < int(stats["Connections"]):
                report(
                    "degraded",
                    "TooManyConnections",
                    "connection limit reached. Increase spec.config.maxCnxns",
                )
    report("ok")


def reconfigure():
    """Only certificates are reloaded. Settings and TLS stages need a restart."""
    if STAGE == "Disabled":
        done(output={"values": {}})
    import tls

    done(output={"values": {}, "certificate": tls.certificate()})


def head(path):
    with open(path, "rb") as file:
        return file.read(16).strip(b"\0")


def stored(name):
    """Files on the volume whose names end in a hexadecimal number, the newest last."""
    from glob import glob  # imported here to keep polls cheap

    found = glob(f"{DATA}/{name}.[0-9a-f]*")
    # A crash can leave an incomplete temporary file.
    whole = (path for path in found if not path.endswith(".tmp"))
    return sorted(whole, key=lambda path: (len(path), path))


def prepare():
    snapshots, logs = stored("version-2/snapshot"), stored("version-2/log")
    # A full disk leaves the newest log without a header. It holds nothing, and the server would
    # not start with it (ZOOKEEPER-2332).
    if logs and not head(logs[-1]):
        os.unlink(logs.pop())
    if not any(map(head, snapshots)):
        is_used = logs or env["DB_VOLUME_STARTED"] == "true"
        holds("unreadable" if is_used else "fresh", "the data directory contains no snapshot")
    if env["DB_SELF_STATE"] in ("joined", "leaving") and SERVER not in newest_list():
        holds("retired", "this member was removed from the ensemble")
    holds("existing")


def newest_list():
    """Returns the newest dynamic configuration found on the volume or on any reachable member."""
    lists = [{SERVER: "assumed until a configuration is found"}]
    for path in stored("conf/zoo.cfg.dynamic"):
        with open(path, encoding="utf-8") as file:
            lists.append({**parse(file.read()), "version": path.split(".")[-1]})
    for one in members():
        try:
            lists.append(ask("conf", one["name"], 1))
        except OSError:
            pass  # an unreachable member is no evidence of a removal
    return max(lists, key=lambda known: int(known.get("version", "0"), 16))


def tls_settings():
    if STAGE == "Disabled":
        return []
    with open("/db/lib/tls.cfg", encoding="utf-8") as file:
        return [
            file.read().format(files=FILES),
            "clientPortAddress=127.0.0.1\n" if STAGE == "Required" else "",
            f"portUnification={str(STAGE != 'Required').lower()}\n",
            f"sslQuorum={str(SPEAKS_TLS).lower()}\n",
        ]


def render():
    import config

    java, lines = config.render()
    is_bootstrap = env["DB_FOUNDING"] == "true"
    states = () if is_bootstrap else ("joined", "leaving")
    listed = [
        line(one) for one in members() if one["id"] == env["DB_SELF_ID"] or one["state"] in states
    ]
    if len(listed) == 1 and not is_bootstrap:
        listed = []  # a server that lists only itself would form a separate ensemble
    lines += tls_settings()
    with open("/db/lib/jaas.conf", encoding="utf-8") as file:
        files = {"/run/db/jaas.conf": file.read()}
    files |= {"/run/db/settings": "".join(lines), "/run/db/members": "".join(listed)}
    files = [{"path": path, "content": text} for path, text in files.items()]
    if is_bootstrap:  # This file allows a server without data to vote.
        files.append({"path": f"{DATA}/initialize", "content": "", "owner": "engine"})
    # `start` writes the file myid, because it may have to free space on the volume first.
    variables = {"RESTORED": env["DB_VOLUME_RESTORED"], "SERVER_ID": env["DB_SELF_NUMERIC_ID"]}
    done(output={"argv": ["/db/lib/start", *java], "env": variables, "files": files})

"""Lifecycle verbs. They call the server's control socket (build/Backlot.java) and derive their
progress from the current state of the ring."""

import os
from _socket import AF_UNIX, SHUT_WR, socket
from json import dumps, loads
from time import time

import link
import relocation
from live import LIVE
from others import SELF, peers, remote_host_ids
from sdk import done, env, fail, holds, later, member_key, members, memory, pending
from sdk import refuse, report, request, run, secret, settings, table, wait_for_room

DATA = "/data/cassandra"
KEY = "/run/db/peer.pem"
HOST = f"{DATA}/host"  # this volume's host ID
EXPORTER = "-javaagent:/opt/cassandra/jmx_prometheus_javaagent-1.0.1.jar=9404:/db/lib/metrics.yaml"
OWN = ("app", "backlot_restore", "system_auth", "system_distributed", "system_traces")
COPIES = "replication = {'class': 'NetworkTopologyStrategy', 'dc1': %d}"
SHARE = int(env.get("DB_PARAM_SHARE", 0))
# Start time of the operation in milliseconds. The caller passes it back with each call.
BEGUN = env.get("DB_PARAM_HANDLE") or str(int(time() * 1000))


def send_request(*words):
    control = socket(AF_UNIX)
    control.settimeout(int(env["DB_DEADLINE_SECONDS"]) * 0.8)
    control.connect("/run/db/backlot")
    control.sendall(dumps(words).encode() + b"\n")
    return control


def reply(*words):
    control = send_request(*words)
    return loads(b"".join(iter(lambda: control.recv(65536), b"")))


def ask(*words):
    answer = reply(*words)
    if "error" in answer:
        in_progress(f"{words[0]}: {answer['error']}")
    return answer["value"]


def cql(statement, user=""):
    return [loads(row) for row in ask("cql", user, statement)]


def in_progress(note):
    pending(note, handle=BEGUN)


def mode():
    return ask("getOperationMode") or "STARTING"


def ring():
    """Maps host IDs to whether they are up."""
    return ask("hosts")


def settled():
    """Returns the ring. Retries later unless this member is in it and none joins or leaves."""
    if mode() != "NORMAL" or ask("isMoving"):
        later("waiting for a member to finish joining or leaving the Cassandra ring")
    return ring()


def role():
    try:
        now, is_open = mode(), bool(ask("isNativeTransportRunning")) and not ask("isFenced")
    except OSError:
        now, is_open = "STARTING", False
    name = {"NORMAL": "peer", "STARTING": "unknown"}.get(now, "observer")
    done(output={"role": name, "writable": is_open})


def health():
    try:
        now = mode()
    except TimeoutError:
        report("unknown", "NoAnswer", "Cassandra is not responding", "hung")
    except OSError:  # the socket does not exist yet
        now = "STARTING"
    if now == "STARTING":
        report("unknown", "Loading", "Cassandra is still loading its data", "starting")
    if link.is_unseeded():  # it started from the outdated view on its volume
        report("unknown", "NotSeeded", link.UNSEEDED, ready=False)
    if link.note("closed"):
        why = (
            "waiting for all members of the replica Database to stream their data from the "
            "source. If the DatabaseLink was deleted before the copy finished, recreate this "
            "Database, which discards the incomplete copy"
        )
        report("unknown", "WaitingForData", why, ready=False)
    if now != "NORMAL" or not ask("isNativeTransportRunning"):
        report(
            "unknown",
            "NotServing",
            f"Cassandra is not accepting clients (operation mode: {now.lower()})",
            ready=False,
        )
    relocation.record_addresses()
    up = list(ring().values())
    message = f"only {sum(up)} of {len(up)} members are up"
    if sum(up) <= len(up) // 2:  # requests that need fewer replicas still succeed
        report("noQuorum", "MembersMissing", message, ready=True)
    if ask("isDiskFull"):  # An intact ring stays "ok", because adding a member is one remedy.
        cluster = "ok" if all(up) and not ask("schemasDiffer") else "degraded"
        report(cluster, "WritesBlocked", "the volume is nearly full; raise spec.storage.size")
    if not all(up):
        report("degraded", "MembersMissing", message)
    if ask("schemasDiffer"):
        report("degraded", "SchemasDiffer", "members have not reached schema agreement yet")
    report("ok")


def prepare():
    import subprocess  # imported here to keep polled verbs fast

    member_key(KEY)
    # Use a self-signed certificate, which also serves as the truststore.
    command = ["openssl", "req", "-x509", "-days", "36500", "-key", KEY, "-subj", "/CN=peer"]
    certificate = subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout.decode()
    with open(KEY, encoding="ascii") as file:
        key = file.read().partition("-----BEGIN CERTIFICATE")[0]
    with open(KEY, "w", encoding="ascii") as file:
        file.write(key + certificate)
    relocation.refuse_copy(KEY)
    is_used, host = env["DB_VOLUME_STARTED"] == "true", env["DB_SELF_ENGINE_ID"]
    link.write_config()
    if is_used and link.is_unseeded():
        holds("foreign", link.UNSEEDED)
    if link.note("closed"):  # a guest that waits for its data
        wait_for_room(DATA)
        holds("existing")
    if not os.path.exists(f"{DATA}/data/system"):
        if not is_used:
            link.learn_site()
        if not is_used and host and host in remote_host_ids():
            refuse(
                (
                    SELF,
                    f"its volume is empty, but its old host ID {host} is still in the ring",
                    "Remove that host ID with nodetool removenode first",
                )
            )
        holds("unreadable" if is_used else "fresh", "the volume has no Cassandra data")
    wait_for_room(DATA)
    if not is_used and env["DB_FOUNDED"] != "true":
        holds(
            "fresh",
            "bootstrap did not finish, so Cassandra's default superuser may still be enabled",
        )
    if os.path.exists(HOST):
        with open(HOST, encoding="utf-8") as file:
            host = file.read().strip()
        others = remote_host_ids()
        if others and host not in others:
            holds("retired", f"this volume's host ID {host} was removed from the ring")
    holds("existing")


def render():
    import accounts
    import tls

    given = {}
    for key, _, kind, *value in table("DB_SETTINGS"):
        unit = "MiB/s" if "throughput" in key else {"duration": "ms", "bytes": "KiB"}.get(kind, "")
        if value:
            given[key] = f"{int(value[0]) >> 10 if kind == 'bytes' else value[0]}{unit}"
    # Classes, code, threads, caches, verbs and the agent need 432 MiB, the heap at least 128.
    limit = memory(560 << 20) >> 20 or 1024
    heap = int(given.pop("heap", "0KiB")[:-3]) >> 10 or min(16384, (limit - 432) // 2)
    heap = min(heap, limit - 432)  # clamp, as failing at a restart would stop a healthy member
    java = [EXPORTER, f"-Xms{heap}m", f"-Xmx{heap}m", f"-DlogLevel={given.pop('logLevel')}"]
    # Each batch of commit log replay must fit in the heap.
    java += [f"-Dcassandra.commitlog_max_outstanding_replay_bytes={min(64 << 20, heap << 17)}"]
    if heap < 1024:  # typical of tests, which also need a short ring delay
        java += ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:ReservedCodeCacheSize=64m"]
        java += ["-Dcassandra.ring_delay_ms=15000"]
    if not peers:
        java += ["-Dcassandra.skip_wait_for_gossip_to_settle=0"]
    founds = env["DB_FOUNDING"] == "true"
    # DNS names may not resolve yet, especially this member's own.
    address = env["DB_SELF_ADDRESS"] or env["DB_SELF_NAME"]
    seeds = [it["name"] for it in peers if it["state"] == "joined"][:3]
    if founds or env["DB_SELF_STATE"] not in ("new", "joining"):
        seeds.append(address)  # a new member that seeds itself would form a separate ring
    there = [SELF, *(it["id"] for it in peers)]
    zones = {it.get("zone") for it in request()["members"] if it["id"] in there}
    values = {
        "spread": 2 if len(zones) == 2 else 3,  # token allocation for RF 3 fails with two racks
        "cluster": env["DB_ENGINE_NAME"],
        "seeds": ",".join(seeds),
        "address": address,
        "open": str(not founds).lower(),
        "cache": min(512, max(24, heap // 8)),
        "period": "10s" if given["commitlog_sync"] == "periodic" else "0ms",
        "audit": given.pop("audit_logging"),
        "enabled": dumps(tls.ENABLED),
        "optional": dumps(tls.OPTIONAL),
        "tls": tls.FOLDER,
    }
    with open("/db/lib/cassandra.yaml", encoding="utf-8") as file:
        content = file.read() % values + "".join(f"{key}: {it}\n" for key, it in given.items())
    argv = ["/opt/java/bin/java", "@/db/lib/java.options", *java, "Backlot"]
    files = [{"path": "/run/db/cassandra.yaml", "content": content}]
    rack = env["DB_SELF_ZONE"] or "rack1"
    files += [{"path": "/run/db/rackdc", "content": f"dc=dc1\nrack={rack}\n"}]
    files += [{"path": accounts.FILE, "content": dumps(accounts.wanted()[0])}]
    variables = {"MALLOC_ARENA_MAX": "2", "DB_SECRETS": env["DB_SECRETS"]}
    done(output={"argv": argv, "env": variables, "files": files})


def copies():
    """Maps keyspaces to their local replication factor, which is 0 for node-local keyspaces."""
    rows = cql("SELECT JSON keyspace_name AS name, replication AS how FROM system_schema.keyspaces")
    here = (ask("dataCentre"), "replication_factor")
    return {it["name"]: sum(int(it["how"].get(key, 0)) for key in here) for it in rows}


def is_repaired(keyspace, since):
    """Whether a full repair started after `since` and succeeded. Weekly repairs are partial."""
    rows = cql(
        "SELECT JSON finished_at, exception_message, options"
        " FROM system_distributed.parent_repair_history"
        f" WHERE keyspace_name = '{keyspace}' AND started_at >= {since} ALLOW FILTERING"
    )
    whole = [it for it in rows if (it["options"] or {}).get("primaryRange") != "true"]
    if link.ID:  # the history includes the other data center's repairs
        here = ask("dataCentre")
        whole = [it for it in whole if (it["options"] or {}).get("dataCenters") == here]
    return any(it["finished_at"] and not it["exception_message"] for it in whole)


def settle(hosts, size):
    """Sets the replication factor of managed keyspaces to the ring size, up to three.

    A replica is added only after the previous one is repaired, and removed only after the others
    are. Every quorum therefore contains every write that a quorum acknowledged."""
    if link.note("closed"):
        later("waiting for the DatabaseLink's initial data copy to finish", 10)
    wanted, is_left, altered = min(3, size), size < len(hosts), []
    made = ask("madeKeyspaces")  # created for accounts or DatabaseObjects
    # system_auth grows last and shrinks first, so only a user sets a factor below its factor.
    factors = copies()
    for name, now in sorted(factors.items(), key=lambda it: (it[0] == "system_auth") != is_left):
        if name not in (*OWN, *made) or is_left and now <= wanted:
            continue
        is_lowered = now < min(3, factors["system_auth"]) and not (link.ID or link.note("guest"))
        if name in ("app", *made) and now <= size and (now > 3 or is_lowered):
            continue  # the user chose this factor
        if name in made and now < min(3, len(hosts) - 1):
            continue  # restored from a smaller ring; one member's repair would not fill a replica
        query = "SELECT JSON writetime(durable_writes) AS at FROM system_schema.keyspaces"
        at = cql(f"{query} WHERE keyspace_name = '{name}'")[0]["at"] // 1000
        since = BEGUN if is_left else str(at)
        # The remaining keyspaces hold no data that needs a repair.
        if now > 1 and name in ("app", "system_auth", *made) and not is_repaired(name, since):
            ask("repair", name, False, since)
        if now != wanted:
            if link.ID or link.note("guest"):
                ask("setCopies", name, min(now + 1, wanted))
            else:
                cql(f'ALTER KEYSPACE "{name}" WITH {COPIES % min(now + 1, wanted)}')
            altered.append(name)
    if altered and wanted > 1:
        in_progress(f"changing the replication factor of keyspaces {', '.join(altered)}")
    return altered


def joined(changed):
    """Stores the host ID on the volume, for `prepare`."""
    host = ask("getLocalHostId")
    with open(f"{HOST}.new", "w", encoding="utf-8") as file:
        file.write(host)
    os.replace(file.name, HOST)
    done(changed, {"engineId": host})


def found():
    hosts = settled()
    cql(f"CREATE KEYSPACE IF NOT EXISTS app WITH {COPIES % 1}")
    settle(hosts, len(hosts))
    login = "LOGIN = true AND PASSWORD = "
    if {"role": "admin"} not in cql("SELECT JSON role FROM system_auth.roles"):
        admin = f"CREATE ROLE admin WITH SUPERUSER = true AND {login}'{secret('admin')}'"
        cql(admin, "cassandra")
    for statement in (
        "ALTER ROLE cassandra WITH SUPERUSER = false AND LOGIN = false",
        f"CREATE ROLE IF NOT EXISTS app WITH {login}'{secret('app')}'",
        "GRANT ALL ON KEYSPACE app TO app",
        "GRANT CREATE ON ALL KEYSPACES TO app",  # the creator gets all permissions on a keyspace
    ):
        cql(statement, "admin")
    if not ask("isNativeTransportRunning"):
        ask("startNativeTransport")
    joined(env["DB_VOLUME_FOUNDED"] != "true")


def stream(verb, part, shares=1):
    """Streams a part to or from the server (Backup.java, Restore.java) and returns the result."""
    if mode() != "NORMAL":
        later("waiting for this Cassandra node to reach mode NORMAL")
    control = send_request(verb, part, env.get("DB_PARAM_SET", ""), SHARE, shares)
    control.setblocking(True)
    try:
        while verb == "restore" and part != "end" and (more := os.read(0, 1 << 16)):
            control.sendall(more)
    except ConnectionError:
        pass  # the server's response contains the reason
    control.shutdown(SHUT_WR)
    try:
        with open(control.detach(), "rb") as pages, open(1, "wb", closefd=False) as out:
            while page := pages.read(int.from_bytes(pages.read(4), "big")):
                out.write(page)
            code, value = loads(pages.readline())
    except (OSError, ValueError) as error:
        code, value = 30 if verb == "backup" else 31, f"the backup stream was interrupted: {error}"
    if code == 11:
        later(value)
    if code:
        fail(code, f"{verb.title()}Failed", value)
    return value


def backup():
    """Without a part, uses the method `rows`, which writes a single stream."""
    part = env.get("DB_PARAM_PART", "")
    shares = min(64, int(env.get("DB_PARAM_SHARES") or env.get("DB_PARAM_MEMBERS") or 1))
    schema = stream("backup", part, shares)
    outputs = {"begin": {"shares": shares, "set": schema}, "share": {"share": SHARE}}
    done(output=outputs.get(part, {"position": f"schema {schema}"}))


def restore():
    if not env.get("DB_PARAM_VERSION", "5.").startswith("5."):
        fail(21, "OtherVersion", "only Cassandra 5 backups can be restored")
    settled()
    done(stream("restore", env["DB_PARAM_PART"]))


def join():
    if ask("isBootstrapFailed"):
        ask("resumeBootstrap")
        in_progress("bootstrap streaming failed and is being resumed")
    if mode() != "NORMAL" or not ask("isNativeTransportRunning"):
        in_progress(f"this member is joining the ring (operation mode: {mode().lower()})")
    if peers and ask("getLocalHostId") not in remote_host_ids():
        in_progress("waiting for another member to list this member in the ring")
    hosts = ring()
    joined(settle(hosts, len(hosts)))


def rebalance():
    hosts = settled()
    done(settle(hosts, len(hosts)))


def leave():
    now = mode()
    if now in ("LEAVING", "DECOMMISSIONED"):
        others = remote_host_ids()
        if now == "LEAVING" or not others or ask("getLocalHostId") in others:
            in_progress(f"this member is leaving the ring (operation mode: {now.lower()})")
        done()
    hosts = ring()
    left = len(hosts) - 1
    if not left:
        refuse(
            (
                SELF,
                "the last member cannot be removed",
                "To remove it and its data, delete the Database instead",
            )
        )
    if not all(hosts.values()):
        refuse(
            (
                SELF,
                "this member cannot be decommissioned while another member is down",
                "Recover or remove the unavailable member first",
            )
        )
    own = (*OWN, *ask("madeKeyspaces"))
    wide = [it for it, now in copies().items() if now > left and (it not in own or now > 3)]
    if wide:
        why = f"its replication factor exceeds the number of members that would remain ({left})"
        refuse(
            *(
                (f"keyspace {it}", why, "Lower the replication factor with ALTER KEYSPACE")
                for it in wide
            )
        )
    settle(hosts, left)
    ask("decommission", False)
    in_progress("waiting for the other members to detect this member's decommission")


def forget():
    hosts, host = ring(), env["DB_SUBJECT_ENGINE_ID"]
    if host not in hosts:
        done()
    if hosts[host]:
        later(f"cannot remove member {env['DB_SUBJECT_ID']} from the ring while it is still up", 5)
    down = len(hosts) - sum(hosts.values())
    used = [it["name"] for it in cql("SELECT JSON keyspace_name AS name FROM system_schema.tables")]
    lost = [it for it, now in copies().items() if 0 < now <= down and it in used]
    if lost:
        why = f"all its replicas may be on members that are down ({down} of {len(hosts)})"
        refuse(
            *(
                (
                    f"keyspace {it}",
                    why,
                    "Recover those members, or drop the keyspace to discard its data",
                )
                for it in lost
            )
        )
    ask("removeNode", host)
    in_progress("waiting for nodetool removenode to remove the member from the ring")


def named(hosts):
    """Adds the member ID to each host, if the request contains it."""
    names = {it["engineId"]: it["id"] for it in members()} | {ask("getLocalHostId"): SELF}
    return [{"id": names.get(host), "engineId": host, "up": up} for host, up in hosts.items()]


def membership():
    if mode() != "NORMAL":
        later("waiting for this Cassandra node to reach mode NORMAL")
    done(output={"members": [{**it, "vote": False} for it in named(ring())]})


def can_disrupt():
    """Allows one member at a time. With vnodes, nearly all members share token ranges."""
    there = named(settled())
    down = {it["id"] or it["engineId"] for it in there if not it["up"]}
    asked = env.get("DB_PARAM_MEMBERS", SELF).split()
    allowed = [one for one in asked if down <= {one} and len(there) > 1][:1]
    why = (
        f"these members are down: {', '.join(down)}"
        if down
        else "no other member can serve clients"
    )
    blockers = (
        []
        if allowed
        else [(asked[0], why, "Wait for all members to be up" if down else "Add members first")]
    )
    done(output={"allowed": allowed}, blockers=blockers)


def maintain():
    task = env["DB_PARAM_TASK"]
    if task not in ("repair", "cleanup", "upgradesstables"):
        fail(20, "UnknownTask", f"unknown maintenance task: {task}")
    if not all(settled().values()) and task == "repair":
        later("waiting for all members to be up before running the repair task", 10)
    error = reply("task", task, env["DB_OPERATION_ID"]).get("error")
    if error == "is in progress":
        in_progress(f"maintenance task {task} {error}")
    if error:
        fail(30, "TaskFailed", f"maintenance task {task} failed: {error}")
    done(True)


def encrypt():
    """Applies the TLS stage and certificate. Returns (changed, served certificate)."""
    import tls

    changed = ask("takeStage", tls.ENABLED, tls.OPTIONAL)
    if not tls.ENABLED:
        return changed, None
    given = tls.given()
    if not ask("isNativeTransportRunning"):  # joining; the first connection loads the file
        ask("takeCertificate")
    elif tls.served() != given:
        ask("takeCertificate")
        if tls.served() != given:
            later(
                "cannot confirm that the client port serves the new TLS certificate. If "
                "this persists, check whether the port has reached its connection limit",
                1,
            )
        changed = True
    return changed, given


def reconfigure():
    (changed, certificate), values = encrypt(), {}
    for key, wanted in settings("live").items():
        changed |= ask(f"get{LIVE[key]}") != wanted
        ask(f"set{LIVE[key]}", wanted)
        values[key] = str(ask(f"get{LIVE[key]}"))
    done(changed, {"values": values, "certificate": certificate})


def provide(owners):
    """Creates missing keyspaces. Returns their names, and the failure reason for each account."""
    missing, error, end = sorted(owners.keys() - copies().keys()), "is in progress", time() + 20
    while missing and error == "is in progress" and time() < end:
        error = reply("makeKeyspaces", missing).get("error")
    why = error or "another client dropped it during creation"
    if error == "is in progress":
        why = "creation is in progress and requires a majority of members to be up"
    lacking = owners.keys() - copies().keys()
    return missing, {
        name: f"keyspace {it} is not created yet: {why}" for it in lacking for name in owners[it]
    }


def account():
    """Accounts are local to each member, so an outdated view cannot affect other members."""
    import accounts

    wanted, refused = accounts.wanted()
    with open(f"{accounts.FILE}.new", "w", encoding="utf-8") as file:
        file.write(dumps(wanted))
    os.replace(file.name, accounts.FILE)
    changed = ask("takeAccounts")
    if not wanted or not ask("isNativeTransportRunning"):  # it is called again when that changes
        done(changed, {"refused": refused})
    # Accounts do not depend on the ring, so a failure to list roles does not block them.
    roles = reply("cql", "", "SELECT JSON role FROM system_auth.roles").get("value", [])
    for name in wanted.keys() & {loads(it)["role"] for it in roles}:
        refused[name] = (
            f"Cassandra role {name} already exists and is not managed by Backlot. Choose another "
            "name"
        )
    owners = {}
    for name in wanted.keys() - refused.keys():
        for grant in wanted[name]["grants"]:
            if grant["access"] == "Own":
                owners.setdefault(grant["on"], []).append(name)
    made, lacking = provide(owners)
    done(changed or made, {"refused": refused | lacking})


def soon(*words):
    """Like `ask`, for verbs that are not long-running."""
    answer = reply(*words)
    if answer.get("error") == "is in progress":
        answer = reply(*words)
    if "error" in answer:
        later(f"{words[0]}: {answer['error']}")
    return answer["value"]


def rotate_secret():
    """The server reads the secret files at each login, so a closed client port needs no action."""
    if env["DB_PARAM_PHASE"] == "add" or not ask("isNativeTransportRunning"):
        done()
    done(any([soon("storePassword", name) for name in env["DB_PARAM_NAMES"].split()]))

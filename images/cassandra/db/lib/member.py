"""The verbs. The server answers at a socket of its own (build/Backlot.java); what is done is what
the ring says now."""

import os
from _socket import AF_UNIX, SHUT_WR, socket
from json import dumps, loads
from time import time

import link
import relocation
from live import LIVE
from others import SELF, peers, told
from sdk import done, env, fail, holds, later, member_key, members, memory, pending
from sdk import refuse, report, request, run, secret, settings, table, wait_for_room

DATA = "/data/cassandra"
KEY = "/run/db/peer.pem"
HOST = f"{DATA}/host"  # the ring's id of this volume
EXPORTER = "-javaagent:/opt/cassandra/jmx_prometheus_javaagent-1.0.1.jar=9404:/db/lib/metrics.yaml"
OWN = ("app", "backlot_restore", "system_auth", "system_distributed", "system_traces")
COPIES = "replication = {'class': 'NetworkTopologyStrategy', 'dc1': %d}"
SHARE = int(env.get("DB_PARAM_SHARE", 0))
# When this work began, in milliseconds: the caller hands it back in each call.
BEGUN = env.get("DB_PARAM_HANDLE") or str(int(time() * 1000))


def knock(*words):
    door = socket(AF_UNIX)
    door.settimeout(int(env["DB_DEADLINE_SECONDS"]) * 0.8)
    door.connect("/run/db/backlot")
    door.sendall(dumps(words).encode() + b"\n")
    return door


def reply(*words):
    door = knock(*words)
    return loads(b"".join(iter(lambda: door.recv(65536), b"")))


def ask(*words):
    answer = reply(*words)
    if "error" in answer:
        go_on(f"{words[0]}: {answer['error']}")
    return answer["value"]


def cql(statement, user=""):
    return [loads(row) for row in ask("cql", user, statement)]


def go_on(note):
    pending(note, handle=BEGUN)


def mode():
    return ask("getOperationMode") or "STARTING"


def ring():
    """The ids of its hosts, and whether each is up."""
    return ask("hosts")


def settled():
    """The ring, while this member is part of it and nobody comes or goes."""
    if mode() != "NORMAL" or ask("isMoving"):
        later("the ring waits for members that come or go")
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
        report("unknown", "NoAnswer", "the server does not answer", "hung")
    except OSError:  # before its first moment it has no socket
        now = "STARTING"
    if now == "STARTING":
        report("unknown", "Loading", "the server reads its data", "starting")
    if link.is_unseeded():  # it was started by the old view on its volume
        report("unknown", "NotSeeded", link.UNSEEDED, ready=False)
    if link.note("closed"):
        why = "guests serve when all have their data; if a release does not end this, begin anew"
        report("unknown", "WaitingForData", why, ready=False)
    if now != "NORMAL" or not ask("isNativeTransportRunning"):
        report("unknown", "NotServing", f"mode {now.lower()}, closed for clients", ready=False)
    relocation.record_addresses()
    up = list(ring().values())
    message = f"{sum(up)} of {len(up)} members are up"
    if sum(up) <= len(up) // 2:  # what has fewer copies is served all the same
        report("noQuorum", "MembersMissing", message, ready=True)
    if ask("isDiskFull"):  # An intact ring stays "ok", because adding a member is one remedy.
        cluster = "ok" if all(up) and not ask("schemasDiffer") else "degraded"
        report(cluster, "WritesBlocked", "the volume is nearly full; raise spec.storage.size")
    if not all(up):
        report("degraded", "MembersMissing", message)
    if ask("schemasDiffer"):
        report("degraded", "SchemasDiffer", "members do not know the same tables yet")
    report("ok")


def prepare():
    import subprocess  # which polls do without

    member_key(KEY)
    # Members of 5.0.6 trust a certificate only when it is its own authority.
    command = ["openssl", "req", "-x509", "-days", "36500", "-key", KEY, "-subj", "/CN=peer"]
    certificate = subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout.decode()
    with open(KEY, encoding="ascii") as file:
        key = file.read().partition("-----BEGIN CERTIFICATE")[0]
    with open(KEY, "w", encoding="ascii") as file:
        file.write(key + certificate)
    relocation.refuse_copy(KEY)
    is_used, host = env["DB_VOLUME_STARTED"] == "true", env["DB_SELF_ENGINE_ID"]
    link.tell()
    if is_used and link.is_unseeded():
        holds("foreign", link.UNSEEDED)
    if link.note("closed"):  # a guest that waits for its data
        wait_for_room(DATA)
        holds("existing")
    if not os.path.exists(f"{DATA}/data/system"):
        if not is_used:
            link.learn_site()
        if not is_used and host and host in told():
            refuse((SELF, f"its volume is new, and the ring has the old one, {host}", "forget it"))
        holds("unreadable" if is_used else "fresh", "there is no data")
    wait_for_room(DATA)
    if not is_used and env["DB_FOUNDED"] != "true":
        holds("fresh", "the founding did not end, and the default login may be open")
    if os.path.exists(HOST):
        with open(HOST, encoding="utf-8") as file:
            host = file.read().strip()
        others = told()
        if others and host not in others:
            holds("retired", f"the ring removed this volume's host {host}")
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
    heap = min(heap, limit - 432)  # refused at a restart, it would cost a member that was well
    java = [EXPORTER, f"-Xms{heap}m", f"-Xmx{heap}m", f"-DlogLevel={given.pop('logLevel')}"]
    # What a start reads of the log at a time must fit the heap.
    java += [f"-Dcassandra.commitlog_max_outstanding_replay_bytes={min(64 << 20, heap << 17)}"]
    if heap < 1024:  # as in tests, which do not wait long until all know who comes or goes
        java += ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:ReservedCodeCacheSize=64m"]
        java += ["-Dcassandra.ring_delay_ms=15000"]
    if not peers:
        java += ["-Dcassandra.skip_wait_for_gossip_to_settle=0"]
    founds = env["DB_FOUNDING"] == "true"
    # Names may not resolve yet, above all the own one.
    address = env["DB_SELF_ADDRESS"] or env["DB_SELF_NAME"]
    seeds = [it["name"] for it in peers if it["state"] == "joined"][:3]
    if founds or env["DB_SELF_STATE"] not in ("new", "joining"):
        seeds.append(address)  # who is new to the ring would make one of its own
    there = [SELF, *(it["id"] for it in peers)]
    zones = {it.get("zone") for it in request()["members"] if it["id"] in there}
    values = {
        "spread": 2 if len(zones) == 2 else 3,  # in two racks no tokens are placed for three copies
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
    """The number of copies of each keyspace, 0 for those that each member has for itself."""
    rows = cql("SELECT JSON keyspace_name AS name, replication AS how FROM system_schema.keyspaces")
    here = (ask("dataCentre"), "replication_factor")
    return {it["name"]: sum(int(it["how"].get(key, 0)) for key in here) for it in rows}


def is_repaired(keyspace, since):
    """Whether a repair that began after this moment ended well. The weekly ones are of a part."""
    rows = cql(
        "SELECT JSON finished_at, exception_message, options"
        " FROM system_distributed.parent_repair_history"
        f" WHERE keyspace_name = '{keyspace}' AND started_at >= {since} ALLOW FILTERING"
    )
    whole = [it for it in rows if (it["options"] or {}).get("primaryRange") != "true"]
    if link.ID:  # the history has those of the other data centre, too
        here = ask("dataCentre")
        whole = [it for it in whole if (it["options"] or {}).get("dataCenters") == here]
    return any(it["finished_at"] and not it["exception_message"] for it in whole)


def settle(hosts, size):
    """Gives the image's own keyspaces the copies of a ring of this size, three at most. One more
    comes when the last one is filled, one ends when the others have all: so every majority of them
    holds every write that a majority has acknowledged."""
    if link.note("closed"):
        later("the guests fetch their data", 10)
    wanted, is_left, altered = min(3, size), size < len(hosts), []
    made = ask("madeKeyspaces")  # for accounts, or declared
    # system_auth grows last and shrinks first, so only a user sets a factor below its factor.
    factors = copies()
    for name, now in sorted(factors.items(), key=lambda it: (it[0] == "system_auth") != is_left):
        if name not in (*OWN, *made) or is_left and now <= wanted:
            continue
        is_lowered = now < min(3, factors["system_auth"]) and not (link.ID or link.note("guest"))
        if name in ("app", *made) and now <= size and (now > 3 or is_lowered):
            continue  # the user chose this factor
        if name in made and now < min(3, len(hosts) - 1):
            continue  # as restored from a smaller ring: one member's repair would not fill a copy
        query = "SELECT JSON writetime(durable_writes) AS at FROM system_schema.keyspaces"
        at = cql(f"{query} WHERE keyspace_name = '{name}'")[0]["at"] // 1000
        since = BEGUN if is_left else str(at)
        # Of the others' records nothing is missed.
        if now > 1 and name in ("app", "system_auth", *made) and not is_repaired(name, since):
            ask("repair", name, False, since)
        if now != wanted:
            if link.ID or link.note("guest"):
                ask("setCopies", name, min(now + 1, wanted))
            else:
                cql(f'ALTER KEYSPACE "{name}" WITH {COPIES % min(now + 1, wanted)}')
            altered.append(name)
    if altered and wanted > 1:
        go_on(f"other copies of {', '.join(altered)}")
    return altered


def joined(changed):
    """Notes the volume's host beside its data, for `prepare`."""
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
        "GRANT CREATE ON ALL KEYSPACES TO app",  # who creates one has all rights on it
    ):
        cql(statement, "admin")
    if not ask("isNativeTransportRunning"):
        ask("startNativeTransport")
    joined(env["DB_VOLUME_FOUNDED"] != "true")


def stream(verb, part, shares=1):
    """Passes it to or from the server (build/Backup.java, Restore.java), and answers the value."""
    if mode() != "NORMAL":
        later("it is no member now")
    door = knock(verb, part, env.get("DB_PARAM_SET", ""), SHARE, shares)
    door.setblocking(True)
    try:
        while verb == "restore" and part != "end" and (more := os.read(0, 1 << 16)):
            door.sendall(more)
    except ConnectionError:
        pass  # the server has said why
    door.shutdown(SHUT_WR)
    try:
        with open(door.detach(), "rb") as pages, open(1, "wb", closefd=False) as out:
            while page := pages.read(int.from_bytes(pages.read(4), "big")):
                out.write(page)
            code, value = loads(pages.readline())
    except (OSError, ValueError) as error:
        code, value = 30 if verb == "backup" else 31, f"the stream broke off: {error}"
    if code == 11:
        later(value)
    if code:
        fail(code, f"{verb.title()}Failed", value)
    return value


def backup():
    """Without a part it is the method `rows`: all in one stream."""
    part = env.get("DB_PARAM_PART", "")
    shares = min(64, int(env.get("DB_PARAM_SHARES") or env.get("DB_PARAM_MEMBERS") or 1))
    schema = stream("backup", part, shares)
    outputs = {"begin": {"shares": shares, "set": schema}, "share": {"share": SHARE}}
    done(output=outputs.get(part, {"position": f"schema {schema}"}))


def restore():
    if not env.get("DB_PARAM_VERSION", "5.").startswith("5."):
        fail(21, "OtherVersion", "the backup is not of Cassandra 5")
    settled()
    done(stream("restore", env["DB_PARAM_PART"]))


def join():
    if ask("isBootstrapFailed"):
        ask("resumeBootstrap")
        go_on("the data did not come whole; the rest is fetched")
    if mode() != "NORMAL" or not ask("isNativeTransportRunning"):
        go_on(f"mode {mode().lower()}")
    if peers and ask("getLocalHostId") not in told():
        go_on("no other member lists it yet")
    hosts = ring()
    joined(settle(hosts, len(hosts)))


def rebalance():
    hosts = settled()
    done(settle(hosts, len(hosts)))


def leave():
    now = mode()
    if now in ("LEAVING", "DECOMMISSIONED"):
        others = told()
        if now == "LEAVING" or not others or ask("getLocalHostId") in others:
            go_on(f"mode {now.lower()}")
        done()
    hosts = ring()
    left = len(hosts) - 1
    if not left:
        refuse((SELF, "it is the last member", "delete the Database instead"))
    if not all(hosts.values()):
        refuse((SELF, "another member is down", "bring it back, or have it forgotten, first"))
    own = (*OWN, *ask("madeKeyspaces"))
    wide = [it for it, now in copies().items() if now > left and (it not in own or now > 3)]
    if wide:
        why = f"it wants more copies than the {left} members that would remain"
        refuse(*((f"keyspace {it}", why, "lower them with ALTER KEYSPACE") for it in wide))
    settle(hosts, left)
    ask("decommission", False)
    go_on("the ring is told")


def forget():
    hosts, host = ring(), env["DB_SUBJECT_ENGINE_ID"]
    if host not in hosts:
        done()
    if hosts[host]:
        later(f"{env['DB_SUBJECT_ID']} still answers; stop it first", 5)
    down = len(hosts) - sum(hosts.values())
    used = [it["name"] for it in cql("SELECT JSON keyspace_name AS name FROM system_schema.tables")]
    lost = [it for it, now in copies().items() if 0 < now <= down and it in used]
    if lost:
        why = f"all its copies may be on the {down} members that are down"
        refuse(*((f"keyspace {it}", why, "bring them back, or drop it") for it in lost))
    ask("removeNode", host)
    go_on("the ring is told")


def named(hosts):
    """The hosts' members, where the caller knows them."""
    names = {it["engineId"]: it["id"] for it in members()} | {ask("getLocalHostId"): SELF}
    return [{"id": names.get(host), "engineId": host, "up": up} for host, up in hosts.items()]


def membership():
    if mode() != "NORMAL":
        later("it is no member now")
    done(output={"members": [{**it, "vote": False} for it in named(ring())]})


def can_disrupt():
    """One at a time: with so many pieces of the ring each, nearly all members share data."""
    there = named(settled())
    down = {it["id"] or it["engineId"] for it in there if not it["up"]}
    asked = env.get("DB_PARAM_MEMBERS", SELF).split()
    allowed = [one for one in asked if down <= {one} and len(there) > 1][:1]
    why = f"{', '.join(down)} must come back first" if down else "no other member serves"
    blockers = [] if allowed else [(asked[0], why, "wait, or add members")]
    done(output={"allowed": allowed}, blockers=blockers)


def maintain():
    task = env["DB_PARAM_TASK"]
    if task not in ("repair", "cleanup", "upgradesstables"):
        fail(20, "UnknownTask", f"there is no task {task}")
    if not all(settled().values()) and task == "repair":
        later("a repair needs all members", 10)
    error = reply("task", task, env["DB_OPERATION_ID"]).get("error")
    if error == "is under way":
        go_on(f"{task} {error}")
    if error:
        fail(30, "TaskFailed", f"{task}: {error}")
    done(True)


def encrypt():
    """Whether the server had to take the stage or the file, and the certificate that it serves."""
    import tls

    changed = ask("takeStage", tls.ENABLED, tls.OPTIONAL)
    if not tls.ENABLED:
        return changed, None
    given = tls.given()
    if not ask("isNativeTransportRunning"):  # while it joins; the first client has the file read
        ask("takeCertificate")
    elif tls.served() != given:
        ask("takeCertificate")
        if tls.served() != given:
            later("the port for clients does not show the certificate yet, or has no room", 1)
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
    """Makes the keyspaces that are not there. Answers them, and by account why it lacks one."""
    missing, error, end = sorted(owners.keys() - copies().keys()), "is under way", time() + 20
    while missing and error == "is under way" and time() < end:
        error = reply("makeKeyspaces", missing).get("error")
    why = error or "it was dropped meanwhile"
    lacking = owners.keys() - copies().keys()
    return missing, {
        name: f"keyspace {it} is not made yet ({why}); that needs a majority of the members"
        for it in lacking
        for name in owners[it]
    }


def account():
    """Each member keeps its own, so one with an old view takes nothing from the others."""
    import accounts

    wanted, refused = accounts.wanted()
    with open(f"{accounts.FILE}.new", "w", encoding="utf-8") as file:
        file.write(dumps(wanted))
    os.replace(file.name, accounts.FILE)
    changed = ask("takeAccounts")
    if not wanted or not ask("isNativeTransportRunning"):  # it is called again when that changes
        done(changed, {"refused": refused})
    # Accounts work without the ring; that it cannot tell its roles holds none up.
    roles = reply("cql", "", "SELECT JSON role FROM system_auth.roles").get("value", [])
    for name in wanted.keys() & {loads(it)["role"] for it in roles}:
        refused[name] = f"Cassandra has a role {name} that is no account's: choose another name"
    owners = {}
    for name in wanted.keys() - refused.keys():
        for grant in wanted[name]["grants"]:
            if grant["access"] == "Own":
                owners.setdefault(grant["on"], []).append(name)
    made, lacking = provide(owners)
    done(changed or made, {"refused": refused | lacking})


def soon(*words):
    """As `ask`, for verbs that are not long."""
    answer = reply(*words)
    if answer.get("error") == "is under way":
        answer = reply(*words)
    if "error" in answer:
        later(f"{words[0]}: {answer['error']}")
    return answer["value"]


def rotate_secret():
    """The server reads the files at each login, also one that lets nobody in yet."""
    if env["DB_PARAM_PHASE"] == "add" or not ask("isNativeTransportRunning"):
        done()
    done(any([soon("storePassword", name) for name in env["DB_PARAM_NAMES"].split()]))

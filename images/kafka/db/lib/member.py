"""The verbs. What is done is decided by what the active controller says, read anew at each call."""

import os
import sys
from time import sleep

from kafka import DATA, KEY, WORKER, Client, Refused, list_topics, uuid, volume
from sdk import done, env, fail, holds, later, member_key, members, memory, pending
from sdk import refuse, report, request, risk, run, secret, settings, wait_for_room, warn

SELF = int(env["DB_SELF_NUMERIC_ID"])
RESTORED = env.get("DB_VOLUME_RESTORED") == "true"
present = members()
joined = [one for one in present if one["state"] in ("joined", "leaving") or one["number"] == SELF]
brokers = {one["number"]: one["state"] for one in present if one["component"] == "data"}
controllers = [one["number"] for one in present if one["component"] == "controller"]
voters = controllers or brokers  # controllers of their own vote, where there are some
SERVES, VOTES = SELF in brokers, SELF in voters
COPIES = env["DB_SELF_COMPONENT"] == "mirror"  # to Kafka it is a client
# Controllers do not know the partitions: they are asked where there are no brokers yet.
witnesses = [one for one in joined if one["number"] in brokers]
witnesses = witnesses or [one for one in joined if one["number"] in controllers]


def connect(among=witnesses, seconds=4):
    """To the first member through which the active controller answers, and that answer."""
    for one in sorted(among, key=lambda one: one["number"] != SELF):
        try:
            client = Client(one["name"], one["component"], seconds)
            quorum = client.quorum()
            client.socket.settimeout(25)
            return client, quorum
        except (OSError, Refused):
            pass
    raise ConnectionError("no member reaches a majority")


def observe(client):
    """What the active controller says to the own server, and the numbers of those that serve."""
    if SERVES:
        return client.quorum(), client.brokers().keys()
    _, quorum = connect([one for one in joined if one["number"] in controllers], 1)
    return quorum, [vote["id"] for vote in quorum["voters"] if vote["up"]]


def role():
    if COPIES:
        done(output={"role": "observer", "writable": False})
    try:
        client = Client(component=env["DB_SELF_COMPONENT"])
        quorum, serving = observe(client)
        writable = SELF in serving and not (env.get("DB_LINK_ROLE") and client.is_fenced())
    except (OSError, Refused):
        done(output={"role": "unknown", "writable": False})
    name = "leader" if quorum["leader"] == SELF else "follower"
    done(output={"role": name, "writable": writable, "term": quorum["epoch"]})


def restart_outage(partitions):
    """Describes the topics that cannot serve all clients during a restart, if there are any."""
    topics = {topic for (topic, _), it in partitions if len(it["replicas"]) < 3}
    return topics and (
        f"A broker restart interrupts {list_topics(topics)}: partitions with replication factor 1 "
        "go offline, and those with factor 2 reject acks=all unless min.insync.replicas is 1."
    )


def default_factor():
    return min(3, max(1, sum(state != "leaving" for state in brokers.values())))


def warn_of_stale_default():
    """The active controller applies the default replication factor that it was started with."""
    with open("/run/db/server.properties", encoding="utf-8") as file:
        if f"default.replication.factor={default_factor()}\n" not in file:
            warn(f"Restart the database to make {default_factor()} the default replication factor.")


def health():
    if COPIES:
        report("ok") if os.path.exists(WORKER) else report("unknown", "Loading", "", "starting")
    try:
        client = Client(component=env["DB_SELF_COMPONENT"])
    except ConnectionRefusedError:
        report("unknown", "Loading", "reads its logs, or waits for a majority", "starting")
    except OSError as error:
        report("unknown", "NoAnswer", str(error), "hung")
    try:
        quorum, serving = observe(client)
    except (OSError, Refused):
        report("noQuorum", "NoLeader", "no active controller answers: a majority must serve")
    if SELF not in serving:
        report("unknown", "Fenced", "the cluster does not count on this server yet")
    # One member reads all partitions, the others need not.
    partitions = client.partitions().items() if SELF == min(serving) else []
    if len(brokers) > 1 and (outage := restart_outage(partitions)):
        risk("restart", outage)
    if VOTES:
        warn_of_stale_default()
    lost = [topic for (topic, _), it in partitions if it["leader"] < 0]
    if lost:
        why = f"{len(lost)} partitions have no leader, the first is of topic {lost[0]}"
        report("partlyLost", "PartitionsOffline", why)
    away = [vote["id"] for vote in quorum["voters"] if not vote["up"]]
    if away:
        report("degraded", "MembersMissing", f"nodes {away} are away or not in sync")
    late = sum(len(it["isr"]) < len(it["replicas"]) for _, it in partitions)
    if late:
        report("degraded", "PartitionsUnderReplicated", f"{late} partitions lack copies in sync")
    report("ok")


def prepare():
    if COPIES:  # it has nothing to lose, and only waits to be admitted
        holds("existing" if env["DB_SELF_STATE"] in ("joined", "leaving") else "fresh")
    member_key(KEY)
    is_used = env["DB_VOLUME_STARTED"] == "true"
    if RESTORED and env["DB_VOLUME_FOUNDED"] != "true":
        from restore import WAITING, remove

        # A broker that starts discards logs which it had not taken yet. No client was let in.
        if os.path.exists(WAITING):
            remove(DATA)
            holds("fresh")
    if not os.path.exists(DATA):
        holds("unreadable" if is_used else "fresh")
    wait_for_room(DATA)  # Kafka deletes logs for which it cannot write an index
    files = os.scandir(f"{DATA}/__cluster_metadata-0") if is_used else []
    logs = [it.stat().st_size for it in files if it.name.endswith((".log", ".checkpoint"))]
    if is_used and not any(logs):
        holds("unreadable", "without the log of the cluster's metadata it would vote for anybody")
    if env["DB_SELF_STATE"] in ("joined", "leaving"):
        try:
            client, quorum = connect()
        except ConnectionError:
            holds("existing")  # all start at once
        votes = [vote["dir"] for vote in quorum["voters"]]
        if volume() not in votes if VOTES else SELF not in client.brokers(True):
            holds("retired", f"the cluster removed node {SELF} with this volume")
    holds("existing")


def render():
    from hashlib import sha256

    from listeners import for_clients, properties

    limit, given = memory(320 << 20), settings("restart", "immutable", typed=False)
    # A broker lives from the page cache. Beside the heap Java needs 130 MiB, verbs and agent 32.
    usual = min(max(limit // 2 - (48 << 20), 112 << 20), 6 << 30) if limit else 512 << 20
    heap = int(given.pop("heap") or usual)
    if limit:  # refused here, at a restart, it would cost a member that was well
        heap = min(heap, limit - (192 << 20))
    java = [f"-Xmx{heap >> 10}k", f"-Dlog4j2.level={given.pop('logLevel')}"]
    java += [f"-Dbacklot.app={env['DB_SECRETS']}/app"]
    java += [f"-Dbacklot.link={env['DB_SECRETS']}/link/password"]
    small = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:ReservedCodeCacheSize=64m"]
    java += small if heap < 512 << 20 else ["-XX:+UseG1GC"]
    if COPIES:
        argv = ["/usr/bin/python3", "-BES", "/db/lib/mirror.py", str(heap), *java]
        done(output={"argv": argv, "env": {it: env[it] for it in ("DB_SECRETS", "DB_CLUSTER_UID")}})

    doors = for_clients() if SERVES else {}
    ports = {name: port for name, (port, _) in doors.items()}
    ports |= dict([("PEER", 9094)] * SERVES + [("CONTROLLER", 9093)] * VOTES)
    addresses = {name: f"{env['DB_SELF_NAME']}:{port}" for name, port in ports.items()}
    addresses["OUTSIDE"] = SERVES and env["DB_SELF_ADVERTISED"]  # without one it names no broker
    protocols = [f"{name}:{protocol}" for name, (_, protocol) in doors.items()]
    listeners = [f"{name}://:{port}" for name, port in ports.items()]
    if SERVES:  # always, so that a link begins without a restart
        listeners.append("LINK://127.0.0.1:9097")
        protocols.append("LINK:SASL_PLAINTEXT")
        addresses["LINK"] = f"127.1.{SELF >> 8}.{SELF & 255}:7446"
    values = {
        "number": SELF,
        "roles": ",".join(["broker"] * SERVES + ["controller"] * VOTES),
        "listeners": ",".join(listeners),
        "advertised": ",".join(f"{name}://{it}" for name, it in addresses.items() if it),
        "protocols": ",".join([*protocols, "PEER:SSL", "CONTROLLER:SSL"]),
        "seeds": ",".join(f"{one['name']}:9093" for one in joined if one["number"] in voters),
        "copies": default_factor(),
        "cleaner": min(128 << 20, heap >> 5),
    }
    given["broker.rack"] = env["DB_SELF_ZONE"] or None
    given |= properties(doors)
    lines = [f"{key}={value}\n" for key, value in given.items() if value is not None]
    with open("/db/lib/server.properties", encoding="utf-8") as file:
        content = "".join(lines) + file.read() % values

    cluster = uuid(sha256(env["DB_CLUSTER_UID"].encode()).digest()[:16])
    cluster = cluster[0].replace("-", "_") + cluster[1:]  # Kafka's own ids never begin with a dash
    mode = "--standalone" if env["DB_FOUNDING"] == "true" else "--no-initial-controllers"
    files = [{"path": "/run/db/server.properties", "content": content}]
    done(output={"argv": ["/db/lib/start", mode, cluster, *java], "files": files})


def found():
    from accounts import set_passwords
    from restore import ARRIVING, WAITING, Unfit, load, remove

    client, _ = connect()
    if RESTORED:
        try:
            load(client, settings())
        except Unfit as error:
            fail(30, "RestoreFailed", str(error))
    remove(ARRIVING, WAITING)  # of a restore that was given up
    # Applications do as they like (2) with topics (2), groups (3) and transactions (5). Of the
    # cluster (4) they create topics (5), read descriptions (8, 10) and write idempotently (12).
    who = {"pattern": 3, "principal": "User:app", "host": "*", "permission": 3}
    rights = [(2, 2), (3, 2), (5, 2), (4, 5), (4, 8), (4, 10), (4, 12)]
    names = {4: "kafka-cluster"}
    acls = [{"kind": it, "name": names.get(it, "*"), "operation": may, **who} for it, may in rights]
    client.call("CreateAcls", acls=acls)
    if is_new := env["DB_VOLUME_FOUNDED"] != "true":
        set_passwords(client, {"app": secret("app")})
    done(is_new, {"engineId": volume()})


def join():
    if COPIES:
        done()
    client, quorum = connect()
    if VOTES and volume() not in [vote["dir"] for vote in quorum["voters"]]:
        address = [{"name": "CONTROLLER", "host": env["DB_SELF_NAME"], "port": 9093}]
        voter = {"cluster": None, "id": SELF, "dir": volume(), "listeners": address}
        client.call("AddRaftVoter", timeout=20000, **voter)
        pending("becomes a voter", 0.6)
    if SERVES and SELF not in client.brokers():
        pending("the broker is fenced yet", 0.9)
    done(output={"engineId": volume()})


def end_votes(client, quorum, number, volume):
    """Of a member, while a majority of the others serves."""
    others = [vote["up"] for vote in quorum["voters"] if vote["id"] != number]
    for vote in quorum["voters"]:
        if vote["id"] == number and volume in ("", vote["dir"]):
            if sum(others) <= len(others) // 2:
                reason = f"of the {len(others)} other voters only {sum(others)} serve"
                refuse((f"node {number}", reason, "bring them back first"))
            client.call("RemoveRaftVoter", cluster=None, id=number, dir=vote["dir"])
            pending("its vote ends", 0.9)


def leave():
    from replicas import reassign

    if COPIES:
        done()
    client, quorum = connect()
    if SERVES:
        reassign(client, brokers)
    end_votes(client, quorum, SELF, volume())
    done()


def forget():
    (client, quorum), number = connect(), int(env["DB_SUBJECT_NUMERIC_ID"])
    for (topic, _), it in client.partitions().items():
        if number in it["replicas"] and it["leader"] < 0:
            reason = f"only node {number} has its newest data"
            refuse((f"topic {topic}", reason, "bring the node back, or delete the topic"))
    if number in client.brokers():
        later(f"node {number} serves, or its session has not ended")
    end_votes(client, quorum, number, env["DB_SUBJECT_ENGINE_ID"])
    if is_known := number in client.brokers(True):
        client.call("UnregisterBroker", id=number)
    done(is_known)


def rebalance():
    from replicas import reassign

    # Dedicated controllers start before the first broker, and cannot list topics.
    if COPIES or not any(one["number"] in brokers for one in joined):
        done()
    client, _ = connect()
    reassign(client, brokers)
    # Members that left are registered until their server has ended.
    ghosts = client.brokers(True).keys() - client.brokers().keys() - brokers.keys()
    for ghost in ghosts:
        client.call("UnregisterBroker", id=ghost)
    done(ghosts)


def membership():
    """Voters, and brokers without a vote as long as they stay or hold partitions. Kafka does not
    know the member of `mirror`: it belongs as long as it is wanted."""
    client, quorum = connect()
    listed = [(vote["id"], vote["dir"], True, vote["up"]) for vote in quorum["voters"]]
    if controllers:
        held = {node for it in client.partitions().values() for node in it["replicas"]}
        held |= {number for number, state in brokers.items() if state != "leaving"}
        volumes, serving = {one["id"]: one["dir"] for one in quorum["observers"]}, client.brokers()
        for node in held & client.brokers(True).keys():
            listed.append((node, volumes.get(node, f"node {node}"), False, node in serving))
    workers = [one["number"] for one in members("mirror") if one["state"] in ("joining", "joined")]
    listed += [(node, f"node {node}", False, None) for node in workers]
    names, keys = {one["number"]: one["id"] for one in present}, ("engineId", "vote", "up")
    listed = [{"id": names.get(node), **dict(zip(keys, rest))} for node, *rest in listed]
    done(output={"members": listed})


def can_disrupt():
    """A majority of the voters stays, and two in-sync replicas of each partition. Where there are
    too few for that, waiting cannot help: a restart then needs only all the others."""
    spare = int(env.get("DB_PARAM_KIND") != "remove")
    (client, quorum), numbers = connect(), {one["id"]: one["number"] for one in present}
    partitions = client.partitions().items()
    allowed, blockers, gone = [], [], set()
    for name in env.get("DB_PARAM_MEMBERS", env["DB_SELF_ID"]).split():
        away = {*gone, numbers.get(name)}
        left = [vote["up"] and vote["id"] not in away for vote in quorum["voters"]]
        if sum(left) < min(len(left) // 2 + 1, len(left) - spare):
            reason = f"without it only {sum(left)} of {len(left)} voters serve"
            blockers.append((name, reason, "bring the others back first"))
            continue
        for (topic, _), it in partitions:
            stay = set(it["isr"]) - away
            if len(stay) < min(2, len(it["replicas"]) - spare, len(it["isr"])):
                reason = f"too few copies are in sync without {name}"
                blockers.append((f"topic {topic}", reason, "wait for its other replicas"))
                break
        else:
            gone = away
            allowed.append(name)
    if outage := restart_outage(it for it in partitions if gone & set(it[1]["replicas"])):
        warn(outage)
    done(output={"allowed": allowed}, blockers=[] if allowed else blockers)


def take_settings(client):
    """Live settings are kept by the cluster itself, and win over files."""
    wanted, changed = settings("live", typed=False), False
    # Not a setting of Kafka: a restore reads it from its own request.
    of_image = {"restore.keepExpired": wanted.pop("restore.keepExpired")}
    default = {"kind": 4, "name": "", "keys": None}  # of all brokers
    while True:
        told = client.call("DescribeConfigs", resources=[default], synonyms=False, docs=False)
        values = {one["name"]: one["value"] for one in told["results"][0]["configs"]}
        values.pop("min.insync.replicas", None)  # Kafka's own doing
        changes = [
            {"name": key, "operation": int(value is None), "value": value}
            for key, value in {**dict.fromkeys(values), **wanted}.items()
            if value != values.get(key)
        ]
        if not changes:
            return changed, values | of_image
        resources = [{**default, "configs": changes}]
        client.call("IncrementalAlterConfigs", resources=resources, check=False)
        changed = True
        sleep(0.1)


def reconfigure():
    from listeners import given_certificate, take_certificate

    if not SERVES:  # it has no port for clients, and brokers see to the settings
        done(output={"certificate": given_certificate()})
    client = Client(seconds=10)
    # Settings first: one of them may be what makes room for a connection to the clients' ports.
    changed, values = take_settings(client)
    is_new, certificate = take_certificate(client)
    done(changed or is_new, {"values": values, "certificate": certificate})


def post_start():
    done(SERVES and take_settings(Client(seconds=10))[0])


def rotate_secret():
    """For SCRAM the cluster has one password, which any broker sets. PLAIN goes by the files."""
    from accounts import set_passwords
    from login import is_taken

    password = secret("app")
    if not SERVES or env["DB_PARAM_PHASE"] == "add" or is_taken(password):
        done()
    set_passwords(Client(seconds=10), {"app": password})
    for _ in range(10):
        sleep(0.2)
        if is_taken(password):
            done(True)
    later("this broker has not got the new password yet", 1)


def account():
    from accounts import keep

    changed, refused = keep(Client(seconds=10), SELF) if SERVES else (False, {})
    done(changed, {"refused": refused})


def object():
    from objects import keep

    done(*keep(Client(seconds=5)))


def ask_worker():
    import json
    import socket

    question = env["DB_VERB"], request()["link"], [one["name"] for one in members("data")]
    with socket.socket(socket.AF_UNIX) as worker:
        worker.settimeout(8)
        worker.connect(WORKER)
        worker.sendall(json.dumps(question).encode() + b"\n")
        return json.load(worker.makefile())


def link_apply():
    if not SERVES:
        done(COPIES and ask_worker())
    from link import patiently, take_role

    done(patiently(take_role, request()["link"]))


def link_seed():
    from link import seed

    if not SERVES or env.get("DB_LINK_ROLE") != "Seeding":
        fail(20, "NotSeeding", "only a broker seeds, and only in the role Seeding")
    seed(request()["link"])
    done(True)


def link_status():
    if SERVES:
        from link import status

        done(output=status(request()["link"]))
    told = ask_worker() if COPIES else {}
    if told.get("flow") == "Connecting" and told.get("lag") and "reached" not in told:
        sleep(1)  # the first records after a quiet time are on their way
        told = ask_worker()
    done(output=told)


def upgrade_step():
    from upgrade import raise_features

    raise_features(*connect(), present)


def backup():
    from backup import Source, Unfit, write

    source = Source(connect, settings()["transaction.max.timeout.ms"] / 1000)
    try:
        position = write(source, sys.stdout.buffer)
    except (Unfit, Refused, OSError) as error:
        fail(30, "BackupFailed", str(error))
    done(output={"position": position})


def restore():
    from struct import error as TooShort

    from restore import Unfit, finish, receive

    if controllers:
        why = "a controller founds, and holds no topics: restore without members of `controller`"
        fail(21, "RestoreUnsupported", why)
    if env["DB_PARAM_PART"] not in ("backup", "end"):
        fail(20, "UnknownPart", "a backup of Kafka has no segments")
    try:
        receive(sys.stdin.buffer) if env["DB_PARAM_PART"] == "backup" else finish()
    except (Unfit, OSError) as error:
        fail(30, "RestoreFailed", str(error))
    except (LookupError, NameError, TooShort, TypeError, ValueError) as error:
        fail(30, "RestoreFailed", f"the backup is damaged: {error!r}")
    done(True)

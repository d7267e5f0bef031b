"""The verbs except `role` and `health`. Each call reads the cluster state from the active
controller."""

import os
from contextlib import suppress
from time import monotonic, sleep

from kafka import DATA, DECLARED, INVALID_CONFIG, INVALID_REQUEST, KEY, OWN_TOPIC_PREFIX, RETENTION
from kafka import UNKNOWN_TOPIC, WORKER, Client, Refused, list_topics, session, uuid, uuid_bytes
from kafka import volume
from sdk import done, env, fail, holds, later, member_key, members, memory, pending
from sdk import refuse, request, run, secret, settings, wait_for_room, warn

SELF = int(env["DB_SELF_NUMERIC_ID"])
OFF_HEAP_BYTES = 192 << 20  # for the JVM, the verbs and the agent; also in client/health.go
present = members()
joined = [one for one in present if one["state"] in ("joined", "leaving") or one["number"] == SELF]
brokers = {one["number"]: one["state"] for one in present if one["component"] == "data"}
controllers = [one["number"] for one in present if one["component"] == "controller"]
voters = controllers or brokers  # dedicated controllers, if there are any
IS_BROKER, IS_VOTER = SELF in brokers, SELF in voters
IS_MIRROR = env["DB_SELF_COMPONENT"] == "mirror"  # a Kafka client, not a node
# Controllers cannot list partitions, so they are used only until there is a broker.
contact_points = [one for one in joined if one["number"] in brokers]
contact_points = contact_points or [one for one in joined if one["number"] in controllers]


def connect():
    """Returns a client for the first member that reaches the active controller, and the quorum."""
    for one in sorted(contact_points, key=lambda one: one["number"] != SELF):
        try:
            client = Client(one["name"], one["component"], 4)
            quorum = client.quorum()
            client.seconds = 25
            return client, quorum
        except (OSError, Refused):
            pass
    raise ConnectionError(
        "no member can reach an active controller. A majority of controllers must be running"
    )


def restart_outage(partitions):
    """Describes the topics that cannot serve all clients during a restart, if there are any."""
    topics = {topic for (topic, _), it in partitions if len(it["replicas"]) < 3}
    topics = {it for it in topics if not it.startswith(OWN_TOPIC_PREFIX)}
    return topics and (
        f"A broker restart interrupts {list_topics(topics)}: partitions with replication factor 1 "
        "go offline, and those with factor 2 reject acks=all writes unless min.insync.replicas "
        "is 1."
    )


def default_factor():
    return min(3, max(1, sum(state != "leaving" for state in brokers.values())))


def prepare():
    if IS_MIRROR:  # stateless, so it only waits to be admitted
        holds("existing" if env["DB_SELF_STATE"] in ("joined", "leaving") else "fresh")
    member_key(KEY)
    is_used = env["DB_VOLUME_STARTED"] == "true"
    if not os.path.exists(DATA):
        holds("unreadable" if is_used else "fresh")
    wait_for_room(DATA)  # Kafka deletes logs for which it cannot write an index
    files = os.scandir(f"{DATA}/__cluster_metadata-0") if is_used else []
    logs = [it.stat().st_size for it in files if it.name.endswith((".log", ".checkpoint"))]
    if is_used and not any(logs):
        holds(
            "unreadable",
            "the cluster metadata log is missing or empty, so this node cannot vote safely",
        )
    if env["DB_SELF_STATE"] in ("joined", "leaving"):
        try:
            client, quorum = connect()
        except ConnectionError:
            holds("existing")  # all members may be starting at once
        votes = [vote["dir"] for vote in quorum["voters"]]
        if volume() not in votes if IS_VOTER else SELF not in client.brokers(True):
            holds("retired", f"node {SELF} and its volume were removed from the cluster")
    holds("existing")


def escape(value):
    """Quotes a value for a Java properties file."""
    text = str(value).encode("utf-16-be")
    units = (int.from_bytes(text[at : at + 2], "big") for at in range(0, len(text), 2))
    return "".join(chr(it) if 32 <= it < 127 and it != 92 else f"\\u{it:04x}" for it in units)


def render():
    from hashlib import sha256

    from listeners import for_clients, properties
    from replicas import FACTOR_KEYS

    limit, given = memory(320 << 20), settings("restart", "immutable", typed=False)
    # Brokers rely on the page cache. The JVM needs 130 MiB off-heap, and verbs and agent 32 MiB.
    usual = min(max(limit // 2 - (48 << 20), 112 << 20), 6 << 30) if limit else 512 << 20
    heap = int(given.pop("heap") or usual)
    if limit and heap > limit - OFF_HEAP_BYTES:
        why = f"heap must be at most the memory limit minus 192Mi, which is {(limit >> 20) - 192}Mi"
        fail(20, "HeapTooLarge", f"{why}. Lower heap, or raise the memory limit")
    java = [f"-Xmx{heap >> 10}k", f"-Dlog4j2.level={given.pop('logLevel')}"]
    java += [f"-Dbacklot.app={env['DB_SECRETS']}/app"]
    java += [f"-Dbacklot.link={env['DB_SECRETS']}/link/password"]
    # Config providers would let an administrator read files through dynamic settings.
    java += ["-Dorg.apache.kafka.automatic.config.providers=none"]
    small = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:ReservedCodeCacheSize=64m"]
    java += small if heap < 512 << 20 else ["-XX:+UseG1GC"]
    if IS_MIRROR:
        argv = ["/usr/bin/python3", "-BES", "/db/lib/mirror.py", str(heap), *java]
        done(output={"argv": argv, "env": {it: env[it] for it in ("DB_SECRETS", "PATH")}})

    client_listeners = for_clients() if IS_BROKER else {}
    ports = {name: port for name, (port, _) in client_listeners.items()}
    ports |= dict([("PEER", 9094)] * IS_BROKER + [("CONTROLLER", 9093)] * IS_VOTER)
    addresses = {name: f"{env['DB_SELF_NAME']}:{port}" for name, port in ports.items()}
    # If empty, the listener advertises no broker.
    addresses["OUTSIDE"] = IS_BROKER and env["DB_SELF_ADVERTISED"]
    protocols = [f"{name}:{protocol}" for name, (_, protocol) in client_listeners.items()]
    listeners = [f"{name}://:{port}" for name, port in ports.items()]
    if IS_BROKER:  # always enabled, so that creating a link needs no restart
        listeners.append("LINK://127.0.0.1:9097")
        protocols.append("LINK:SASL_PLAINTEXT")
        addresses["LINK"] = f"127.1.{SELF >> 8}.{SELF & 255}:7446"
    values = {
        "number": SELF,
        "roles": ",".join(["broker"] * IS_BROKER + ["controller"] * IS_VOTER),
        "listeners": ",".join(listeners),
        "advertised": ",".join(f"{name}://{it}" for name, it in addresses.items() if it),
        "protocols": ",".join([*protocols, "PEER:SSL", "CONTROLLER:SSL"]),
        "seeds": ",".join(f"{one['name']}:9093" for one in joined if one["number"] in voters),
    }
    # client/health.go reads this line, and requests a restart when the factor is outdated.
    derived = " ".join(key for key in FACTOR_KEYS if given.get(key) is None)
    header = f"# derived replication factor: {default_factor()} {derived}\n" if derived else ""
    defaults = dict.fromkeys(FACTOR_KEYS, default_factor())
    defaults["log.cleaner.dedupe.buffer.size"] = min(128 << 20, heap >> 5)
    given |= {key: it for key, it in defaults.items() if given.get(key) is None}
    given["broker.rack"] = env["DB_SELF_ZONE"] or None
    given |= properties(client_listeners)
    lines = [f"{key}={escape(value)}\n" for key, value in given.items() if value is not None]
    with open("/db/lib/server.properties", encoding="utf-8") as file:
        content = header + "".join(lines) + file.read() % values

    cluster = uuid(sha256(env["DB_CLUSTER_UID"].encode()).digest()[:16])
    cluster = cluster[0].replace("-", "_") + cluster[1:]  # Kafka's own ids never begin with a dash
    mode = "--standalone" if env["DB_FOUNDING"] == "true" else "--no-initial-controllers"
    files = [{"path": "/run/db/server.properties", "content": content}]
    done(output={"argv": ["/db/lib/start", mode, cluster, *java], "files": files})


def found():
    from accounts import full_access, set_passwords
    from acls import create_acls
    from state import PROTECTION

    client, _ = connect()
    create_acls(client, full_access("app") | PROTECTION)
    if is_new := env["DB_VOLUME_FOUNDED"] != "true":
        set_passwords(client, {"app": secret("app")})
    done(is_new, {"engineId": volume()})


def join():
    if IS_MIRROR:
        done()
    client, quorum = connect()
    if IS_VOTER and volume() not in [vote["dir"] for vote in quorum["voters"]]:
        address = {"Name": "CONTROLLER", "Host": env["DB_SELF_NAME"], "Port": 9093}
        voter = {"VoterID": SELF, "VoterDirectoryID": uuid_bytes(volume()), "Listeners": [address]}
        client.call("AddRaftVoter", TimeoutMillis=20000, **voter)
        pending("adding the node to the controller quorum", 0.6)
    if IS_BROKER and SELF not in client.brokers():
        pending("waiting for the Kafka controller to unfence the broker", 0.9)
    done(output={"engineId": volume()})


def remove_voter(client, quorum, number, volume):
    """Removes a member from the controller quorum if a majority of the others is available."""
    others = [vote["up"] for vote in quorum["voters"] if vote["id"] != number]
    for vote in quorum["voters"]:
        if vote["id"] == number and volume in ("", vote["dir"]):
            if sum(others) <= len(others) // 2:
                reason = (
                    f"the controller quorum would be lost without this node: only {sum(others)} "
                    f"of {len(others)} remaining voters are available"
                )
                refuse((f"node {number}", reason, "Recover the unavailable controllers first"))
            client.call("RemoveRaftVoter", VoterID=number, VoterDirectoryID=uuid_bytes(vote["dir"]))
            pending("removing the node from the controller quorum", 0.9)


def distribute_replicas(client):
    """Returns when the replicas are spread over the brokers that stay."""
    from cordon import uncordon
    from replicas import reassign

    uncordon(client, {node for node, state in brokers.items() if state == "joined"})
    reassign(client, brokers)


def leave():
    from cordon import cordon, is_cordoned

    if IS_MIRROR:
        done()
    client, quorum = connect()
    if IS_BROKER:
        # The replicas are checked after the cordon is confirmed. It is set last, because it can
        # leave too few brokers for the replication factor of new topics.
        is_closed = is_cordoned(client, SELF)
        distribute_replicas(client)
        if not is_closed:
            cordon(SELF)
    remove_voter(client, quorum, SELF, volume())
    done()


def forget():
    (client, quorum), number = connect(), int(env["DB_SUBJECT_NUMERIC_ID"])
    for (topic, _), it in client.partitions().items():
        if number in it["replicas"] and it["leader"] < 0:
            reason = f"only node {number} has the latest records of an offline partition"
            refuse(
                (
                    f"topic {topic}",
                    reason,
                    "Recover the node, or delete the topic to discard its data",
                )
            )
    if number in client.brokers():
        later(
            f"cannot remove Kafka node {number} until it has stopped and "
            "its broker session has expired"
        )
    remove_voter(client, quorum, number, env["DB_SUBJECT_ENGINE_ID"])
    if is_known := number in client.brokers(True):
        client.call("UnregisterBroker", BrokerID=number)
    done(is_known)


def rebalance():
    # Dedicated controllers start before the first broker, and cannot list topics.
    if IS_MIRROR or not any(one["number"] in brokers for one in joined):
        done()
    client, _ = connect()
    distribute_replicas(client)
    # Brokers that have left stay registered until their server has stopped.
    stale_brokers = client.brokers(True).keys() - client.brokers().keys() - brokers.keys()
    for stale_broker in stale_brokers:
        client.call("UnregisterBroker", BrokerID=stale_broker)
    done(stale_brokers)


def membership():
    """Lists the voters, and non-voting brokers unless they are leaving, hold no partitions and can
    receive none. Kafka does not track the `mirror` member, so it is listed while it is joining or
    joined."""
    from cordon import is_cordoned

    client, quorum = connect()
    listed = [(vote["id"], vote["dir"], True, vote["up"]) for vote in quorum["voters"]]
    if controllers:
        volumes, serving = {one["id"]: one["dir"] for one in quorum["observers"]}, client.brokers()
        held = {number for number, state in brokers.items() if state != "leaving"}
        leaving = (brokers.keys() - held) & serving.keys()
        held |= {node for node in leaving if not is_cordoned(client, node)}
        held |= {node for it in client.partitions().values() for node in it["replicas"]}
        for node in held & client.brokers(True).keys():
            listed.append((node, volumes.get(node, f"node {node}"), False, node in serving))
    workers = [one["number"] for one in members("mirror") if one["state"] in ("joining", "joined")]
    listed += [(node, f"node {node}", False, None) for node in workers]
    names, keys = {one["number"]: one["id"] for one in present}, ("engineId", "vote", "up")
    listed = [{"id": names.get(node), **dict(zip(keys, rest))} for node, *rest in listed]
    done(output={"members": listed})


def required_replicas(client, topics):
    """Returns each topic's effective min.insync.replicas, but at least two."""
    key = "min.insync.replicas"
    try:
        configs = client.configs("TOPIC", topics, [key]) if topics else {}
    except Refused as error:
        if error.code != UNKNOWN_TOPIC:
            raise
        later("a topic was deleted while its in-sync replicas were checked", 1)
    return {name: max(2, int(it[key]["Value"])) for name, it in configs.items()}


def can_disrupt():
    """Preserves a majority of voters and the required in-sync replicas. If there are too few
    voters or replicas for that, waiting cannot help, so a restart only requires all the others."""
    spare = int(env.get("DB_PARAM_KIND") != "remove")
    (client, quorum), numbers = connect(), {one["id"]: one["number"] for one in present}
    partitions = client.partitions().items()
    required = required_replicas(client, {topic for (topic, _), _ in partitions})
    allowed, blockers, gone = [], [], set()
    for name in env.get("DB_PARAM_MEMBERS", env["DB_SELF_ID"]).split():
        away = {*gone, numbers.get(name)}
        left = [vote["up"] and vote["id"] not in away for vote in quorum["voters"]]
        if sum(left) < min(len(left) // 2 + 1, len(left) - spare):
            reason = f"only {sum(left)} of {len(left)} controllers would remain available"
            blockers.append((name, reason, "Recover the unavailable controllers first"))
            continue
        for (topic, _), it in partitions:
            stay = set(it["isr"]) - away
            if len(stay) < min(required[topic], len(it["replicas"]) - spare, len(it["isr"])):
                reason = f"a partition would have too few in-sync replicas without {name}"
                blockers.append(
                    (f"topic {topic}", reason, "Wait for the other replicas to catch up")
                )
                break
        else:
            gone = away
            allowed.append(name)
    affected = [it for it in partitions if gone & set(it[1]["replicas"])]
    if outage := restart_outage(affected):
        warn(outage)
    if strict := {name for (name, _), it in affected if 3 <= len(it["replicas"]) <= required[name]}:
        warn(
            f"A broker restart interrupts acks=all writes to {list_topics(strict)}, because "
            "min.insync.replicas is not below the replication factor."
        )
    done(output={"allowed": allowed}, blockers=[] if allowed else blockers)


def apply_settings(client):
    """Applies live settings as dynamic cluster configs, which override server.properties."""
    wanted, changed = settings("live", typed=False), False
    # Not settings of Kafka: the verbs read them from their own requests.
    own_keys = [key for key in wanted if key.startswith(("restore.", "rebalance."))]
    image_settings = {key: wanted.pop(key) for key in own_keys}
    deadline = monotonic() + 15
    while True:
        values = {key: it["Value"] for key, it in client.configs("BROKER", [""])[""].items()}
        # Other dynamic settings belong to administrators.
        manual = {it for it in RETENTION if wanted[it] is None and DECLARED + it not in values}
        owned = {key: it for key, it in wanted.items() if key not in manual}
        changes = {key: it for key, it in owned.items() if it != values.get(key)}
        markers = {DECLARED + key: wanted[key] for key in RETENTION}
        markers = {key: it for key, it in markers.items() if (it is None) == (key in values)}
        if not changes | markers:
            return changed, {key: values[key] for key in owned if key in values} | image_settings
        if monotonic() > deadline:
            later(f"this broker has not received the settings {', '.join(changes or markers)} yet")
        try:
            client.alter_configs("BROKER", "", changes | markers)
        except Refused as error:
            if error.code not in (INVALID_CONFIG, INVALID_REQUEST):
                raise
            fail(20, "InvalidSetting", f"Kafka rejected {', '.join(changes)}: {error}")
        changed = True
        sleep(0.1)


def read_startup_settings(client):
    """Returns the values of the user's other settings, and warns of those that Kafka ignores."""
    configs = client.configs("BROKER", [str(SELF)])[str(SELF)]
    keys = [key for key, it in settings("restart", typed=False).items() if it and key in configs]
    # Kafka has no type for per-listener settings either.
    unknown = [it for it in keys if configs[it]["ConfigType"] == "UNKNOWN"]
    if unknown := [it for it in unknown if not it.startswith("listener.name.")]:
        names = ", ".join(unknown)
        warn(f"Kafka ignores these unknown settings unless a plugin reads them: {names}.")
    return {key: configs[key]["Value"] for key in keys}


def reconfigure():
    from listeners import given_certificate, reload_certificate
    from throttle import set_limit

    set_limit(settings(typed=False)["rebalance.bytesPerSecond"])
    if not IS_BROKER:  # no client listeners, and the brokers apply the settings
        done(output={"certificate": given_certificate()})
    client = Client(seconds=10)
    # Apply settings first: the certificate check may need a higher connection limit.
    changed, values = apply_settings(client)
    is_new, certificate = reload_certificate(client)
    values |= read_startup_settings(client)
    done(changed or is_new, {"values": values, "certificate": certificate})


def post_start():
    done(IS_BROKER and apply_settings(Client(seconds=10))[0])


def pre_stop():
    """Starts shutdown.py through the FIFO that `start` has created."""
    with suppress(OSError):  # this member is not a broker, or the program has already started
        os.close(os.open("/run/db/stopping", os.O_WRONLY | os.O_NONBLOCK))
    done()


def rotate_secret():
    """Sets the cluster-wide SCRAM password from any broker. PLAIN reads the secret files
    instead."""
    from accounts import set_passwords
    from listeners import accepts_password

    password = secret("app")
    if not IS_BROKER or env["DB_PARAM_PHASE"] == "add" or accepts_password(password):
        done()
    set_passwords(Client(seconds=10), {"app": password})
    for _ in range(10):
        sleep(0.2)
        if accepts_password(password):
            done(True)
    later("this broker has not received the new password yet", 1)


def account():
    from accounts import reconcile

    if not IS_BROKER:
        done(output={"refused": {}})
    done(*reconcile(Client(seconds=10), SELF))


def object():
    from objects import reconcile

    done(*reconcile(Client(seconds=5)))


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
    if not IS_BROKER:
        done(IS_MIRROR and ask_worker())
    from link import converge, apply_role

    done(converge(apply_role, request()["link"]))


def link_seed():
    from link import seed

    if not IS_BROKER or env.get("DB_LINK_ROLE") != "Seeding":
        fail(
            20,
            "NotSeeding",
            "the link-seed verb can run only on a broker with DB_LINK_ROLE=Seeding",
        )
    seed(request()["link"])
    done(True)


def link_status():
    if IS_BROKER:
        from link import status

        done(output=status(request()["link"]))
    reply = ask_worker() if IS_MIRROR else {}
    if reply.get("flow") == "Connecting" and reply.get("lag") and "reached" not in reply:
        sleep(1)  # the first records after an idle period are in flight
        reply = ask_worker()
    done(output=reply)


def upgrade_step():
    from upgrade import raise_features

    raise_features(*connect(), present)


def backup():
    from backup import back_up

    back_up()


def restore():
    import restore as parts

    parts.restore()


def import_step():
    import imports

    imports.run_step(len(brokers))

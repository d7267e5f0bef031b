"""A broker's part in a link. The role is a set of ACLs, which all brokers share.

Kafka cannot change them on a condition. So the epoch is noted first, and a broker changes only what
differs in the very list that shows it no newer epoch.
"""

from contextlib import suppress
from time import monotonic, sleep

from accounts import ALLOW, CREATE, DELETE, DENY, GROUP, LITERAL, PREFIX, TOPIC, WRITE
from accounts import Acl, acls, change, granted, note, user_of
from journal import SEEDED, Cluster, key_of
from kafka import INTERNAL, OF_LINKS, Client, Refused
from sdk import later

CLUSTER, ALTER, DESCRIBE, ALTER_CONFIGS = 4, 7, 8, 11
CHANGES = WRITE, CREATE, DELETE, ALTER, ALTER_CONFIGS
FENCE = {Acl(TOPIC, "*", LITERAL, "User:*", "*", it, DENY) for it in CHANGES}
FENCE.add(Acl(CLUSTER, "kafka-cluster", LITERAL, "User:*", "*", CREATE, DENY))
GUARD = {Acl(TOPIC, OF_LINKS, PREFIX, "User:*", "*", it, DENY) for it in CHANGES}
# The worker may copy; and it has, since clients last wrote.
COPIES, COPIED = note("link", "backlot copies"), note("link", "backlot copied")
EPOCH, REPLACED = "backlot link ", 1 << 65
TUNNEL = "127.3.0.1"


def patiently(step, link):
    """Repeats a step until it finds nothing to do; answers whether there was something."""
    cluster, changed, deadline = Cluster(link, Client(), Client), False, monotonic() + 10
    while True:
        why = "this broker has not got the change yet"
        try:
            if not step(cluster):
                return changed
        except Refused as error:  # another broker was quicker, or a partition has no leader yet
            why = str(error)
        if monotonic() > deadline:
            later(why, 1)
        changed = True
        sleep(0.05)
        cluster.refresh()


def wanted(cluster, present):
    role = cluster.link["role"]
    if role == "Unlinked":
        return set()
    entries = set(GUARD) if role == "Writer" else GUARD | FENCE | present & {COPIED}
    if role == "Mirror":
        entries |= {COPIES, COPIED}
    if cluster.link.get("serves"):
        entries.add(Acl(GROUP, "*", LITERAL, "User:link", TUNNEL, DESCRIBE, ALLOW))
        for name in [cluster.journal, *(cluster.link.get("include") or ["*"])]:
            with suppress(ValueError):  # no topic has such a name
                rights = granted("link", f"Read:topics:{name}")
                entries |= {it._replace(host=TUNNEL) for it in rights}
    return entries


def claim(cluster, present):
    """Notes the caller's epoch, and that other links are over. Ends the verb if it is old."""
    notes = {it for it in present if user_of(it) == "backlot" and it.name.startswith(EPOCH)}
    ranks = [it.name.split()[2:] for it in notes]
    own, rank = cluster.link["id"], 2 * cluster.link["epoch"] + (cluster.link["role"] == "Unlinked")
    if any(name == own and int(it) > rank for name, it in ranks):
        later("the cluster has a newer role in the link than this member was told of", 1)
    ranks = {name: REPLACED for name, _ in ranks} | {own: rank}
    new = {note("backlot", f"{EPOCH}{name} {it}") for name, it in ranks.items()}
    change(cluster.client, "CreateAcls", new - notes)
    change(cluster.client, "DeleteAcls", notes - new)
    return new != notes


def note_promotion(cluster):
    """Where the peer's records end, so that it will not get them back."""
    cluster.refresh()
    ends = cluster.final_ends()
    # Otherwise another broker has noted them, and these may count new records.
    if all(acls(cluster.broker(it)) >= FENCE | {COPIED} for it in cluster.brokers):
        topics = {
            name: [it["id"], [ends[name, at] for at in sorted(it["partitions"])]]
            for name, it in cluster.selected.items()
        }
        cluster.write({key_of("promoted"): [cluster.link["epoch"], topics], key_of("diverged"): ""})
        return True
    return False


def take_role(cluster):
    client, role, serves = cluster.client, cluster.link["role"], cluster.link.get("serves")
    present = acls(client)
    is_new, entries = claim(cluster, present), wanted(cluster, present)
    if role == "Writer" and COPIED in present:
        change(client, "DeleteAcls", present & {COPIES})
        try:
            if not note_promotion(cluster):
                return True
        except (OSError, Refused):
            if serves:  # a forced writer does not wait: its peer is seeded anew
                raise
        change(client, "DeleteAcls", {COPIED})
    surplus = {it for it in present - entries if it in FENCE | GUARD or user_of(it) == "link"}
    # The peer stops to read before this cluster copies, so that no record goes round.
    change(client, "DeleteAcls", surplus)
    change(client, "CreateAcls", sorted(entries - present, key=lambda it: it.permission))
    if serves and cluster.journal not in cluster.topics:
        cluster.create_journal()
        return True
    ours = [it for it in cluster.topics if it.startswith(OF_LINKS)]
    old = [it for it in ours if role == "Unlinked" or not it.startswith(cluster.journal)]
    cluster.delete(old)
    return is_new or surplus or entries - present or old


def seed(link):
    def clear(cluster):
        present = acls(cluster.client)
        if claim(cluster, present) or COPIES in present or not present >= FENCE:
            later("the cluster is not fenced yet", 1)
        # The journal goes first and comes last: without it nothing is copied.
        names = [it for it in cluster.topics if it.startswith(OF_LINKS)] + list(cluster.selected)
        cluster.delete(names)
        return names

    def begin(cluster):
        if cluster.journal not in cluster.topics:
            cluster.create_journal()
            return True
        cluster.write({key_of("follows"): SEEDED})
        return False

    patiently(clear, link)
    patiently(begin, link)


def status(link):
    client = Client()
    is_fenced = acls(client) >= FENCE
    if is_fenced == (link["role"] in ("Writer", "Unlinked")):
        return {"message": "another broker was told of another role"}
    cluster = Cluster(link, client, Client)
    if link["role"] in ("Writer", "Fenced") and not link.get("serves"):
        # Also topics that are not selected count: the fence would stop their producers.
        return {"empty": all(it in INTERNAL or it.startswith(OF_LINKS) for it in cluster.topics)}
    if link["role"] != "Fenced":
        return {}
    try:
        return {"token": cluster.token(cluster.final_ends())}
    except Refused as error:
        return {"message": str(error)}

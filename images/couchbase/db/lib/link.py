"""Links: each side replicates its bucket `app` with XDCR. Untested on a real server.

XDCR connects to a node's alternate address, which is the tunnel. It falls back to the node's name,
which may also exist in the sending cluster. The writing user is therefore named after its cluster,
so that a cluster cannot replicate to itself and report success."""

from pathlib import Path
from time import monotonic
from urllib.parse import quote

from couchbase import Refused, call
from member import BUCKET, SELF, Cluster
from sdk import done, env, later

PREFIX = "backlot-link-"
NAME = PREFIX + env.get("DB_LINK_ID", "")  # names the remote reference and the read-only user
STANDS = env.get("DB_LINK_ROLE") != "Unlinked"
SERVES = STANDS and env.get("DB_LINK_SERVES") == "true"
PEER, REST, DATA = "127.2.0.1", 7446, 7447
ADDRESS = "/node/controller/setupAlternateAddresses/external"
USERS, REFERENCES = "/settings/rbac/users/local", "/pools/default/remoteClusters"
REPLICATIONS = "/pools/default/replications"
GROUPS, HISTORY = "/settings/rbac/groups", PREFIX + "history"
STALL_SECONDS = 60
RUNNING = 1  # goxdcr's `pipeline_status`
MARK = Path("/tmp", NAME)  # this node's changes at the last poll: sent, left, and since when


def password():
    return Path(env["DB_SECRETS"], "link/password").read_text().strip()


def ask_peer(path):
    return call("GET", path, host=PEER, port=REST, login=(NAME, password()), seconds=3, most_mib=2)


def claim():
    """Exits the verb if a newer link has superseded this one.

    Link IDs are unordered, so recent ones are stored in a group without roles or users. The member
    that recorded the newest ID may correct it, because its own view is monotonic."""
    groups = {it["id"]: it.get("description") for it in call("GET", GROUPS)}
    author, *ids = (groups.get(HISTORY) or SELF).split()
    own = env["DB_LINK_ID"]
    if ids[:1] == [own]:
        return False
    if own in ids and author != SELF:
        later(
            f"waiting for this member's link configuration to be updated: {author} has recorded "
            f"the newer link {ids[0]} in the user group {HISTORY}"
        )
    history = " ".join([SELF, own, *ids[:15]])
    call("PUT", f"{GROUPS}/{HISTORY}", {"roles": "", "description": history})
    return True


def set_address(node):
    """Sets the alternate address, which only the node itself can do. Returns whether it changed."""
    number, ports = int(env["DB_SELF_NUMERIC_ID"]), {"mgmt": REST, "kv": DATA}
    host = {"hostname": f"127.1.{number >> 8}.{number & 255}"}
    is_set = node.get("alternateAddresses", {}).get("external") == {**host, "ports": ports}
    if SERVES and not is_set:
        call("PUT", ADDRESS, host | ports)
    elif is_set and not STANDS:
        call("DELETE", ADDRESS)
    else:
        return False
    return True


def set_users():
    writer = f"{NAME}-{call('GET', '/pools')['uuid']}"
    wanted = {writer: "replication_target[app]", NAME: "data_monitoring[app]"} if SERVES else {}
    present = {it["id"]: it["roles"] for it in call("GET", USERS) if it["id"].startswith(PREFIX)}
    old, missing = present.keys() - wanted.keys(), [it for it in wanted if not present.get(it)]
    for name in old:
        call("DELETE", f"{USERS}/{name}")
    for name in missing:
        call("PUT", f"{USERS}/{name}", {"password": password(), "roles": wanted[name]})
    return bool(old or missing)


def end_former_links():
    ours = [it for it in call("GET", REFERENCES) if it["name"].startswith(PREFIX)]
    former = [it for it in ours if it["name"] != NAME or not STANDS]
    for reference in former:
        for it in call("GET", REPLICATIONS):
            if it["id"].startswith(reference["uuid"] + "/"):
                call("DELETE", f"/controller/cancelXDCR/{quote(it['id'], '')}")
        call("DELETE", f"{REFERENCES}/{reference['name']}")
    return bool(former)


def apply():
    seen = Cluster()
    if not env.get("DB_LINK_ROLE") or SELF not in seen.nodes:
        done()  # `join` gives it its address
    if not seen.has_majority:
        later("Couchbase cannot reach a majority of the members")
    done(claim() | set_address(seen.nodes[SELF]) | end_former_links() | set_users())


def begin(uuid):
    """Starts XDCR. Not part of `apply`, because both calls fail unless the peer is reachable."""
    if all(it["name"] != NAME for it in call("GET", REFERENCES)):
        form = {"name": NAME, "hostname": f"{PEER}:{REST}", "network_type": "external"}
        form |= {"username": f"{NAME}-{uuid}", "password": password()}
        # Otherwise XDCR replaces the shared address with that of one member, which may leave.
        call("POST", REFERENCES, {**form, "restrictHostnameReplace": 1})
    if all(it["id"] != f"{uuid}/app/app" for it in call("GET", REPLICATIONS)):
        form = {"fromBucket": "app", "toCluster": NAME, "toBucket": "app"}
        # Otherwise XDCR backs off for up to six minutes after a network partition.
        form |= {"retryOnRemoteAuthErrMaxWaitSec": 30, "retryOnErrExceptAuthErrMaxWaitSec": 30}
        call("POST", "/controller/createReplication", {**form, "replicationType": "continuous"})


def collections(manifest):
    """Returns the user collections, excluding the scope `_system`."""
    scopes = [it for it in manifest["scopes"] if it["name"] != "_system"]
    return {f"{scope['name']}.{it['name']}" for scope in scopes for it in scope["collections"]}


def sending(uuid):
    """Returns this node's replication state and message, as reported by goxdcr.

    The task list is unreliable: it shows `running` with no backlog even if XDCR never started."""
    reply = call("GET", "/pools/default/replicationInfos", port=9998)
    own = next((it for it in reply if it["Id"] == f"{uuid}/app/app"), {})
    stats, errors = own.get("StatsMap") or {}, own.get("ErrorList")
    # The list also has mere warnings.
    message = errors[0]["ErrorMsg"][:300] if errors else None
    before = [*map(int, MARK.read_text().split())] if MARK.exists() else []
    MARK.unlink(missing_ok=True)
    if stats.get("pipeline_status") != RUNNING or stats.get("changes_left", -1) < 0:
        message = message or "cross data center replication (XDCR) is not running yet"
        return "Stalled" if errors else "Connecting", message
    sent, left, now = stats["docs_processed"], stats["changes_left"], int(monotonic())
    was_sent, was_left, since = before or (0, 0, now)
    if sent != was_sent or not (left and was_left):
        since = now
    MARK.write_text(f"{sent} {left} {since}")
    if now - since >= STALL_SECONDS:
        return (
            "Stalled",
            message or f"XDCR has sent none of its {left} pending changes for {now - since} s",
        )
    # While clients write, something is always left.
    keeps_up = left == 0 or (before and sent >= was_sent + was_left)
    return "Replicating" if keeps_up else "CatchingUp", message


def status():
    def report(flow, message, lag=None):
        done(output={"flow": flow, "message": message, "lag": lag})

    seen = Cluster(seconds=3)
    if not env.get("DB_LINK_ROLE") or SELF not in seen.nodes or SELF in seen.idle:
        done(output={})
    if not SERVES:
        report("Connecting", "the DatabaseLink is disconnected")
    # Only one member does this, to avoid duplicate remote references.
    is_first = seen.has_majority and SELF == min(seen.nodes.keys() - seen.idle)
    set_address(seen.nodes[SELF])
    if is_first:
        claim()
        set_users()  # a member with an outdated view of the link may have removed them
    try:
        uuid, tasks = ask_peer("/pools")["uuid"], ask_peer("/pools/default/tasks")
        theirs = collections(ask_peer(f"{BUCKET}/scopes"))
    except (OSError, Refused) as error:
        report("Connecting", f"the linked Database is not responding: {error}")
    try:
        if is_first:
            begin(uuid)
    except (OSError, Refused) as error:
        report("Stalled", f"cannot start XDCR: {error}")
    inbound = f"{call('GET', '/pools')['uuid']}/app/app"
    lag = next((it.get("changesLeft", -1) for it in tasks if it.get("id") == inbound), -1)
    if lag < 0:
        report("Connecting", "the linked Database has not started replicating yet")
    # XDCR skips documents in collections that the peer lacks, and counts them as processed.
    if missing := sorted(collections(call("GET", f"{BUCKET}/scopes")) - theirs):
        names = ", ".join(missing)[:300]
        report(
            "Stalled",
            (
                "some collections cannot be replicated because the linked Database does not have "
                f"them. Create them there: {names}"
            ),
            lag,
        )
    report(*sending(uuid), lag)

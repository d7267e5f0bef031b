"""Links: each end sends its bucket `app` to the other by XDCR. Never run on a real server.

XDCR reaches a node by its alternate address, here that of the tunnel. Without one it takes the
node's name, which a node of the sender may have too. So the user that may write is named after its
cluster: no end can take its own documents, and count them as sent."""

from pathlib import Path
from time import monotonic
from urllib.parse import quote

from couchbase import Refused, call
from member import BUCKET, SELF, Cluster
from sdk import done, env, later

PREFIX = "backlot-link-"
NAME = PREFIX + env.get("DB_LINK_ID", "")  # of the reference, and of the user that only looks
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
    """Ends the verb if another link has followed this one. Ids have no order, so the cluster keeps
    the last ones, in a group without rights or users. The member that entered the newest may
    correct it, as its own view never goes back."""
    groups = {it["id"]: it.get("description") for it in call("GET", GROUPS)}
    author, *ids = (groups.get(HISTORY) or SELF).split()
    own = env["DB_LINK_ID"]
    if ids[:1] == [own]:
        return False
    if own in ids and author != SELF:
        later(f"{author} knows the later link {ids[0]}, says the group {HISTORY}")
    history = " ".join([SELF, own, *ids[:15]])
    call("PUT", f"{GROUPS}/{HISTORY}", {"roles": "", "description": history})
    return True


def set_address(node):
    """Of the own node, which nobody else can. Like the next two it tells whether it changed any."""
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
        later("the server sees no majority of the members")
    done(claim() | set_address(seen.nodes[SELF]) | end_former_links() | set_users())


def begin(uuid):
    """Not for `apply`: the server refuses both calls unless the peer answers."""
    if all(it["name"] != NAME for it in call("GET", REFERENCES)):
        form = {"name": NAME, "hostname": f"{PEER}:{REST}", "network_type": "external"}
        form |= {"username": f"{NAME}-{uuid}", "password": password()}
        # Else the address of any member would be replaced by that of one, which may leave.
        call("POST", REFERENCES, {**form, "restrictHostnameReplace": 1})
    if all(it["id"] != f"{uuid}/app/app" for it in call("GET", REPLICATIONS)):
        form = {"fromBucket": "app", "toCluster": NAME, "toBucket": "app"}
        # Else it pauses for up to six minutes after a cut.
        form |= {"retryOnRemoteAuthErrMaxWaitSec": 30, "retryOnErrExceptAuthErrMaxWaitSec": 30}
        call("POST", "/controller/createReplication", {**form, "replicationType": "continuous"})


def collections(manifest):
    """Those of clients: the scope `_system` is the server's."""
    scopes = [it for it in manifest["scopes"] if it["name"] != "_system"]
    return {f"{scope['name']}.{it['name']}" for scope in scopes for it in scope["collections"]}


def sending(uuid):
    """Flow and message of this node's share, from goxdcr itself: the list of tasks says `running`
    with nothing left also of a replication that has never started."""
    told = call("GET", "/pools/default/replicationInfos", port=9998)
    own = next((it for it in told if it["Id"] == f"{uuid}/app/app"), {})
    stats, errors = own.get("StatsMap") or {}, own.get("ErrorList")
    # The list also has mere warnings.
    message = errors[0]["ErrorMsg"][:300] if errors else None
    before = [*map(int, MARK.read_text().split())] if MARK.exists() else []
    MARK.unlink(missing_ok=True)
    if stats.get("pipeline_status") != RUNNING or stats.get("changes_left", -1) < 0:
        return "Stalled" if errors else "Connecting", message or "XDCR starts, or was paused"
    sent, left, now = stats["docs_processed"], stats["changes_left"], int(monotonic())
    was_sent, was_left, since = before or (0, 0, now)
    if sent != was_sent or not (left and was_left):
        since = now
    MARK.write_text(f"{sent} {left} {since}")
    if now - since >= STALL_SECONDS:
        return "Stalled", message or f"XDCR has sent none of {left} changes for {now - since} s"
    # While clients write, something is always left.
    keeps_up = left == 0 or (before and sent >= was_sent + was_left)
    return "Replicating" if keeps_up else "CatchingUp", message


def status():
    def tell(flow, message, lag=None):
        done(output={"flow": flow, "message": message, "lag": lag})

    seen = Cluster(seconds=3)
    if not env.get("DB_LINK_ROLE") or SELF not in seen.nodes or SELF in seen.idle:
        done(output={})
    if not SERVES:
        tell("Connecting", "the two ends are cut off from each other")
    # One member only: two could make a reference each.
    is_first = seen.has_majority and SELF == min(seen.nodes.keys() - seen.idle)
    set_address(seen.nodes[SELF])
    if is_first:
        claim()
        set_users()  # which a member that heard of the link late may have removed
    try:
        uuid, tasks = ask_peer("/pools")["uuid"], ask_peer("/pools/default/tasks")
        theirs = collections(ask_peer(f"{BUCKET}/scopes"))
    except (OSError, Refused) as error:
        tell("Connecting", f"the peer does not answer: {error}")
    try:
        if is_first:
            begin(uuid)
    except (OSError, Refused) as error:
        tell("Stalled", f"XDCR does not begin: {error}")
    inbound = f"{call('GET', '/pools')['uuid']}/app/app"
    lag = next((it.get("changesLeft", -1) for it in tasks if it.get("id") == inbound), -1)
    if lag < 0:
        tell("Connecting", "the peer does not send yet")
    # XDCR passes over their documents, and counts them as done.
    if missing := sorted(collections(call("GET", f"{BUCKET}/scopes")) - theirs):
        names = ", ".join(missing)[:300]
        tell("Stalled", f"collections are not sent until you make them at the peer: {names}", lag)
    tell(*sending(uuid), lag)

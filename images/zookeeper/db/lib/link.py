"""Link verbs, which control build/Member.java. A guest is an observer at the target of a Stretch.

`link-seed` marks a volume as `guest`. A release (promotion) changes the marker to `released`, which
is removed once the member has synchronized with its own Database's ensemble.
"""

import os
import time
from _socket import AF_UNIX, socket

from member import DATA, GUEST, ORDER, RELEASED, ask, content, is_guest, line, parse, stored
from member import has_digest_mismatch, is_serving
from sdk import done, env, holds, later, members

ID, ROLE = env.get("DB_LINK_ID", ""), env.get("DB_LINK_ROLE", "")
SERVES = env.get("DB_LINK_SERVES") == "true"
SEED, ASIDE, FILES = "/data/seed", "/data/aside", f"{DATA}/version-2"
# Contains "keep" or "discard" once a guest has compared its history with the other members'.
DECISION = f"{DATA}/release-decision"
WAITING_SINCE, UNREACHABLE_TIMEOUT_SECONDS = f"{ORDER}.waiting-since", 60


def flush(path):
    file = os.open(path, os.O_RDONLY)
    os.fsync(file)
    os.close(file)


def move(old, new):
    flush(old)
    os.rename(old, new)
    flush(os.path.dirname(new))


def write(path, text):
    with open(f"{path}.new", "w", encoding="utf-8") as file:
        file.write(text)
    move(file.name, path)


def needs_release():
    return is_guest() and ROLE and (ROLE == "Unlinked" or content(GUEST) != ID)


def order():
    if not is_guest():
        if ROLE in ("Fenced", "Seeding", "Guest"):
            return "FENCED"
        return "OPEN" if SERVES else "CLOSED"
    if needs_release():
        return "RESTART" if content(DECISION) else "FENCED"
    return "OPEN" if ROLE == "Guest" and SERVES else "FENCED"


def state():
    """Makes the server apply the order file, and returns its link state."""
    server = socket(AF_UNIX)
    server.settimeout(8)
    server.connect(f"{ORDER}.sock")
    status = parse(b"".join(iter(lambda: server.recv(4096), b"")).decode())
    if status.get("order") != order():
        later("ZooKeeper has not applied its role in the DatabaseLink yet. Check the server log")
    if status.get("synced") == "true" and os.path.exists(RELEASED):
        os.unlink(RELEASED)
    return status


def decide_release():
    """Returns whether this fenced guest must "keep" or "discard" its data. See forks.py."""
    import forks

    own = forks.fetch(env["DB_SELF_NAME"])
    if not own or own.is_observing:
        later("waiting for the observer to disconnect from the source", 1)
    if not content(WAITING_SINCE):
        write(WAITING_SINCE, str(time.time()))
    has_timed_out = time.time() - float(content(WAITING_SINCE)) > UNREACHABLE_TIMEOUT_SECONDS
    awaited = []
    for member in other_members():
        try:
            other = forks.fetch(member["name"])
        except OSError:
            if has_timed_out:
                continue
            other = None
        if not other:
            awaited.append(member["id"])
        elif forks.is_superseded(own, other):
            return "discard"
    if awaited:
        later(
            f"waiting to compare transaction histories with {', '.join(awaited)} to verify that "
            "this member's data is current"
        )
    return "keep"


def other_members():
    return [it for it in members() if it["state"] == "joined" and it["id"] != env["DB_SELF_ID"]]


def link_apply():
    if not ROLE:
        done()
    changed = (content(ORDER) or "CLOSED") != order()
    write(ORDER, order())
    if needs_release() and not content(DECISION):
        state()  # applies the fence
        write(DECISION, decide_release())
        os.unlink(WAITING_SINCE)
        write(ORDER, order())
    if state()["order"] == "RESTART":
        later("the observer is restarting as a voting member")
    done(changed)


def link_status():
    status = state()
    if not is_guest():
        empty = status["empty"] == "true"
        is_sure = not empty or status["synced"] == "true"
        done(output={"empty": empty if is_sure and not SERVES else None})
    if ROLE != "Guest":
        done(output={})
    lag = int(status["lag"]) if "lag" in status else None
    if lag is not None and differs():
        why = "this observer's data digest differs from the source's. Replace this member"
        done(output={"flow": "Diverged", "message": why})
    output = {"flow": status["flow"], "message": status.get("message")}
    done(output={**output, "lag": lag, "lagSeconds": 0 if lag == 0 else None})


def differs():
    try:
        return has_digest_mismatch(ask("mntr"))
    except ConnectionResetError:
        return False  # the server is at its connection limit


def link_seed():
    if not ROLE or content(GUEST) == ID:
        done()
    seed()
    done(True)


def seed():
    from shutil import rmtree

    os.makedirs(f"{SEED}/version-2", exist_ok=True)
    write(f"{SEED}/guest", ID)
    if os.path.exists(DATA):
        rmtree(ASIDE, ignore_errors=True)
        move(DATA, ASIDE)
    move(SEED, DATA)


def has_data():
    return bool(stored("version-2/snapshot") or stored("version-2/log"))


def release():
    """Converts a guest's volume into a voter's.

    New epochs start far above the source's, because an absent member may have seen later ones. The
    server derives currentEpoch from its data, because an observer writes that file before it syncs.
    """
    from shutil import copytree, rmtree

    if content(DECISION) == "keep":
        # Keep a copy, because this member may have the most data and still miss the election.
        rmtree(ASIDE, ignore_errors=True)
        copytree(FILES, ASIDE, copy_function=os.link)
    elif has_data():
        rmtree(ASIDE, ignore_errors=True)
        move(FILES, ASIDE)
    os.makedirs(FILES, exist_ok=True)
    accepted = int(content(f"{FILES}/acceptedEpoch") or 1) if has_data() else 0
    if os.path.exists(f"{FILES}/currentEpoch"):
        os.unlink(f"{FILES}/currentEpoch")
    write(f"{FILES}/acceptedEpoch", str((accepted + 0xFFFF) & ~0xFFFF))
    move(GUEST, RELEASED)


def wait_for_serving_guest():
    """Guests that do not serve may have transactions that the source has lost. A new guest would
    follow that source and serve its older data."""
    others = other_members()
    if others and not any(is_serving(it["name"]) for it in others):
        later(
            "cannot add this member while no existing observer follows the source. Repair the link "
            "or promote the target first"
        )


def before_start():
    """The link's part of `prepare`. Ends the verb if the volume is legitimately empty."""
    if os.path.exists(f"{SEED}/guest") and not os.path.exists(DATA):
        move(SEED, DATA)
    if ROLE == "Guest" and content(GUEST) != ID:
        if has_data():
            holds("foreign", "the volume's data does not belong to this link. Replace this member")
        wait_for_serving_guest()
        seed()
    if order() == "RESTART":
        release()
    if ROLE or is_guest():
        write(ORDER, order())
    if not is_guest() and not os.path.exists(RELEASED):
        return
    own = [one for one in members() if one["id"] == env["DB_SELF_ID"]]
    voters = [one for one in members() if one["state"] == "joined"]
    listed = own if is_guest() else voters and [one for one in members() if one in own + voters]
    write(f"{ORDER}.members", "".join(map(line, listed)))
    if not has_data() and env["DB_VOLUME_STARTED"] == "true":
        if not is_guest() and own[0] in voters and not stored("conf/zoo.cfg.dynamic"):
            write(f"{DATA}/initialize", "")  # allows it to vote for a member that has data
        holds("existing")

"""A stretch: the verbs' side of build/Member.java. A volume is a guest's from `link-seed` on, and
then one that was released until it has been in sync with an ensemble of its own Database."""

import os
from _socket import AF_UNIX, socket

from member import DATA, GUEST, ORDER, RELEASED, ask, content, is_guest, line, parse, stored
from member import has_digest_mismatch, is_serving
from sdk import done, env, holds, later, members

ID, ROLE = env.get("DB_LINK_ID", ""), env.get("DB_LINK_ROLE", "")
SERVES = env.get("DB_LINK_SERVES") == "true"
SEED, ASIDE, FILES = "/data/seed", "/data/aside", f"{DATA}/version-2"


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


def order():
    if not is_guest():
        if ROLE in ("Fenced", "Seeding", "Guest"):
            return "FENCED"
        return "OPEN" if SERVES else "CLOSED"
    if ROLE and (ROLE == "Unlinked" or content(GUEST) != ID):
        return "RESTART"
    return "OPEN" if ROLE == "Guest" and SERVES else "FENCED"


def state():
    """Of the server, which has obeyed."""
    server = socket(AF_UNIX)
    server.settimeout(8)
    server.connect(f"{ORDER}.sock")
    told = parse(b"".join(iter(lambda: server.recv(4096), b"")).decode())
    if told.get("order") != order():
        later("the server has not taken its part in the link: see its log")
    if told.get("synced") == "true" and os.path.exists(RELEASED):
        os.unlink(RELEASED)
    return told


def link_apply():
    if not ROLE:
        done()
    changed = (content(ORDER) or "CLOSED") != order()
    write(ORDER, order())
    if state()["order"] == "RESTART":
        later("the server starts again, as a voter")
    done(changed)


def link_status():
    told = state()
    if not is_guest():
        empty = told["empty"] == "true"
        is_sure = not empty or told["synced"] == "true"
        done(output={"empty": empty if is_sure and not SERVES else None})
    if ROLE != "Guest":
        done(output={})
    lag = int(told["lag"]) if "lag" in told else None
    if lag is not None and differs():
        why = "its nodes differ from the source's: replace this member"
        done(output={"flow": "Diverged", "message": why})
    output = {"flow": told["flow"], "message": told.get("message")}
    done(output={**output, "lag": lag, "lagSeconds": 0 if lag == 0 else None})


def differs():
    try:
        return has_digest_mismatch(ask("mntr"))
    except ConnectionResetError:
        return False  # it has too many clients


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


def release(has_data):
    """Own epochs begin far above the source's, of which an absent member may have seen more. The
    current one the server takes from its data: an observer notes it before it has that."""
    from shutil import copytree, rmtree

    rmtree(ASIDE, ignore_errors=True)
    copytree(FILES, ASIDE, copy_function=os.link)  # it may miss the election, and have had most
    accepted = int(content(f"{FILES}/acceptedEpoch") or 1) if has_data else 0
    if os.path.exists(f"{FILES}/currentEpoch"):
        os.unlink(f"{FILES}/currentEpoch")
    write(f"{FILES}/acceptedEpoch", str((accepted + 0xFFFF) & ~0xFFFF))
    move(GUEST, RELEASED)


def wait_for_serving_guest():
    """Guests that do not serve may have transactions that the source has lost. A new guest would
    follow that source, and could win the election after a release."""
    others = [it for it in members() if it["state"] == "joined" and it["id"] != env["DB_SELF_ID"]]
    if others and not any(is_serving(it["name"]) for it in others):
        later("no existing guest follows the source: repair the link or release the target first")


def before_start():
    """A part of `prepare`, which it ends where a volume is empty by right."""
    if os.path.exists(f"{SEED}/guest") and not os.path.exists(DATA):
        move(SEED, DATA)
    has_data = bool(stored("version-2/snapshot") or stored("version-2/log"))
    if ROLE == "Guest" and content(GUEST) != ID:
        if has_data:
            holds("foreign", "its data is not of this link: replace this member")
        wait_for_serving_guest()
        seed()
    if order() == "RESTART":
        release(has_data)
    if ROLE or is_guest():
        write(ORDER, order())
    if not is_guest() and not os.path.exists(RELEASED):
        return
    own = [one for one in members() if one["id"] == env["DB_SELF_ID"]]
    voters = [one for one in members() if one["state"] == "joined"]
    listed = own if is_guest() else voters and [one for one in members() if one in own + voters]
    write(f"{ORDER}.members", "".join(map(line, listed)))
    if not has_data and env["DB_VOLUME_STARTED"] == "true":
        if not is_guest() and own[0] in voters and not stored("conf/zoo.cfg.dynamic"):
            write(f"{DATA}/initialize", "")  # it votes, for any that has more
        holds("existing")

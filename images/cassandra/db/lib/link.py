"""Writes the link file for the server (build/Link.java) and a guest's state files (Site.java)."""

import os
from json import dumps

import others
from sdk import done, env, later, members, request

DATA = "/data/cassandra"
ID = env.get("DB_LINK_ID")
UNSEEDED = (
    "the volume contains data that was not replicated through this DatabaseLink. Replace the "
    "member, which discards that data"
)


def note(name):
    if not os.path.exists(f"{DATA}/{name}"):
        return ""
    with open(f"{DATA}/{name}", encoding="utf-8") as file:
        return file.read()


def write(path, text):
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(f"{path}.new", "w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    os.replace(file.name, path)
    os.fsync(os.open(os.path.dirname(path), os.O_RDONLY))


def write_config():
    if not ID:
        return
    if is_unseeded() and not note("unseeded") and os.path.exists(f"{DATA}/data/system"):
        write(f"{DATA}/unseeded", ID)  # prevents a second ring after the link ends
    wanted = {
        "id": ID,
        "role": "Guest" if note("unseeded") else env["DB_LINK_ROLE"],
        "serves": env["DB_LINK_SERVES"] == "true",
        "number": int(env["DB_SELF_NUMERIC_ID"]),
        "numbers": [it["number"] for it in members() if it["state"] != "new"],
        "joined": sum(it["state"] == "joined" for it in members()),
    }
    write("/run/db/link", dumps(wanted))


def expected_seed():
    """The id of the link that must have seeded this volume, if any."""
    if not ID or env["DB_LINK_ROLE"] == "Seeding":
        return None
    return ID if env["DB_LINK_ROLE"] == "Guest" else request()["link"].get("guestOf")


def is_unseeded():
    return note("unseeded") or expected_seed() not in (None, note("guest"))


def learn_site():
    """A new member joins its peers' data center, which may be named after an earlier link."""
    if env["DB_FOUNDED"] != "true" or not others.peers:
        return
    rows, _ = others.read("SELECT data_center FROM system.local")
    if rows:
        write(f"{DATA}/guest", rows[0].data_center.partition("-")[2])
    elif ID:  # an unlinked Database does not wait for this
        hint = (
            ". Check the other members. If this volume was lost before the DatabaseLink finished "
            "its initial copy, recreate this replica Database and the DatabaseLink, which "
            "discards the data copied so far"
        )
        is_guest = env["DB_LINK_ROLE"] == "Guest"
        later(
            "cannot determine this member's data center: no other member is available"
            f"{hint if is_guest else ''}",
            5,
        )


def seed():
    """Keeps the member's ID, rack and tokens. A member that never ran joins normally later."""
    import shutil

    if not ID or note("guest") == ID or not (note("closed") or os.path.exists(f"{DATA}/data")):
        done()
    aside = f"{DATA}/before-link"
    if note("closed") != ID:
        shutil.rmtree(aside, ignore_errors=True)
        write(f"{DATA}/closed", ID)
    os.makedirs(aside, exist_ok=True)
    for name in {"data", "commitlog", "hints", "saved_caches", "met"} & {*os.listdir(DATA)}:
        os.rename(f"{DATA}/{name}", f"{aside}/{name}")
    write(f"{DATA}/guest", ID)
    done(True)

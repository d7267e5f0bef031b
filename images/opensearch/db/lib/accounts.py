"""An account is a role and two users in the cluster's index of accounts, which has one document for
all users and one for all roles.

Each has a witness, whose name tells by which view it was last changed. Every change replaces the
witness, and so fails if another came first. A server that lets the witness in has read both."""

import hmac
import os
import re
from contextlib import suppress
from pathlib import Path
from random import uniform
from time import monotonic, sleep

import bcrypt

from member import Denied, Refused, call, observe
from sdk import done, env, later, secret

USERS, ROLES = "/_plugins/_security/api/internalusers", "/_plugins/_security/api/roles"
ROLE, WITNESS, HELD = "account-", "backlot-witness-", "opendistro_security_roles"
VIEW = f"{WITNESS}{env['DB_CLUSTER_UID']}-"
READ = ["data/read*", "admin/get", "admin/aliases/get", "admin/mappings/*", "admin/resolve/index"]
WRITE = [*READ, "data/write*", "admin/mapping/put", "admin/refresh*"]
# No aliases, and no rollover: the server does not look at the names that they make.
OWN = [*WRITE, "admin/create", "admin/delete", "admin/settings/update", "admin/flush*"]
RIGHTS = {"Read": READ, "Write": WRITE, "Own": [*OWN, "admin/forcemerge*", "monitor/*"]}
GREETING = "cluster:monitor/main"
# Of requests for several indices, each part is checked again.
SEVERAL = ["read/mget", "read/msearch", "read/mtv", "read/scroll*", "write/bulk"]


def granted(grant):
    """Its part of a role, or a ValueError. The server would take /…/ for an expression."""
    access, _, name = grant.split(":", 2)
    if not re.fullmatch(r"(?!backlot-)([a-z0-9][a-z0-9_.-]*\*?|\*)", name):
        rule = "a-z or 0-9 first, then also _.-, * only at the end, and not backlot-…"
        raise ValueError(f"indices {name}: give a name with {rule}")
    if name.endswith("*") and "backlot-".startswith(name[:-1]):
        name = f"/(?!backlot-|[.]){name[:-1]}.*/"  # the image's indices, and the engine's
    return {"index_patterns": [name], "allowed_actions": [f"indices:{it}" for it in RIGHTS[access]]}


def digest(text):
    return hmac.new(secret("peer").encode(), text.encode(), "sha256").hexdigest()


def user(password, *roles):
    """The server tells no hash: an attribute says which password it is, and whose user."""
    return {"password": password, "attributes": {"backlot": digest(password)}, HELD: list(roles)}


def wanted(strangers):
    """Users and roles by name, and by account why it gets less."""
    users, roles, refused = {}, {}, {}
    for name, state, *grants in map(str.split, Path(env["DB_ACCOUNTS"]).read_text().splitlines()):
        if state != "keep":
            continue
        if taken := sorted({f"{name}_a", f"{name}_b"} & strangers):
            refused[name] = f"there is a user {taken[0]} that is no account's: choose another name"
            continue
        cluster, indices = [GREETING, *(f"indices:data/{it}" for it in SEVERAL)], []
        roles[ROLE + name] = {"cluster_permissions": cluster, "index_permissions": indices}
        for grant in grants:
            try:
                indices.append(granted(grant))
            except ValueError as error:
                refused[name] = str(error)
        for slot in "ab":
            with suppress(FileNotFoundError):
                password = Path(env["DB_SECRETS"], f"account.{name}", slot).read_text().strip()
                users[f"{name}_{slot}"] = user(password, ROLE + name)
    return users, roles, refused


def has(present, it):
    """Whether the server's entry is as wanted. It adds empty fields, and hides the password."""
    if isinstance(it, dict) and isinstance(present, dict):
        return all(has(present.get(key), it[key]) for key in it.keys() - {"password"})
    if isinstance(it, list) and isinstance(present, list):
        return len(it) == len(present) and all(map(has, present, it))
    return present == it


def lacking(present, entries):
    return {name: it for name, it in entries.items() if not has(present.get(name), it)}


def patch(path, gone, entries):
    """All of it or nothing: nothing if one that is to go is not there."""
    steps = [{"op": "remove", "path": f"/{name}"} for name in gone]
    for name, it in entries.items():
        value = dict(it)
        if password := value.pop("password", None):  # few rounds, as for the image's own users
            value["hash"] = bcrypt.hashpw(password.encode(), bcrypt.gensalt(4)).decode()
        steps.append({"op": "add", "path": f"/{name}", "value": value})
    call(path, "PATCH", steps, seconds=15)


def set_passwords(names):
    """Of the image's own users, which have no attribute: `step` would take them for an account's.
    The hash is a new one each time, so every member reads all users again."""
    patch(USERS, [], {name: {"password": secret(name), HELD: [name]} for name in names})


def admits(witness):
    with suppress(Refused):
        return call("/", login=f"{witness}:{digest(witness)}")


def rejects_password(name, password):
    """A user can change its own password, which leaves its attributes unchanged."""
    try:
        call("/_plugins/_security/authinfo", login=f"{name}:{password}")
    except Denied:
        return True
    return False


def outdated_users(present, entries):
    return {
        name: it
        for name, it in entries.items()
        if not has(present.get(name), it) or rejects_password(name, it["password"])
    }


def step(may_write):
    """The refusals if all is as wanted, else None."""
    users, roles = call(USERS, seconds=15), call(ROLES, seconds=15)
    made = {name for name, it in users.items() if "backlot" in it.get("attributes", {})}
    new_users, new_roles, refused = wanted(users.keys() - made)
    witnesses = [{name for name in it if name.startswith(WITNESS)} for it in (users, roles)]
    old_roles = {name for name in roles if name.startswith(ROLE)} - new_roles.keys()
    old_users = made - witnesses[0] - new_users.keys()
    new_users, new_roles = outdated_users(users, new_users), lacking(roles, new_roles)
    differs = old_users or old_roles or new_users or new_roles
    if not differs and all(map(admits, witnesses[0])):
        return refused
    views = [it.removeprefix(VIEW) for it in set.union(*witnesses) if it.startswith(VIEW)]
    newest = max((int(it.split("-")[0]) for it in views), default=0)
    view = int(env.get("DB_PARAM_GENERATION") or newest)
    if differs and view < newest:
        later("the cluster has newer accounts than this member was told of")
    if not may_write:
        return None
    witness = f"{VIEW}{max(view, newest)}-{os.urandom(4).hex()}"
    locked, role = {witness: user(digest(witness))}, {witness: {"cluster_permissions": [GREETING]}}
    if not all(witnesses):  # the first ones come alone, as nothing would stop a stale change
        patch(USERS, witnesses[0], locked)
        patch(ROLES, witnesses[1], role)
        return step(may_write)
    patch(USERS, witnesses[0] | old_users | (new_users.keys() & made), locked)
    patch(ROLES, witnesses[1] | old_roles, new_roles | role)
    patch(USERS, [witness], new_users | {witness: user(digest(witness), witness)})
    return None


def keep():
    """The manager writes. The others wait until they have it, too, and step in after a while."""
    state, begun, changed = observe(), monotonic(), False
    manager = state["nodes"].get(state.get("cluster_manager_node"), {}).get("name")
    why = "this member has not got these accounts yet"
    while monotonic() < begun + 30:
        may_write = manager == env["DB_SELF_ID"] or monotonic() > begun + 10
        try:
            if (refused := step(may_write)) is not None:
                done(changed, {"refused": refused})
        except Refused as error:  # as when another member came first
            why = f"accounts cannot be changed now: {error}"
        changed |= may_write
        sleep(uniform(0.2, 1.5))
    later(why)

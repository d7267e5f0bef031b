"""An account is a role and two users in the files of each member, which its server reads again
when they change. Nothing of them is in the cluster's state, or in a backup."""

import hmac
import json
import os
import re
from contextlib import suppress
from pathlib import Path
from time import monotonic, sleep

from member import CONFIG, Refused, call
from sdk import done, env, later, secret

# No name of an account has a hyphen.
WITNESS = "backlot-witness"
READ = ["read", "view_index_metadata"]
WRITE = [*READ, "write", "indices:admin/refresh*"]
# Not `manage`: a rollover makes an index of any name.
OWN = [*WRITE, "create_index", "delete_index", "maintenance", "monitor"]
OWN += ["indices:admin/aliases", "indices:admin/mapping/put", "indices:admin/settings/update"]
RIGHTS = {"Read": READ, "Write": WRITE, "Own": OWN}
ROLES = {
    "app": {
        "cluster": ["monitor", "manage_index_templates"],
        "indices": [{"names": ["*"], "privileges": ["all"]}],
    },
    "metrics": {"cluster": ["monitor"]},
}


def granted(grant):
    """Its part of a role, or a ValueError. The server would take /…/ for an expression."""
    access, _, name = grant.split(":", 2)
    if not re.fullmatch(r"(?!backlot-)([a-z0-9][a-z0-9_.-]*\*?|\*)", name):
        rule = "a-z or 0-9 first, then also _.-, * only at the end, and not backlot-…"
        raise ValueError(f"indices {name}: give a name with {rule}")
    if name.endswith("*") and "backlot-".startswith(name[:-1]):
        name = f"/{name[:-1]}.*&~(backlot-.*|[.].*)/"  # the image's indices, and the engine's
    return {"names": [name], "privileges": RIGHTS[access]}


def wanted(own):
    """Password and role by user, the roles, and by account why it gets less. `own` tells the
    passwords of the image's users."""
    users = {name: (own(name), name) for name in ROLES}
    users["admin"], roles, refused = (own("admin"), "superuser"), dict(ROLES), {}
    for name, state, *grants in map(str.split, Path(env["DB_ACCOUNTS"]).read_text().splitlines()):
        if state != "keep":
            continue
        role = roles[f"account-{name}"] = {"cluster": ["cluster:monitor/main"], "indices": []}
        for grant in grants:
            try:
                role["indices"].append(granted(grant))
            except ValueError as error:
                refused[name] = str(error)
        for slot in "ab":
            with suppress(FileNotFoundError):
                password = Path(env["DB_SECRETS"], f"account.{name}", slot).read_text().strip()
                users[f"{name}_{slot}"] = password, f"account-{name}"
    return users, roles, refused


def files(users, roles):
    """By name, in the order that takes away before it gives; and the login of a witness. It reads
    no data, and has its role only when the server has read these very contents of all three."""
    key, text = secret("peer").encode(), json.dumps([users, roles])
    password, role = (hmac.new(key, (it + text).encode(), "sha256").hexdigest() for it in "pr")
    users = {**users, WITNESS: (password, role)}
    roles = {**roles, role: {"indices": [{"names": [WITNESS], "privileges": ["monitor"]}]}}
    holders = {}
    for name, (_, its) in users.items():
        holders.setdefault(its, []).append(name)
    contents = {
        "users": "".join(f"{name}:{it[0]}\n" for name, it in users.items()),
        "roles.yml": "".join(f'"{name}":\n  {json.dumps(it)}\n' for name, it in roles.items()),
        "users_roles": "".join(f"{name}:{','.join(it)}\n" for name, it in holders.items()),
    }
    return contents, f"{WITNESS}:{password}"


def write(path, text):
    os.umask(0o077)
    Path(f"{path}.new").write_text(text)
    os.rename(f"{path}.new", path)


def rendered():
    """For `render`, whose answer may hold no password."""
    contents, _ = files(*wanted(secret)[:2])
    for name, text in contents.items():
        write(f"{env['DB_SCRATCH']}/{name}", text)
    return [{"path": f"{CONFIG}/{name}", "from": name} for name in contents]


def passwords():
    return dict(line.split(":", 1) for line in Path(CONFIG, "users").read_text().splitlines())


def set_passwords(names):
    users = passwords() | {name: secret(name) for name in names}
    if users != passwords():
        write(f"{CONFIG}/users", "".join(f"{name}:{it}\n" for name, it in users.items()))


def keep():
    users, roles, refused = wanted(passwords().get)
    (contents, witness), deadline = files(users, roles), monotonic() + 30
    new = [name for name, text in contents.items() if Path(CONFIG, name).read_text() != text]
    for name in new:
        write(f"{CONFIG}/{name}", contents[name])
    while monotonic() < deadline:
        with suppress(Refused):
            if call("/_security/user/_privileges", seconds=20, login=witness)["indices"]:
                done(new, {"refused": refused})
        sleep(0.5)
    later("the server has not read its files of users and roles yet")

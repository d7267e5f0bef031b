"""An account is a role and up to two users that have it. The primary writes them, and the others
wait until they have them, too.

What the server does not tell is in `customData`, which only who manages users can change: that a
user is an account's, which password it has, and by which view the accounts were last kept.
"""

import hmac
import os
from time import monotonic, sleep

from pymongo.errors import OperationFailure
from sdk import env, later, secret

ROLE = "backlot-account-"
# A role of the server, and further actions. Not `dbAdmin`: it sets what the whole server logs.
RIGHTS = {
    "Read": ("read", ()),
    "Write": ("read", ("insert", "remove", "update")),
    "Own": ("readWrite", ("bypassDocumentValidation", "collMod", "dropDatabase", "validate")),
}


def wanted(strangers):
    """By account its roles and actions, each with the database; and why one gets less."""
    accounts, refused = {}, {}
    with open(env["DB_ACCOUNTS"], encoding="utf-8") as file:
        lines = [line.split() for line in file]
    for name, _, *grants in (it for it in lines if it[1] == "keep"):
        if taken := sorted({f"{name}_a", f"{name}_b"} & strangers):
            refused[name] = f"the user {taken[0]} exists and is no account's: choose another name"
            continue
        roles, actions = accounts[name] = set(), set()
        for access, _, database in (it.split(":", 2) for it in grants):
            if database in ("admin", "config", "local"):
                refused[name] = f"the database {database} is the server's own: take the grant away"
                continue
            roles.add((RIGHTS[access][0], database))
            actions |= {(it, database) for it in RIGHTS[access][1]}
    return accounts, refused


def rights(role):
    """As `wanted` has them. An action on anything but a whole database equals none of those."""
    actions = set()
    for it in role["privileges"]:
        on = it["resource"]["db"] if it["resource"].get("collection") == "" else None
        actions |= {(action, on) for action in it["actions"]}
    return {(it["role"], it["db"]) for it in role["roles"]}, actions


def definition(roles, actions):
    privileges = [{"resource": {"db": on, "collection": ""}, "actions": [it]} for it, on in actions]
    return {"roles": [{"role": it, "db": on} for it, on in roles], "privileges": privileges}


def twin(name, slot, present):
    """The command that makes this user as it is wanted, if it is not."""
    user, password, note = f"{name}_{slot}", os.urandom(32).hex(), ""
    try:
        with open(f"{env['DB_SECRETS']}/account.{name}/{slot}", encoding="utf-8") as file:
            password = file.read().strip()
        note = hmac.digest(secret("peer").encode(), f"{user} {password}".encode(), "sha256").hex()
    except FileNotFoundError:
        # One that is there stays, with a password that nobody has: sessions outlive a rotation.
        if user not in present:
            return
    fields = {
        "roles": [{"role": ROLE + name, "db": "admin"}],
        "customData": {"backlotAccount": name, "password": note},
    }
    if any(present.get(user, {}).get(key) != it for key, it in fields.items()):
        fields |= {"pwd": password, "mechanisms": ["SCRAM-SHA-256"]}
        yield name, "updateUser" if user in present else "createUser", user, fields


def plan(admin):
    """Commands, each after its account; refusals; and the newest view that a primary has had."""
    users = {it["user"]: it for it in admin.command("usersInfo")["users"]}
    owners = {user: it.get("customData", {}).get("backlotAccount") for user, it in users.items()}
    roles = {
        it["role"].removeprefix(ROLE): rights(it)
        for it in admin.command("rolesInfo", showPrivileges=True)["roles"]
        if it["role"].startswith(ROLE)
    }
    accounts, refused = wanted({user for user, name in owners.items() if not name})
    # Users own nothing, so to lock is to remove. Their connections get no rights of a namesake.
    gone = {user: name for user, name in owners.items() if name and name not in accounts}
    steps = [(name, "dropUser", user, {}) for user, name in gone.items()]
    steps += [(name, "dropRole", ROLE + name, {}) for name in roles.keys() - accounts.keys()]
    for name, granted in accounts.items():
        if roles.get(name) != granted:  # one write takes and gives
            command = "updateRole" if name in roles else "createRole"
            steps.append((name, command, ROLE + name, definition(*granted)))
    steps += [it for name in accounts for slot in "ab" for it in twin(name, slot, users)]
    views = users["backlot"].get("customData", {}).get("views", {})
    return steps, refused, views.get(env["DB_CLUSTER_UID"], 0)


def write(admin, command, name, fields):
    majority = {"w": "majority", "wtimeout": 10000}
    if "writeConcernError" in admin.command(command, name, **fields, writeConcern=majority):
        later("a majority does not confirm a change of users")


def lead(admin):
    """Whether something was changed, and the refusals."""
    steps, refused, newest = plan(admin)
    view, failed = int(env.get("DB_PARAM_GENERATION") or newest), {}
    if steps and view < newest:
        later("the set has newer accounts than this member was told of")
    if view > newest and (steps or os.path.getsize(env["DB_ACCOUNTS"])):
        note = {"views": {env["DB_CLUSTER_UID"]: view}}
        write(admin, "updateUser", "backlot", {"customData": note})
    for name, command, subject, fields in steps:
        try:
            write(admin, command, subject, fields)
            if command == "dropUser":
                admin.command("killAllSessions", [{"user": subject, "db": "admin"}])
        except OperationFailure as error:
            if command.startswith("drop"):
                raise
            failed.setdefault(name, f"{command}: {error.details['errmsg']}")
    return bool(steps), refused | failed


def follow(admin):
    """The same on a member that copies."""
    end = monotonic() + 8
    while True:
        steps, refused, _ = plan(admin)
        if not steps or monotonic() > end:
            break
        sleep(0.5)
    text = f"{env['DB_SELF_ID']} has not got the change from a primary yet"
    if any(command.startswith("drop") for _, command, *_ in steps):
        later(text, 1)
    return False, {name: text for name, *_ in steps} | refused

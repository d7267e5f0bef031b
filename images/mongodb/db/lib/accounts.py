"""Manages accounts. An account is a role and up to two users with that role. The primary writes
them, and secondaries wait until they have replicated.

Extra state is stored in `customData`, which only user administrators can change: the account that
owns a user, a digest of its password, and the generation of the last applied view."""

import hmac
import os
from time import monotonic, sleep

from pymongo.errors import OperationFailure
from sdk import env, later, secret

ROLE = "backlot-account-"
# Built-in role and extra actions. Avoids `dbAdmin`, which can change server-wide logging.
RIGHTS = {
    "Read": ("read", ()),
    "Write": ("read", ("insert", "remove", "update")),
    "Own": ("readWrite", ("bypassDocumentValidation", "collMod", "dropDatabase", "validate")),
}
# Stands for the cluster where a database name is expected. It is not a valid name.
CLUSTER = "$cluster"
# Avoids `clusterAdmin`, which can change members, and `clusterMonitor`, which can read the oplog.
ADMIN_ACTIONS = """
    getClusterParameter inprog killAnySession killop listDatabases replSetGetStatus serverStatus
    setClusterParameter top""".split()


def desired_accounts(unmanaged_users):
    """Returns each account's (role, database) and (action, database) pairs, and the refusals."""
    accounts, refused = {}, {}
    with open(env["DB_ACCOUNTS"], encoding="utf-8") as file:
        lines = [line.split() for line in file]
    for name, _, *grants in (it for it in lines if it[1] == "keep"):
        if taken := sorted({f"{name}_a", f"{name}_b"} & unmanaged_users):
            refused[name] = (
                f"user {taken[0]} already exists and is not managed by Backlot. Choose another "
                "username"
            )
            continue
        roles, actions = accounts[name] = set(), set()
        for access, kind, database in (it.split(":", 2) for it in grants):
            if kind == "cluster":
                actions |= {(it, CLUSTER) for it in ADMIN_ACTIONS}
                continue
            if database in ("admin", "config", "local"):
                refused[name] = (
                    f"cannot grant access to the system database {database}. Remove the grant"
                )
                continue
            roles.add((RIGHTS[access][0], database))
            actions |= {(it, database) for it in RIGHTS[access][1]}
    return accounts, refused


def resource(name):
    return {"cluster": True} if name == CLUSTER else {"db": name, "collection": ""}


def role_grants(role):
    """Returns a role's grants in the format of `desired_accounts`. An action on anything other than
    the cluster or a whole database never matches a desired action."""
    actions = set()
    for it in role["privileges"]:
        name = it["resource"].get("db", CLUSTER)
        on = name if it["resource"] == resource(name) else None
        actions |= {(action, on) for action in it["actions"]}
    return {(it["role"], it["db"]) for it in role["roles"]}, actions


def definition(roles, actions):
    privileges = [{"resource": resource(on), "actions": [it]} for it, on in actions]
    return {"roles": [{"role": it, "db": on} for it, on in roles], "privileges": privileges}


def user_steps(name, slot, present):
    """Yields the command that creates or updates the user in this slot, if one is needed."""
    user, password, note = f"{name}_{slot}", os.urandom(32).hex(), ""
    try:
        with open(f"{env['DB_SECRETS']}/account.{name}/{slot}", encoding="utf-8") as file:
            password = file.read().strip()
        note = hmac.digest(secret("peer").encode(), f"{user} {password}".encode(), "sha256").hex()
    except FileNotFoundError:
        # Keep an existing user, with a random password, so that its sessions survive a rotation.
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
    """Returns the commands with their accounts, the refusals and the last applied generation."""
    users = {it["user"]: it for it in admin.command("usersInfo")["users"]}
    owners = {user: it.get("customData", {}).get("backlotAccount") for user, it in users.items()}
    roles = {
        it["role"].removeprefix(ROLE): role_grants(it)
        for it in admin.command("rolesInfo", showPrivileges=True)["roles"]
        if it["role"].startswith(ROLE)
    }
    accounts, refused = desired_accounts({user for user, name in owners.items() if not name})
    # Users own no data, so locking an account drops them. Their open connections do not gain the
    # privileges of a later user with the same name.
    obsolete = {user: name for user, name in owners.items() if name and name not in accounts}
    steps = [(name, "dropUser", user, {}) for user, name in obsolete.items()]
    steps += [(name, "dropRole", ROLE + name, {}) for name in roles.keys() - accounts.keys()]
    for name, granted in accounts.items():
        if roles.get(name) != granted:  # a single write both revokes and grants
            command = "updateRole" if name in roles else "createRole"
            steps.append((name, command, ROLE + name, definition(*granted)))
    steps += [it for name in accounts for slot in "ab" for it in user_steps(name, slot, users)]
    views = users["backlot"].get("customData", {}).get("views", {})
    return steps, refused, views.get(env["DB_CLUSTER_UID"], 0)


def write(admin, command, name, fields):
    majority = {"w": "majority", "wtimeout": 10000}
    if "writeConcernError" in admin.command(command, name, **fields, writeConcern=majority):
        later(f"a majority of members has not acknowledged the command {command} yet")


def lead(admin):
    """Applies the accounts on the primary. Returns whether anything changed, and the refusals."""
    steps, refused, newest = plan(admin)
    view, failed = int(env.get("DB_PARAM_GENERATION") or newest), {}
    if steps and view < newest:
        later("waiting for this member to receive the latest DatabaseAccount configuration")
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
    """Waits for the accounts to replicate to this secondary. Returns the same tuple as `lead`."""
    end = monotonic() + 8
    while True:
        steps, refused, _ = plan(admin)
        if not steps or monotonic() > end:
            break
        sleep(0.5)
    text = f"{env['DB_SELF_ID']} has not replicated the account change from the primary yet"
    if any(command.startswith("drop") for _, command, *_ in steps):
        later(text, 1)
    return False, {name: text for name, *_ in steps} | refused

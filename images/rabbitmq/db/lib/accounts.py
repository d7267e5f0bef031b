"""The verbs `account` and `rotate-secret`.

A RabbitMQ user has one password, so an account consists of the users NAME_a and NAME_b.
"""

import os
import re

import broker
import objects
import sdk
from broker import api, get, put
from sdk import done, env, later

TAG = "backlot-account"
GENERATION = "accounts-generation"
# Exists from the time that `role` finds a replaced built-in user until it finds them all intact.
REPLACED_MARKER = "/run/db/users-replaced"
# Followed by a user's name. Exists until a deleted built-in user has its permissions again.
DELETED_MARKER = "/run/db/user-deleted-"
PERMISSIONS = {"Read": ["read"], "Write": ["read", "write"], "Own": ["read", "write", "configure"]}
# These exchanges carry the broker's log, its events, and traces of all messages.
NOT_INTERNAL = r"(?!amq\.rabbitmq\.)"


def pattern_regex(pattern):
    # A wildcard does not match `amq.`, because amq.default routes to every queue.
    guard = "" if pattern.startswith("amq.") else r"(?!amq\.)"
    return guard + ".*".join(map(re.escape, pattern.split("*")))


def permissions_of(account):
    """Returns the regular expressions for configure, write and read, by virtual host."""
    vhosts = {}
    for grant in account.get("grants", []):
        is_vhost = grant["kind"] == "database"
        vhost, regex = (grant["name"], ".*") if is_vhost else ("/", pattern_regex(grant["name"]))
        choices = vhosts.setdefault(vhost, {name: set() for name in broker.FULL_ACCESS})
        for name in ["write"] if grant["kind"] == "publish" else PERMISSIONS[grant["access"]]:
            choices[name].add(regex)
    return {
        vhost: {
            name: rf"(?s)\A{NOT_INTERNAL}({'|'.join(sorted(regexes))})\z" if regexes else "^$"
            for name, regexes in choices.items()
        }
        for vhost, choices in vhosts.items()
    }


def passwords_of(account):
    """Returns the password of each of the account's users."""
    passwords = {}
    for slot in "ab":
        path = f"{env['DB_SECRETS']}/account.{account['username']}/{slot}"
        if os.path.exists(path):
            with open(path) as file:
                passwords[f"{account['username']}_{slot}"] = file.read().strip()
    return passwords


def claim_generation():
    """Prevents a member with an outdated list of accounts from reverting a newer one."""
    cluster, stored = broker.read_record(GENERATION)
    newest = int(stored) if cluster == env["DB_CLUSTER_UID"] and stored.isdecimal() else 0
    generation = int(env.get("DB_PARAM_GENERATION") or newest)
    if generation < newest:
        later("waiting for this member to receive the latest DatabaseAccount configuration")
    if generation > newest:
        broker.write_record(GENERATION, env["DB_CLUSTER_UID"], generation)


def repair_built_in_users(users):
    """Restores `app` and `admin` after they were deleted or replaced by imported definitions."""
    hashes = broker.publish_password_hashes()
    replaced = [it for it in hashes if users.get(it, {}).get("password_hash") not in hashes[it]]
    for name in replaced:
        if name not in users:
            broker.write_file(DELETED_MARKER + name)
        put("users", name, **broker.built_in_definition(name))
    # Permissions are deleted with their user. Those that an administrator revoked stay revoked.
    deleted = [name for name in hashes if os.path.exists(DELETED_MARKER + name)]
    for name in deleted:
        for vhost in default_vhosts(name):
            put("permissions", vhost, name, **broker.FULL_ACCESS)
        broker.remove_file(DELETED_MARKER + name)
    return bool(replaced or deleted)


def default_vhosts(user):
    """Returns the existing virtual hosts that Backlot grants to a built-in user."""
    return [
        vhost["name"]
        for vhost in get("vhosts")
        if vhost["name"] == "/"
        or (user == "app" and any(tag.startswith(objects.ID_TAG) for tag in vhost["tags"]))
    ]


def reconcile_user(name, existing, password, wanted):
    is_changed = not existing or not broker.has_password(existing, password)
    if is_changed:
        put("users", name, **broker.user_definition(password, [TAG]))
    present = {
        row["vhost"]: {key: row[key] for key in broker.FULL_ACCESS}
        for row in get("users", name, "permissions") or []
    }
    outdated = [vhost for vhost in present if present[vhost] != wanted.get(vhost)]
    for vhost in outdated:
        api("DELETE", "permissions", vhost, name)
    if outdated or present.keys() != wanted.keys() and existing:
        # RabbitMQ does not authorize existing consumers again. The second condition covers a call
        # that was interrupted after it deleted the permissions.
        api("DELETE", "connections", "username", name)
    for vhost, permissions in wanted.items():
        if present.get(vhost) != permissions:
            put("permissions", vhost, name, **permissions)
    return is_changed or present != wanted


def reconcile_account(account, users, refused):
    name, wanted, is_changed = account["username"], permissions_of(account), False
    passwords = passwords_of(account)
    for user in passwords:
        if user in users and TAG not in users[user]["tags"]:
            refused[name] = f"an unmanaged RabbitMQ user {user} already exists. Choose another name"
            return False
    grants = account.get("grants", [])
    owned = {it["name"] for it in grants if (it["kind"], it["access"]) == ("database", "Own")}
    for vhost in [vhost for vhost in wanted if not get("vhosts", vhost)]:
        if vhost in owned:
            put("vhosts", vhost)
            is_changed = True
        else:
            refused[name] = f"there is no virtual host {vhost}. Grant Own access to create it"
            del wanted[vhost]
    for user, password in passwords.items():
        is_changed |= reconcile_user(user, users.get(user), password, wanted)
    return is_changed


def account():
    if not broker.is_member() or os.path.exists(broker.CHANGING_MARKER):
        done(output={"refused": {}})  # The accounts arrive with the cluster's metadata.
    accounts = [it for it in sdk.request().get("accounts", []) if not it.get("drop")]
    users = {user["name"]: user for user in get("users")}
    is_repaired = repair_built_in_users(users)
    managed = {name for name, user in users.items() if TAG in user["tags"]}
    if accounts or managed:
        claim_generation()
    obsolete = managed - {user for it in accounts for user in passwords_of(it)}
    for name in obsolete:
        api("DELETE", "users", name)  # also closes its connections
    is_changed, refused = is_repaired or bool(obsolete), {}
    for it in accounts:
        try:
            is_changed |= reconcile_account(it, users, refused)
        except broker.Refused as error:
            if error.status != 400:
                raise
            refused[it["username"]] = str(error)
    if os.path.exists(REPLACED_MARKER):
        # Until `role` has seen the repair, another import would not cause another call.
        later("verifying the passwords of the RabbitMQ users app and admin")
    done(is_changed, {"refused": refused})


def rotate_secret():
    params = sdk.request()["params"]
    broker.publish_password_hashes()
    if params["phase"] == "add" or not broker.is_member():
        done()
    is_changed = repair_built_in_users({it["name"]: it for it in get("users")})
    for name in set(params["names"]) & {"app", "admin"}:
        user, password = get("users", name), sdk.secret(name)
        if not user or not broker.has_password(user, password):
            put("users", name, **broker.built_in_definition(name))
            is_changed = True
            if not broker.has_password(get("users", name), password):
                later(f"the new password of the user {name} has not reached this member yet")
    done(is_changed)

"""Passwords of the built-in roles, and DatabaseAccounts as Cassandra roles.

The role NAME holds an account's permissions. Its members NAME_a and NAME_b log in."""

import re
from base64 import b64encode
from collections import defaultdict
from contextlib import suppress
from functools import cache
from hashlib import sha256
from time import monotonic

import bcrypt
import cql
import jmx
import keyspaces
from cassandra.encoder import cql_quote
from cql import quote
from sdk import done, env, later, request, secret, warn

BUILT_IN_ROLES = ("admin", "app", cql.USER, "cassandra")
ACCESS = {
    "Read": {"SELECT"},
    "Write": {"SELECT", "MODIFY"},
    "Own": {"SELECT", "MODIFY", "CREATE", "ALTER", "DROP"},
}


def salt(role, password):
    """Derives the salt from the password and a secret. All members then write the same hash, and
    can tell whether a stored hash is current without the cost of bcrypt."""
    digest = sha256(f"{secret('peer')} {role} {password}".encode()).digest()
    text = b64encode(digest[:15], b"./").decode()
    return f"$2a$10${text}.."


@cache
def password_hash(role, password):
    return bcrypt.hashpw(password.encode()[:72], salt(role, password).encode()).decode()


def password_clause(role, password):
    """Statements contain only the hash, because Cassandra can log them."""
    return f"HASHED PASSWORD = '{password_hash(role, password)}'"


def record_statement(role, password):
    """Returns the statement that records a hash for passwords.py. Run it before ALTER ROLE."""
    values = ", ".join(map(cql_quote, ("password", role, password_hash(role, password))))
    return f"INSERT INTO {cql.KEYSPACE}.state (kind, key, value) VALUES ({values})"


def has_password(row, password):
    return (row.salted_hash or "").startswith(salt(row.role, password))


def stored_roles():
    return {it.role: it for it in cql.run("SELECT * FROM system_auth.roles")}


def invalidate_caches():
    """Makes changes effective on this member, even if another member wrote them."""
    for name in "Credentials", "Roles", "Permissions", "NetworkPermissions":
        jmx.call("invalidate", mbean=f"{jmx.AUTH}{name}Cache")


def rotate_secret():
    if env["DB_PARAM_PHASE"] == "add":
        done()
    roles, changed = stored_roles(), False
    for name in env["DB_PARAM_NAMES"].split():
        if name == "app":
            cql.run(record_statement(name, secret(name)))
        if not (name in roles and roles[name].can_login):
            warn(
                f"clients cannot log in as {name}, because that role was dropped or has LOGIN = "
                "false. To allow them, create or alter the role, and rotate the credentials with "
                "overlap: 0s"
            )
        if name in roles and not has_password(roles[name], secret(name)):
            cql.run(f"ALTER ROLE {name} WITH {password_clause(name, secret(name))}")
            changed = True
    invalidate_caches()
    done(changed)


def role_names(account):
    return account, f"{account}_a", f"{account}_b"


def managed_roles():
    return {role for name in cql.state("account") for role in role_names(name)}


def resource_of(grant):
    """Returns the name of a grant's resource in system_auth. Raises ValueError if it is invalid."""
    kind, name = grant["kind"], grant["name"]
    path = f"{name}/*" if kind == "database" else name.replace(".", "/")
    path = path if "/" in path else f"app/{path}"
    form = r"\w{1,48}" if kind == "database" else r"(\w+\.)?\w+"
    if not re.fullmatch(form, name, re.ASCII):
        raise ValueError(
            f"invalid grant on {kind} {name}: use KEYSPACE for a keyspace or KEYSPACE.TABLE for a "
            "table. Cassandra does not support patterns"
        )
    if keyspaces.is_internal(path.partition("/")[0]):
        raise ValueError(
            f"invalid grant on {kind} {name}: system keyspaces cannot be granted. Remove the grant"
        )
    return f"data/{path}"


def resource_clause(resource):
    match resource.split("/")[1:]:
        case []:
            return "ALL KEYSPACES"
        case [keyspace]:
            return f"KEYSPACE {quote(keyspace)}"
        case [keyspace, "*"]:
            return f"ALL TABLES IN KEYSPACE {quote(keyspace)}"
        case [keyspace, table]:
            return f"TABLE {quote(keyspace)}.{quote(table)}"


def passwords_of(account):
    passwords = {}
    for slot in "ab":
        path = f"{env['DB_SECRETS']}/account.{account}/{slot}"
        with suppress(FileNotFoundError), open(path, encoding="utf-8") as file:
            passwords[f"{account}_{slot}"] = file.read().strip()
    return passwords


def statements(account, grants, roles, permissions):
    """Yields the statements that reconcile one account, revocations first. `grants` maps resources
    to permissions, and is None for an account that must be removed."""
    wanted = {} if grants is None else {account: None} | passwords_of(account)
    kept = {}
    for name in filter(roles.get, role_names(account)):
        has_other_permissions = any(it.split("/")[0] != "data" for it in permissions[name])
        if name not in wanted or roles[name].is_superuser or has_other_permissions:
            yield f"DROP ROLE IF EXISTS {quote(name)}"
            continue
        kept[name] = roles[name]
        # This includes the permissions that Cassandra grants to the creator of a table.
        for resource, held in permissions[name].items():
            if excess := held - (grants.get(resource, set()) if name == account else set()):
                clause = resource_clause(resource)
                yield f"REVOKE {', '.join(excess)} ON {clause} FROM {quote(name)}"
        for parent in set(roles[name].member_of or ()) - {account}:
            yield f"REVOKE {quote(parent)} FROM {quote(name)}"
    for name, password in wanted.items():
        row = kept.get(name)
        is_current = row and row.can_login == bool(password)
        if not is_current or password and not has_password(row, password):
            if password:
                yield record_statement(name, password)
            login = f"true AND {password_clause(name, password)}" if password else "false"
            verb = "ALTER ROLE" if row else "CREATE ROLE IF NOT EXISTS"
            yield f"{verb} {quote(name)} WITH LOGIN = {login}"
        if password and not (row and account in kept and account in (row.member_of or ())):
            yield f"GRANT {quote(account)} TO {quote(name)}"
    for resource, needed in (grants or {}).items():
        held = permissions[account].get(resource, set()) if account in kept else set()
        if missing := needed - held:
            yield f"GRANT {', '.join(missing)} ON {resource_clause(resource)} TO {quote(account)}"


def desired_accounts(refused):
    """Maps each account to its permissions by resource. Invalid grants are added to `refused`."""
    accounts = {}
    for account in request().get("accounts", []):
        if not account.get("drop"):
            grants = accounts[account["username"]] = {}
            for grant in account.get("grants", []):
                try:
                    grants.setdefault(resource_of(grant), set()).update(ACCESS[grant["access"]])
                except ValueError as error:
                    refused[account["username"]] = str(error)
    return accounts


def reconcile(check_view):
    """Returns whether anything changed, and the reason for each account that is not as desired."""
    refused, changed = {}, False
    desired, managed, roles = desired_accounts(refused), cql.state("account"), stored_roles()
    permissions = defaultdict(dict)
    for row in cql.run(f"SELECT role, resource, permissions FROM {keyspaces.PERMISSIONS}"):
        if row.permissions:
            permissions[row.role][row.resource] = set(row.permissions)
    for name in [*managed.keys() - desired.keys(), *desired]:
        if monotonic() > keyspaces.DEADLINE and changed:
            later("the roles of the DatabaseAccounts are still being updated", 1)
        if name not in managed:
            taken = {role for it in managed for role in role_names(it)} | roles.keys()
            if conflicts := sorted(taken.intersection(role_names(name))):
                refused[name] = (
                    f"Cassandra role {conflicts[0]} already exists and does not belong to this "
                    "DatabaseAccount. Choose another username"
                )
                continue
            check_view()
            cql.set_state("account", name, "")
            managed[name] = ""
        grants = desired.get(name)
        for resource in [it for it in grants or () if "CREATE" in grants[it]]:
            keyspace = resource.split("/")[1]
            try:
                changed |= keyspaces.create(keyspace)
            except jmx.Error as error:
                refused[name] = f"keyspace {keyspace} is not created yet: {error}"
        for statement in statements(name, grants, roles, permissions):
            check_view()
            try:
                cql.run(statement)
                changed = True
            except cql.Rejected as error:
                refused.setdefault(name, f"a role or grant cannot be applied yet: {error}")
        if grants is None and name not in refused:
            for login in role_names(name)[1:]:
                cql.delete_state("password", login)
            cql.delete_state("account", name)
    return changed, refused


def account():
    newest = int(cql.state("view").get(env["DB_CLUSTER_UID"], 0))
    view = int(env.get("DB_PARAM_GENERATION") or newest)
    if view > newest:
        cql.set_state("view", env["DB_CLUSTER_UID"], view)

    def check_view():
        if view < int(cql.state("view").get(env["DB_CLUSTER_UID"], 0)):
            later("waiting for this member to receive the latest DatabaseAccount configuration")

    changed, refused = reconcile(check_view)
    if refused:  # another member may have run the same statements at the same time
        changed_again, refused = reconcile(check_view)
        changed |= changed_again
    invalidate_caches()
    done(changed, {"refused": refused})

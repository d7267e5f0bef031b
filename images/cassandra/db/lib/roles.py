"""The roles that users have created, in a backup. Their passwords are never part of it."""

import json

import accounts
import cql

# The primary keys of the tables that record what has been granted to a role.
GRANT_KEYS = {
    "role_members": ("role", "member"),
    "role_permissions": ("role", "resource"),
    "resource_role_permissons_index": ("resource", "role"),
}
TABLES = ("roles", *GRANT_KEYS)


def portable(rows):
    """Removes passwords, DatabaseAccounts and the attributes that `found` sets on its roles."""
    excluded = {*accounts.managed_roles(), cql.USER, "cassandra"}
    for table, row in rows:
        if table not in TABLES or row["role"] in excluded or row.get("member") in excluded:
            continue
        if table == "roles":
            kept = () if row["role"] in accounts.BUILT_IN_ROLES else ("can_login", "is_superuser")
            parents = [it for it in row["member_of"] or () if it not in excluded]
            row = {key: row[key] for key in ("role", *kept)} | {"member_of": parents}
        yield table, row


def read():
    """Returns pairs of a table in system_auth and one of its rows."""
    query = "SELECT JSON * FROM system_auth."
    return list(portable((it, json.loads(row)) for it in TABLES for (row,) in cql.run(query + it)))


def grant_id(table, row):
    return table, *(row[it] for it in GRANT_KEYS[table])


def replace(rows, other_keyspaces):
    """Also removes the grants that the backup lacks, such as revoked defaults of `app`. Those on
    `other_keyspaces` stay, because they mark the owner of a DatabaseObject that is not restored."""
    wanted = {grant_id(table, row) for table, row in rows if table in GRANT_KEYS}
    kept_resources = {f"data/{it}" for it in other_keyspaces}
    for table, row in read():
        if table not in GRANT_KEYS or row.get("resource") in kept_resources:
            continue
        if grant_id(table, row) not in wanted:
            condition = " AND ".join(f"{it} = %s" for it in GRANT_KEYS[table])
            cql.run(f"DELETE FROM system_auth.{table} WHERE {condition}", *grant_id(table, row)[1:])
    for table, row in portable(rows):
        cql.run(f"INSERT INTO system_auth.{table} JSON %s DEFAULT UNSET", json.dumps(row))


def created_by_users():
    return accounts.stored_roles().keys() - {*accounts.BUILT_IN_ROLES, *accounts.managed_roles()}

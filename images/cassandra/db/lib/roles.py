"""The roles that users have created, in a backup. Their passwords are never part of it."""

import json

import accounts
import cql

TABLES = ("roles", "role_members", "role_permissions", "resource_role_permissons_index")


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


def write(rows):
    for table, row in portable(rows):
        cql.run(f"INSERT INTO system_auth.{table} JSON %s DEFAULT UNSET", json.dumps(row))


def created_by_users():
    return accounts.stored_roles().keys() - {*accounts.BUILT_IN_ROLES, *accounts.managed_roles()}

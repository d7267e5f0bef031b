"""Accounts as the server reads them from FILE (build/Accounts.java)."""

import re

from sdk import env

FILE = "/run/db/accounts"


def is_internal(keyspace):
    return re.fullmatch("system(_.*)?|backlot_restore", keyspace.lower())


def target(kind, name):
    """Returns the server's name for the object of a grant. Raises ValueError if it is invalid."""
    if kind == "tables" and "." not in name:
        name = f"app.{name}"
    form = r"\w+\.(\w+|\w*\*)" if kind == "tables" else r"\w{1,48}"
    if not re.fullmatch(form, name, re.ASCII):
        raise ValueError(
            f"invalid grant on {kind} {name}: use KEYSPACE for a keyspace or KEYSPACE.TABLE for a "
            "table. Only a table name can end in *"
        )
    if is_internal(name.partition(".")[0]):
        raise ValueError(
            f"invalid grant on {kind} {name}: system keyspaces cannot be granted. Remove the grant"
        )
    return name


def wanted():
    """Returns the accounts that may log in, and the reason for each account's refused grant."""
    accounts, refused = {}, {}
    with open(env["DB_ACCOUNTS"], encoding="utf-8") as file:
        lines = [line.split() for line in file]
    for name, _, *grants in (it for it in lines if it[1] == "keep"):
        accounts[name] = {"directory": f"{env['DB_SECRETS']}/account.{name}", "grants": []}
        for access, kind, what in (it.split(":", 2) for it in grants):
            try:
                accounts[name]["grants"].append({"access": access, "on": target(kind, what)})
            except ValueError as error:
                refused[name] = str(error)
    return accounts, refused

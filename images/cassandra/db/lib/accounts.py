"""Accounts as the server reads them from FILE (build/Accounts.java)."""

import re

from sdk import env

FILE = "/run/db/accounts"


def is_internal(keyspace):
    return re.fullmatch("system(_.*)?|backlot_restore", keyspace.lower())


def target(kind, name):
    """What the server calls the object of a grant, or a ValueError that says why there is none."""
    if kind == "tables" and "." not in name:
        name = f"app.{name}"
    form = r"\w+\.(\w+|\w*\*)" if kind == "tables" else r"\w{1,48}"
    if not re.fullmatch(form, name, re.ASCII):
        raise ValueError(f"{kind} {name}: write KEYSPACE.TABLE, with * only at the end")
    if is_internal(name.partition(".")[0]):
        raise ValueError(f"{kind} {name} is of the database itself: take the grant away")
    return name


def wanted():
    """Those that may log in, and by account why it gets less."""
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

"""Reads the declared DatabaseAccounts. Each engine's account_store.py applies them."""

import re
from contextlib import suppress
from pathlib import Path

from sdk import env


def declared():
    """Yields the name and grants of each account that should exist."""
    for name, state, *grants in map(str.split, Path(env["DB_ACCOUNTS"]).read_text().splitlines()):
        if state == "keep":
            yield name, grants


def logins(name):
    """Returns the passwords of an account's users, by user name."""
    passwords = {}
    for slot in "ab":
        with suppress(FileNotFoundError):
            path = Path(env["DB_SECRETS"], f"account.{name}", slot)
            passwords[f"{name}_{slot}"] = path.read_text().strip()
    return passwords


def parse_grants(grants, restricted_pattern):
    """Returns (access, index pattern) for each valid grant, and an error if any grant is invalid.

    Names are validated because the server would treat /…/ as a regular expression. A prefix that
    could match Backlot's or the engine's internal indices is inserted into `restricted_pattern`."""
    valid, error = [], None
    for grant in grants:
        access, _, name = grant.split(":", 2)
        if not re.fullmatch(r"(?!backlot-)([a-z0-9][a-z0-9_.-]*\*?|\*)", name):
            error = (
                f"invalid index name {name}: it must start with a-z or 0-9, contain only a-z, "
                "0-9, `_`, `.`, `-` and an optional trailing `*`, and not use the reserved "
                "prefix `backlot-`"
            )
            continue
        if name.endswith("*") and "backlot-".startswith(name[:-1]):
            name = restricted_pattern.format(prefix=name[:-1])
        valid.append((access, name))
    return valid, error

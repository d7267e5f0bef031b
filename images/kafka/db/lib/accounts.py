"""Manages accounts. An account is two SCRAM users with the same ACLs. Kafka has no conditional
updates for them, so one broker writes at a time and the others wait to receive the change.

Extra state is stored in notes, which are DENY ACLs on delegation tokens that do not exist. They
record that a user belongs to an account, its password digest, and the last applied view."""

import hmac
import os
import re
from collections import namedtuple
from hashlib import pbkdf2_hmac
from time import monotonic, sleep

from kafka import INTERNAL, Refused
from sdk import env, later, secret

Acl = namedtuple("Acl", "kind name pattern principal host operation permission")
TOPIC, GROUP, TRANSACTION, TOKEN = 2, 3, 5, 6
ANY, LITERAL, PREFIX = 1, 3, 4
DENY, ALLOW = 2, 3
ALL, READ, WRITE, CREATE, DELETE, DESCRIBE_CONFIGS = 2, 3, 4, 5, 6, 10
SHA_512, ROUNDS, NOT_FOUND = 2, 4096, 91
RIGHTS = {
    ("Read", "topics"): (TOPIC, [READ, DESCRIBE_CONFIGS]),
    ("Write", "topics"): (TOPIC, [READ, DESCRIBE_CONFIGS, WRITE]),
    ("Own", "topics"): (TOPIC, [READ, DESCRIBE_CONFIGS, WRITE, CREATE]),
    ("Write", "groups"): (GROUP, [READ, DELETE]),
    ("Write", "transactions"): (TRANSACTION, [WRITE]),
}
MANAGED, VIEW = "backlot account", f"backlot view {env['DB_CLUSTER_UID']} "
BATCH = 1000  # the controller accepts at most 10000 changes per request


def users(client):
    return {it["name"] for it in client.call("DescribeUserScramCredentials", users=None)["results"]}


def set_passwords(client, passwords):
    for name, password in passwords.items():
        salt = os.urandom(24)
        salted = pbkdf2_hmac("sha512", password.encode(), salt, ROUNDS)
        user = {"name": name, "kind": SHA_512, "rounds": ROUNDS, "salt": salt, "salted": salted}
        client.call("AlterUserScramCredentials", drop=[], set=[user])


def drop_passwords(client, names):
    for name in names:
        try:
            client.call("AlterUserScramCredentials", drop=[{"name": name, "kind": SHA_512}], set=[])
        except Refused as error:
            if error.code != NOT_FOUND:
                raise


def acls(client):
    every = Acl(ANY, None, ANY, None, None, ANY, ANY)._asdict()
    resources = client.call("DescribeAcls", **every)["resources"]
    return {
        Acl(it["kind"], it["name"], it["pattern"], **acl) for it in resources for acl in it["acls"]
    }


def change(client, api, entries):
    entries = [it._asdict() for it in entries]
    for at in range(0, len(entries), BATCH):
        client.call(api, acls=entries[at : at + BATCH])


def user_of(acl):
    return acl.principal.removeprefix("User:")


def note(user, text):
    return Acl(TOKEN, text, LITERAL, f"User:{user}", "*", ALL, DENY)


def password_note(user, password):
    """Uses a keyed digest, because `app` can list ACLs."""
    digest = hmac.new(secret("peer").encode(), f"{user} {password}".encode(), "sha256")
    return note(user, f"backlot password {digest.hexdigest()}")


def granted(user, grant):
    """Returns the ACLs for a grant. Raises ValueError if the grant is invalid."""
    access, kind, name = grant.split(":", 2)
    resource, operations = RIGHTS[access, kind]
    stem = name.removesuffix("*")
    if "*" in stem:
        raise ValueError(
            f"invalid grant on {kind} {name}: Kafka supports * only at the end of a name"
        )
    if resource == TOPIC and (name in INTERNAL or not re.fullmatch(r"[\w.-]{0,249}", stem)):
        raise ValueError(f"topic name {name} is invalid or reserved. Remove the grant")
    target = (stem, PREFIX) if stem and stem != name else (name, LITERAL)
    entries = {Acl(resource, *target, f"User:{user}", "*", it, ALLOW) for it in operations}
    # Internal topics hold the offsets and transactions of all users.
    own = [it for it in INTERNAL if resource == TOPIC and stem != name and it.startswith(stem)]
    entries |= {Acl(TOPIC, it, LITERAL, f"User:{user}", "*", ALL, DENY) for it in own}
    # Kafka creates them on demand, which fails if an existing name differs only in . versus _.
    reserved_prefixes = ("__", "_.", "._", "..") if access == "Own" else ()
    return entries | {
        Acl(TOPIC, it, PREFIX, f"User:{user}", "*", CREATE, DENY) for it in reserved_prefixes
    }


def wanted(unmanaged_users):
    """Returns the desired ACLs, the passwords by user and the refusals by account."""
    entries, passwords, refused = set(), {}, {}
    with open(env["DB_ACCOUNTS"], encoding="utf-8") as file:
        accounts = [line.split() for line in file]
    for name, _, *grants in (it for it in accounts if it[1] == "keep"):
        twins = {f"{name}_{slot}": f"{env['DB_SECRETS']}/account.{name}/{slot}" for slot in "ab"}
        if taken := sorted(twins.keys() & unmanaged_users):
            refused[name] = (
                f"user {taken[0]} already exists and is not managed by Backlot. Choose another "
                "username"
            )
            continue
        # A user without a password keeps its ACLs, so that its sessions survive a rotation.
        for user, path in twins.items():
            entries.add(note(user, MANAGED))
            if os.path.exists(path):
                with open(path, encoding="utf-8") as file:
                    passwords[user] = file.read().strip()
            for grant in grants:
                try:
                    entries |= granted(user, grant)
                except ValueError as error:
                    refused[name] = str(error)
    return entries, passwords, refused


def claim(client, present):
    """Records the caller's view generation. Defers the verb if a newer one has been applied."""
    notes = {it for it in present if it.kind == TOKEN and it.name.startswith(VIEW)}
    newest = max((int(it.name.removeprefix(VIEW)) for it in notes), default=0)
    view = int(env.get("DB_PARAM_GENERATION") or newest)
    if view < newest:
        later("waiting for this broker to receive the latest DatabaseAccount configuration")
    own = {note("backlot", f"{VIEW}{view}")}
    change(client, "CreateAcls", own - notes)
    change(client, "DeleteAcls", notes - own)


def reconcile(client, number):
    """Applies the accounts and waits until the local broker has them. Returns whether anything
    changed, and the refusals."""
    changed, deadline = False, monotonic() + 20
    while True:
        # Read users before ACLs, so that a concurrently created user is seen with its note and is
        # not mistaken for an unmanaged one.
        known, present = users(client), acls(client)
        managed = {user_of(it) for it in present if it == note(user_of(it), MANAGED)}
        entries, passwords, refused = wanted((known | set(map(user_of, present))) - managed)
        notes = {user: password_note(user, it) for user, it in passwords.items()}
        entries |= set(notes.values())
        surplus = {it for it in present - entries if user_of(it) in managed}
        missing, locked = entries - present, (known & managed) - passwords.keys()
        new = {it: passwords[it] for it in notes if notes[it] in missing or it not in known}
        if not (surplus or missing or locked or new):
            return changed, refused
        if monotonic() > deadline:
            later("this broker has not received the account changes yet", 1)
        # The first broker can be up but miss a revocation. The second one then takes over.
        if number in sorted(client.brokers())[: 1 if monotonic() < deadline - 10 else 2]:
            claim(client, present)
            # This order is safe to interrupt: users stay marked as managed and never have excess
            # permissions.
            for permission in ALLOW, DENY:
                part = {it for it in surplus if it.permission == permission and it.name != MANAGED}
                change(client, "DeleteAcls", part)
            drop_passwords(client, locked)
            change(client, "DeleteAcls", {it for it in surplus if it.name == MANAGED})
            change(client, "CreateAcls", {it for it in missing if it.name == MANAGED})
            set_passwords(client, new)
            change(client, "CreateAcls", sorted(missing, key=lambda it: it.permission))
            changed = True
        sleep(0.2)

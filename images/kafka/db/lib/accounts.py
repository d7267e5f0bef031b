"""An account is two SCRAM users with the same ACLs. The cluster keeps them, and cannot change them
on a condition: so one broker writes at a time, and the others wait until they have them, too.

What Kafka does not tell is noted in ACLs that forbid something about tokens that do not exist: that
a user is an account's, which password it has, and by which view the accounts were last changed.
"""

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
MADE, VIEW = "backlot account", f"backlot view {env['DB_CLUSTER_UID']} "
BATCH = 1000  # the controller takes 10000 changes at once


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
    told = client.call("DescribeAcls", **every)["resources"]
    return {Acl(it["kind"], it["name"], it["pattern"], **acl) for it in told for acl in it["acls"]}


def change(client, api, entries):
    entries = [it._asdict() for it in entries]
    for at in range(0, len(entries), BATCH):
        client.call(api, acls=entries[at : at + BATCH])


def user_of(acl):
    return acl.principal.removeprefix("User:")


def note(user, text):
    return Acl(TOKEN, text, LITERAL, f"User:{user}", "*", ALL, DENY)


def password_note(user, password):
    """`app` can list ACLs, so the digest has a key."""
    digest = hmac.new(secret("peer").encode(), f"{user} {password}".encode(), "sha256")
    return note(user, f"backlot password {digest.hexdigest()}")


def granted(user, grant):
    """The ACLs of a grant, or a ValueError that says why there are none."""
    access, kind, name = grant.split(":", 2)
    resource, operations = RIGHTS[access, kind]
    stem = name.removesuffix("*")
    if "*" in stem:
        raise ValueError(f"{kind} {name}: Kafka knows * only at the end of a name")
    if resource == TOPIC and (name in INTERNAL or not re.fullmatch(r"[\w.-]{0,249}", stem)):
        raise ValueError(f"no topic of an application can be named {name}: take the grant away")
    target = (stem, PREFIX) if stem and stem != name else (name, LITERAL)
    entries = {Acl(resource, *target, f"User:{user}", "*", it, ALLOW) for it in operations}
    # Kafka's own topics hold the positions and transactions of everybody.
    own = [it for it in INTERNAL if resource == TOPIC and stem != name and it.startswith(stem)]
    entries |= {Acl(TOPIC, it, LITERAL, f"User:{user}", "*", ALL, DENY) for it in own}
    # They are made when they are needed, and cannot be beside a name with . in the place of a _.
    alike = ("__", "_.", "._", "..") if access == "Own" else ()
    return entries | {Acl(TOPIC, it, PREFIX, f"User:{user}", "*", CREATE, DENY) for it in alike}


def wanted(strangers):
    """ACLs, passwords by user, and by account why it gets less."""
    entries, passwords, refused = set(), {}, {}
    with open(env["DB_ACCOUNTS"], encoding="utf-8") as file:
        accounts = [line.split() for line in file]
    for name, _, *grants in (it for it in accounts if it[1] == "keep"):
        twins = {f"{name}_{slot}": f"{env['DB_SECRETS']}/account.{name}/{slot}" for slot in "ab"}
        if taken := sorted(twins.keys() & strangers):
            refused[name] = f"Kafka has a user {taken[0]} that is no account's: choose another name"
            continue
        # A twin without a password keeps its rights: its sessions outlive a rotation.
        for user, path in twins.items():
            entries.add(note(user, MADE))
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
    """Notes the caller's view, unless the accounts are of a newer one."""
    notes = {it for it in present if it.kind == TOKEN and it.name.startswith(VIEW)}
    newest = max((int(it.name.removeprefix(VIEW)) for it in notes), default=0)
    view = int(env.get("DB_PARAM_GENERATION") or newest)
    if view < newest:
        later("the cluster has newer accounts than this member was told of")
    own = {note("backlot", f"{VIEW}{view}")}
    change(client, "CreateAcls", own - notes)
    change(client, "DeleteAcls", notes - own)


def keep(client, number):
    """Whether something was changed, and the refusals; when the own broker has all as wanted."""
    changed, deadline = False, monotonic() + 20
    while True:
        # Users first: one that is made meanwhile has its note by then, and is no stranger.
        known, present = users(client), acls(client)
        made = {user_of(it) for it in present if it == note(user_of(it), MADE)}
        entries, passwords, refused = wanted((known | set(map(user_of, present))) - made)
        notes = {user: password_note(user, it) for user, it in passwords.items()}
        entries |= set(notes.values())
        surplus = {it for it in present - entries if user_of(it) in made}
        missing, locked = entries - present, (known & made) - passwords.keys()
        new = {it: passwords[it] for it in notes if notes[it] in missing or it not in known}
        if not (surplus or missing or locked or new):
            return changed, refused
        if monotonic() > deadline:
            later("this broker has not got these accounts yet", 1)
        # The first may serve, and not hear of a revocation: then the next one steps in.
        if number in sorted(client.brokers())[: 1 if monotonic() < deadline - 10 else 2]:
            claim(client, present)
            # Wherever this is cut off, a user is known as an account's, and has no right too many.
            for permission in ALLOW, DENY:
                part = {it for it in surplus if it.permission == permission and it.name != MADE}
                change(client, "DeleteAcls", part)
            drop_passwords(client, locked)
            change(client, "DeleteAcls", {it for it in surplus if it.name == MADE})
            change(client, "CreateAcls", {it for it in missing if it.name == MADE})
            set_passwords(client, new)
            change(client, "CreateAcls", sorted(missing, key=lambda it: it.permission))
            changed = True
        sleep(0.2)

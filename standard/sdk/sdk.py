"""Helpers for verbs written in Python. Each function returns a value or exits the verb.

Only `request` imports `json`, to keep polled verbs cheap. The source of this file is
standard/sdk/sdk.py in the Backlot repository.
"""

import os
import sys
from _json import encode_basestring_ascii as quote

env = os.environ
_notices = {}


def request():
    import json

    with open(env["DB_REQUEST"], encoding="utf-8") as file:
        return json.load(file)


def table(name):
    with open(env[name], encoding="utf-8") as file:
        return [line.rstrip("\n").split("\t") for line in file]


def members(component=None):
    """Returns the desired and existing members of one component, or of all components.

    `number` is an integer. The other fields are strings, and are empty if unset."""
    keys = "id number name address component shard ordinal state vote engineId".split()
    rows = [
        {key: "" if field == "-" else field for key, field in zip(keys, row)}
        for row in table("DB_MEMBERS")
    ]
    return [
        {**row, "number": int(row["number"])}
        for row in rows
        if row["state"] not in ("left", "dead") and component in (None, row["component"])
    ]


def number(text):
    return int(text) if text.lstrip("-").isdigit() else float(text)


def settings(*apply, typed=True):
    """Returns the settings by key, optionally only those with the given `apply` modes.

    Unset values are None. With `typed=False`, values are strings such as `true` or `8388608`."""
    types = {"string": str, "native": str, "number": number, "boolean": "true".__eq__}
    values = {}
    for key, when, kind, *value in table("DB_SETTINGS"):
        if not apply or when in apply:
            values[key] = (types.get(kind, int) if typed else str)(*value) if value else None
    return values


def secret(name):
    """Returns a secret's value. Never pass it in arguments or environment variables."""
    with open(f"{env['DB_SECRETS']}/{name}/current", encoding="utf-8") as file:
        return file.read().strip()


def member_key(path):
    """Writes the key and certificates that members use to authenticate each other.

    The key (P-256, PKCS 8) is derived from the secret `peer`. Any certificate that it has signed
    identifies a member."""
    import subprocess
    from binascii import a2b_hex, b2a_base64
    from hashlib import sha256

    def certificate(*options):
        command = ["openssl", "req", "-x509", "-days", "36500", "-key", path, "-subj", *options]
        return subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout

    def write(*parts):
        with open(path, "wb") as file:
            file.write(b"".join(parts))

    os.umask(0o077)
    form = a2b_hex("3041020100301306072a8648ce3d020106082a8648ce3d030107042730250201010420")
    key = b2a_base64(form + sha256(secret("peer").encode()).digest())
    key = b"-----BEGIN PRIVATE KEY-----\n" + key + b"-----END PRIVATE KEY-----\n"
    write(key)
    authority = certificate("/CN=peers")
    write(key, authority)
    write(key, certificate("/CN=peer", "-CA", path, "-CAkey", path), authority)


def memory(least):
    """Returns the memory limit in bytes, or 0 if unlimited. Fails if it is below `least`."""
    limit = int(env["DB_MEMORY_BYTES"] or 0)
    if 0 < limit < least:
        text = f"the memory limit of {limit >> 20}Mi is too low; set at least {least >> 20}Mi"
        fail(20, "MemoryTooSmall", text)
    return limit


def dump(value):
    """Serializes a value as JSON, omitting fields that are None."""
    if isinstance(value, dict):
        fields = [f"{quote(key)}:{dump(it)}" for key, it in value.items() if it is not None]
        return "{" + ",".join(fields) + "}"
    if isinstance(value, (list, tuple)):
        return "[" + ",".join(map(dump, value)) + "]"
    return quote(value) if isinstance(value, str) else {None: "null"}.get(value, str(value).lower())


def warn(text):
    """Adds a warning for the database's status and events to the result."""
    _notices.setdefault("warnings", []).append(text)


def risk(on, text):
    """Adds what a `restart`, `leaderChange` or `linkSwitchover` would lose or interrupt."""
    _notices.setdefault("risks", []).append({"on": on, "message": text})


def answer(code, blockers=(), **result):
    """Writes the result and exits. Each blocker is a tuple of (object, reason, hint)."""
    named = [dict(zip(("object", "reason", "hint"), one)) for one in blockers]
    with open(env["DB_RESULT"] + ".new", "w", encoding="utf-8") as file:
        file.write(dump({**_notices, **result, "blockers": named}))
    os.rename(file.name, env["DB_RESULT"])
    sys.exit(code)


def done(changed=False, output=None, **more):
    answer(0, changed=bool(changed), output=output, **more)


def holds(state, message=""):
    """Exits `prepare` with the state of the volume."""
    done(output={"state": state, "message": message})


def wait_for_room(path, least=32 << 20):
    """Some engines damage their data when they start on a full volume."""
    volume = os.statvfs(path)
    if volume.f_bavail * volume.f_frsize < least:
        later("the volume is full; increase spec.storage.size", 10)


def report(cluster, reason=None, message="", process="up", ready=None, **fields):
    """Exits `health` with a CamelCase reason and a human-readable message.

    By default, the member is ready if its cluster is available. `fields` are added to the output."""
    if ready is None:
        ready = cluster in ("ok", "degraded", "partlyLost")
    output = {"process": process, "ready": ready, "cluster": cluster, "message": message}
    done(output={**output, "reasons": [reason] if reason else [], **fields})


def pending(note, fraction=0.5, handle=None, remaining_bytes=None):
    progress = {"fraction": fraction, "note": note, "remainingBytes": remaining_bytes}
    answer(10, progress=progress, handle=handle)


def later(message, seconds=3, need="settle"):
    error = {"code": "NotNow", "message": message}
    answer(11, retry={"afterSeconds": seconds, "need": need}, error=error)


def refuse(*blockers):
    answer(22, blockers)


def fail(code, name, message):
    answer(code, error={"code": name, "message": message})


def run(verbs, lost=(), refused=()):
    """Calls the verb's function, such as `can_disrupt` for `can-disrupt`, which must exit.

    `lost` lists the exception types for an unreachable engine, and `refused` those for an error
    response."""
    try:
        verbs[env["DB_VERB"].replace("-", "_")]()
    except lost as error:
        later(f"the database engine is not responding: {error}")
    except refused as error:
        fail(31, "EngineError", str(error))
    fail(31, "NoAnswer", f"the image's command `{env['DB_VERB']}` returned no result")

"""What verbs in Python share. Each function returns a value or ends the verb.

`json` is loaded for `request` only, so that polls stay cheap. A copy of standard/sdk/sdk.py, which
a test keeps equal: change it there.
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
    """Those that are wanted or there, of one component or of all. `number` is an integer, other
    fields are texts, and empty where there is none."""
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
    """By key, None where nobody gives a value. Of these kinds only, if any are named. Not typed
    they are texts as configuration files have them: `true`, `8388608`."""
    types = {"string": str, "number": number, "boolean": "true".__eq__}
    values = {}
    for key, when, kind, *value in table("DB_SETTINGS"):
        if not apply or when in apply:
            values[key] = (types.get(kind, int) if typed else str)(*value) if value else None
    return values


def secret(name):
    """The value, for files and sockets: never for arguments or the environment."""
    with open(f"{env['DB_SECRETS']}/{name}/current", encoding="utf-8") as file:
        return file.read().strip()


def member_key(path):
    """Writes the key and certificates by which members know each other. The key is the secret
    `peer` in another form (P-256, PKCS 8): who shows a certificate that it signed is one of them.
    """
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
    """The container's limit in bytes, 0 for none; less than `least` is refused."""
    limit = int(env["DB_MEMORY_BYTES"] or 0)
    if 0 < limit < least:
        text = f"{limit >> 20}Mi of memory do not suffice; give at least {least >> 20}Mi"
        fail(20, "MemoryTooSmall", text)
    return limit


def dump(value):
    """JSON. A field that is None is left out."""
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
    """Adds what a `restart` or `leaderChange` of this member would lose or interrupt."""
    _notices.setdefault("risks", []).append({"on": on, "message": text})


def answer(code, blockers=(), **result):
    """Each blocker is the user's object, why it stands in the way, and what to do."""
    named = [dict(zip(("object", "reason", "hint"), one)) for one in blockers]
    with open(env["DB_RESULT"] + ".new", "w", encoding="utf-8") as file:
        file.write(dump({**_notices, **result, "blockers": named}))
    os.rename(file.name, env["DB_RESULT"])
    sys.exit(code)


def done(changed=False, output=None, **more):
    answer(0, changed=bool(changed), output=output, **more)


def holds(state, message=""):
    """What `prepare` found on the volume."""
    done(output={"state": state, "message": message})


def wait_for_room(path, least=32 << 20):
    """Some engines damage their data when they start on a full volume."""
    volume = os.statvfs(path)
    if volume.f_bavail * volume.f_frsize < least:
        later("the volume is full: make it larger (spec.storage.size)", 10)


def report(cluster, reason=None, message="", process="up", ready=None):
    """What `health` found: a reason in CamelCase, a message for people. Unless `ready` says else, a
    member is when its cluster serves."""
    if ready is None:
        ready = cluster in ("ok", "degraded", "partlyLost")
    output = {"process": process, "ready": ready, "cluster": cluster, "message": message}
    done(output={**output, "reasons": [reason] if reason else []})


def pending(note, fraction=0.5, handle=None):
    answer(10, progress={"fraction": fraction, "note": note}, handle=handle)


def later(message, seconds=3, need="settle"):
    error = {"code": "NotNow", "message": message}
    answer(11, retry={"afterSeconds": seconds, "need": need}, error=error)


def refuse(*blockers):
    answer(22, blockers)


def fail(code, name, message):
    answer(code, error={"code": name, "message": message})


def run(verbs, lost=(), refused=()):
    """Calls the function named like the verb, `can_disrupt` for `can-disrupt`, which ends with an
    answer. `lost` and `refused` are errors of an engine that is silent, and of one that says no."""
    try:
        verbs[env["DB_VERB"].replace("-", "_")]()
    except lost as error:
        later(f"the engine does not answer: {error}")
    except refused as error:
        fail(31, "EngineError", str(error))
    fail(31, "NoAnswer", f"{env['DB_VERB']} ended without an answer")

#!/usr/bin/python3 -IB
"""The passwords of `app` and `admin`, of which the server takes one at a time. The same file is in
the images of Elasticsearch and of OpenSearch."""

import sys
from contextlib import suppress
from random import uniform
from time import monotonic, sleep

sys.path.insert(0, "/db/lib")
from accounts import set_passwords
from member import Busy, Denied, Refused, call, login_of
from sdk import done, env, later, run


def takes(name, version):
    with suppress(Denied):
        return (login := login_of(name, version)) and call("/_nodes/_local/http", login=login)


def rotate_secret():
    if env["DB_PARAM_PHASE"] == "add":
        done()
    names, deadline, changed = env["DB_PARAM_NAMES"].split(), monotonic() + 10, False
    why = "the server has not read the new passwords yet"
    while monotonic() < deadline:
        if any(login_of(name, "next") for name in names):  # `current` may be the old one
            later("this member's secrets are those of another phase")
        # The server may remember a login that came while it read the change.
        stale = [it for it in names if not takes(it, "current") or takes(it, "previous")]
        if not stale:
            done(changed)
        try:
            set_passwords(stale)
            changed = True
        except Refused as error:  # as when another member came first
            why = f"passwords cannot be changed now: {error}"
        sleep(uniform(0.3, 1))
    later(why)


run(globals(), lost=(OSError, Busy), refused=Refused)

#!/opt/backlot/bin/python3 -IB
"""Rotates the passwords of `app` and `admin`. The server accepts one password per user."""

import sys
from contextlib import suppress
from random import uniform
from time import monotonic, sleep

sys.path.insert(0, "/db/lib")
from account_store import set_passwords
from member import Busy, Denied, Refused, call, login_of
from sdk import done, env, later, run


def accepts(name, version):
    with suppress(Denied):
        return (login := login_of(name, version)) and call("/_nodes/_local/http", login=login)


def rotate_secret():
    if env["DB_PARAM_PHASE"] == "add":
        done()
    names, deadline, changed = env["DB_PARAM_NAMES"].split(), monotonic() + 10, False
    why = "the server has not loaded the new passwords yet"
    while monotonic() < deadline:
        if any(login_of(name, "next") for name in names):  # `current` may be the old one
            later("waiting for this member's mounted Secret to reflect the password rotation")
        # The server may have cached a login that arrived while it was loading the change.
        stale = [it for it in names if not accepts(it, "current") or accepts(it, "previous")]
        if not stale:
            done(changed)
        try:
            set_passwords(stale)
            changed = True
        except Refused as error:  # for example, a conflict with another member's update
            why = f"passwords cannot be changed now: {error}"
        sleep(uniform(0.3, 1))
    later(why)


run(globals(), lost=(OSError, Busy), refused=Refused)

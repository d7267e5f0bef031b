"""Admits a backup's connection to a virtual host that is at its limit `max-connections`.

RabbitMQ exempts no user from the limit. A record has the original and the raised value, so that
`backup` or `account` can revert the change after an interruption.
"""

import contextlib

import broker

RECORD, LIMIT = "connection-limit:", "max-connections"


def read_limit(vhost):
    rows = broker.get("vhost-limits", vhost) or []
    return next((row["value"][LIMIT] for row in rows if LIMIT in row["value"]), None)


def records(users):
    return [it["name"] for it in users if it["name"].startswith(broker.RECORD_PREFIX + RECORD)]


def revert_limit(vhost, original, raised):
    if str(raised) == str(read_limit(vhost)):  # Otherwise a user has changed the limit since.
        broker.put("vhost-limits", vhost, LIMIT, value=int(original))
    broker.api("DELETE", "users", broker.RECORD_PREFIX + RECORD + vhost)


def revert_recorded_limit(vhost):
    revert_limit(vhost, *broker.read_record(RECORD + vhost))


def revert(users):
    for name in records(users):
        revert_recorded_limit(name.removeprefix(broker.RECORD_PREFIX + RECORD))


@contextlib.contextmanager
def more_connections(vhost, count):
    revert_recorded_limit(vhost)
    if (limit := read_limit(vhost)) is None or limit < 0:
        yield
        return
    # There are more connections than the limit allows if it was lowered.
    raised = max(limit, len(broker.get("vhosts", vhost, "connections") or [])) + count
    broker.write_record(RECORD + vhost, limit, raised)
    try:
        broker.put("vhost-limits", vhost, LIMIT, value=raised)
        yield
    finally:
        revert_limit(vhost, limit, raised)  # `account` may have deleted the record meanwhile.

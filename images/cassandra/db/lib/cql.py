"""CQL sessions of the verbs, which log in as the superuser `backlot`."""

import logging
import re
from contextlib import contextmanager, suppress
from functools import cache
from time import monotonic, sleep

import jmx
import tls
from cassandra import ConsistencyLevel, DriverException, InvalidRequest
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, NoHostAvailable
from cassandra.policies import RoundRobinPolicy, WhiteListRoundRobinPolicy
from cassandra.protocol import ConfigurationException, ErrorMessage, SyntaxException
from sdk import env

USER = "backlot"
KEYSPACE = "backlot"  # holds the table `state`, in which verbs record their progress
ERRORS = (DriverException, NoHostAvailable, ErrorMessage)
logging.disable(logging.CRITICAL)  # the verbs report errors themselves


class Rejected(jmx.Error):
    """The statement is invalid in the current state, so repeating it does not help."""


class Malformed(Rejected):
    """The statement has a syntax error."""


def connect(hosts, user, password, ssl_context, only_these=True, **options):
    policy = WhiteListRoundRobinPolicy(hosts) if only_these else RoundRobinPolicy()
    profile = ExecutionProfile(policy, consistency_level=ConsistencyLevel.QUORUM)
    profile.request_timeout = 30
    return Cluster(
        hosts,
        auth_provider=PlainTextAuthProvider(user, password),
        ssl_context=ssl_context,
        execution_profiles={EXEC_PROFILE_DEFAULT: profile},
        protocol_version=4,
        connect_timeout=15 if only_these else 4,
        control_connection_timeout=15 if only_these else 4,
        max_schema_agreement_wait=0,  # see wait_for_schema_agreement
        schema_metadata_enabled=False,
        token_metadata_enabled=False,
        **options,
    ).connect()


def log_in(hosts, ssl_context, only_these=True):
    """Tries each version of the secret, because it may be in the middle of a rotation."""
    for version in "current", "next", "previous":
        path = f"{env['DB_SECRETS']}/{USER}/{version}"
        with suppress(FileNotFoundError), open(path, encoding="utf-8") as file:
            try:
                return connect(hosts, USER, file.read().strip(), ssl_context, only_these)
            except ERRORS as error:
                failure = error
                if "password are incorrect" not in str(error):
                    break
    raise jmx.Error(f"cannot log in as role {USER}: {failure}")


def new_session():
    """Connects to this member only."""
    if jmx.mode() == "STARTING" or not jmx.read("NativeTransportRunning"):
        raise jmx.Error("this member is not accepting clients yet")
    address = env["DB_SELF_ADDRESS"] or env["DB_SELF_NAME"]
    return log_in([address], tls.unverified_context() if tls.ENABLED else None)


session = cache(new_session)


@contextmanager
def translated_errors():
    try:
        yield
    except (InvalidRequest, ConfigurationException, SyntaxException) as error:
        message = re.sub('^.*? message="(.*)">?$', r"\1", str(error), flags=re.DOTALL)
        raise (Malformed if isinstance(error, SyntaxException) else Rejected)(message) from None
    except ERRORS as error:
        raise jmx.Error(str(error)) from None


def run(statement, *values):
    with translated_errors():
        return list(session().execute(statement, values))


def setting(name):
    """Returns the value of one of this member's settings, as text."""
    [(value,)] = run("SELECT value FROM system_views.settings WHERE name = %s", name)
    return value


def check_syntax(statement):
    """Raises Malformed, without running the statement. Other rejections depend on the settings."""
    with translated_errors(), suppress(InvalidRequest, ConfigurationException):
        session().prepare(statement)


def quote(name):
    return '"' + name.replace('"', '""') + '"'


def state(kind):
    """Returns the entries of one kind in the table `state`."""
    rows = run(f"SELECT key, value FROM {KEYSPACE}.state WHERE kind = %s", kind)
    return dict(rows)


def set_state(kind, key, value):
    statement = f"INSERT INTO {KEYSPACE}.state (kind, key, value) VALUES (%s, %s, %s)"
    run(statement, kind, key, str(value))


def delete_state(kind, key):
    run(f"DELETE FROM {KEYSPACE}.state WHERE kind = %s AND key = %s", kind, key)


def wait_for_schema_agreement(seconds, needs_all=False):
    """Waits until the reachable members, which must be a majority, have the same schema."""
    deadline, size = monotonic() + seconds, len(jmx.ring())
    while True:
        versions = jmx.read("SchemaVersionsWithPort", jmx.PROXY)
        counts = [len(it) for version, it in versions.items() if version != "UNREACHABLE"]
        if len(counts) == 1 and counts[0] >= (size if needs_all else size // 2 + 1):
            return
        if monotonic() > deadline:
            raise jmx.Error("too few members are reachable, or their schema versions differ")
        sleep(0.5)

"""Connections for all that needs a login, in every stage of TLS."""

from os import environ as env

from pymongo import MongoClient

HERE = "127.0.0.1"


def client(hosts=HERE, **options):
    """The certificate is not for this address, and may have ended; that of others is checked."""
    if env.get("DB_TLS", env.get("STAGE")) in ("Preferred", "Required"):
        if hosts == HERE:
            options |= {"tls": True, "tlsInsecure": True}
        else:
            options |= {"tls": True, "tlsCAFile": f"{env['DB_SECRETS']}/tls/ca.crt"}
    return MongoClient(hosts, **options)


def as_member(hosts=HERE, **options):
    """As members do: this login needs no data, so it works before a member has any users, and
    whichever passwords those have."""
    # Verbs may come before `render`, and processes beside the server are not told of secrets.
    path = f"{env['DB_SECRETS']}/peer/current" if "DB_SECRETS" in env else "/run/db/keyfile"
    with open(path, encoding="utf-8") as key:
        login = {"username": "__system", "password": key.read().strip(), "authSource": "local"}
    return client(hosts, **{"serverSelectionTimeoutMS": 10000, **login, **options})

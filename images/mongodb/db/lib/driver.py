"""Authenticated connections that work in every TLS stage."""

from os import environ as env

from pymongo import MongoClient

LOCALHOST = "127.0.0.1"


def client(hosts=LOCALHOST, **options):
    """Returns a client. Verifies certificates except on localhost, where the certificate does not
    match the address and may have expired. Without `replicaSet`, it uses only the given host."""
    options |= {"directConnection": "replicaSet" not in options, "serverMonitoringMode": "poll"}
    if env.get("DB_TLS", env.get("STAGE")) in ("Preferred", "Required"):
        if hosts == LOCALHOST:
            options |= {"tls": True, "tlsInsecure": True}
        else:
            options |= {"tls": True, "tlsCAFile": f"{env['DB_SECRETS']}/tls/ca.crt"}
    return MongoClient(hosts, **options)


def as_member(hosts=LOCALHOST, **options):
    """Connects with key file authentication, as members do. This works before any users exist and
    does not depend on their passwords."""
    # Verbs can run before `render` writes the key file. Background processes lack DB_SECRETS.
    path = f"{env['DB_SECRETS']}/peer/current" if "DB_SECRETS" in env else "/run/db/keyfile"
    with open(path, encoding="utf-8") as key:
        login = {"username": "__system", "password": key.read().strip(), "authSource": "local"}
    return client(hosts, **{"serverSelectionTimeoutMS": 10000, **login, **options})

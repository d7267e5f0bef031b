"""Reads and changes ACLs."""

from collections import namedtuple

Acl = namedtuple("Acl", "kind name pattern principal host operation permission")
FIELDS = "ResourceType ResourceName ResourcePatternType Principal Host Operation PermissionType"
CLUSTER_NAME = "kafka-cluster"
BATCH = 1000  # the controller accepts at most 10000 changes per request


def acls(client):
    every = dict(zip(FIELDS.split(), Acl("ANY", None, "ANY", None, None, "ANY", "ANY")))
    return {
        Acl(*map((resource | it).get, FIELDS.split()))
        for resource in client.call("DescribeACLs", **every)["Resources"]
        for it in resource["ACLs"]
    }


def batches(entries):
    entries = [dict(zip(FIELDS.split(), it)) for it in entries]
    return [entries[at : at + BATCH] for at in range(0, len(entries), BATCH)]


def create_acls(client, entries):
    """Creates DENY entries first, so that an interruption leaves no excess permission."""
    for batch in batches(sorted(entries, key=lambda it: it.permission != "DENY")):
        client.call("CreateACLs", Creations=batch)


def delete_acls(client, entries):
    """Deletes DENY entries last, for the same reason."""
    for permission in "ALLOW", "DENY":
        for batch in batches(it for it in entries if it.permission == permission):
            client.call("DeleteACLs", Filters=batch)


def user_of(acl):
    return acl.principal.removeprefix("User:")

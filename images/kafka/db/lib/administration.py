"""Backs up and restores what administrators have configured with Kafka's tools."""

import re

from accounts import users
from acls import Acl, acls, create_acls, user_of
from kafka import DECLARED, INVALID_CONFIG, RETENTION, Client, Refused
from link import FENCE, GUARD
from sdk import settings
from state import State

GROUP_RESOURCE = 32
# Defaults for topics. Other settings can depend on the source's resources, files or network.
PORTABLE = re.compile(
    r"compression\.|log\.(flush|index|message|preallocate|roll|segment|cleaner\.(delete|min|max))"
)


def per_broker_settings(client):
    for number, broker in client.brokers().items():
        try:
            configs = Client(broker["host"]).configs("BROKER", [str(number)])[str(number)]
        except (OSError, Refused):  # a backup does not need every broker
            continue
        for key, it in configs.items():
            # The image sets these to reload certificates and to throttle reassignments.
            is_own = key.endswith(("keystore.location", "throttled.rate"))
            if it["Source"] == "DYNAMIC_BROKER_CONFIG" and not is_own:
                yield f"setting {key} of broker {number}"


def group_configs(client):
    """Returns the dynamic settings of groups, such as share.isolation.level, by group."""
    listed = client.call("ListConfigResources", ResourceTypes=[GROUP_RESOURCE])["ConfigResources"]
    return {
        name: {key: it["Value"] for key, it in configs.items() if it["Source"] == "GROUP_CONFIG"}
        for name, configs in client.configs("GROUP_CONFIG", [it["Name"] for it in listed]).items()
    }


def export(client):
    """Returns the fields of `clusterInfo` (client/stream.go). Accounts, links and spec.config are
    excluded, because the restored Database has its own."""
    state = State(client)
    managed = {"link", *state.section("user")}
    entries, logins = acls(client) - FENCE - GUARD, users(client) - {"app"}
    managed |= state.section("user").keys()  # accounts can be created and deleted meanwhile

    declared = settings("live", typed=False)
    values = {key: it["Value"] for key, it in client.configs("BROKER", [""])[""].items()}
    values = {key: it for key, it in values.items() if not key.startswith(DECLARED)}
    values = {key: it for key, it in values.items() if it is None or it != declared.get(key)}
    retention = {key.removeprefix("log."): values.pop(key) for key in RETENTION if key in values}
    # The next start would revert a declared setting.
    portable = {key for key in values.keys() - declared.keys() if PORTABLE.match(key)}
    portable = {key: values[key] for key in portable if values[key]}
    omitted = [f"user {it}" for it in sorted(logins - managed)]
    omitted += [f"setting {it}" for it in sorted(values.keys() - portable.keys())]
    omitted += [f"setting log.{it} for new topics" for it in retention]
    access = {
        "acls": sorted(it for it in entries if user_of(it) not in managed),
        "quotas": client.call("DescribeClientQuotas")["Entries"],
        "groups": group_configs(client),
    }
    omitted += sorted(per_broker_settings(client))
    return {"Settings": portable, "Retention": retention, "Access": access, "Omitted": omitted}


def restore_access(client, access):
    create_acls(client, {Acl(*it) for it in access["acls"]} - acls(client))
    for it in access["quotas"]:
        client.call("AlterClientQuotas", Entries=[{"Entity": it["Entity"], "Ops": it["Values"]}])


def restore_group_configs(client, groups):
    """Yields the settings that this cluster rejects, because its brokers have other limits."""

    def is_accepted(name, values):
        try:
            client.alter_configs("GROUP_CONFIG", name, values)
        except Refused as error:
            if error.code != INVALID_CONFIG:
                raise
            return False
        return True

    for name, values in groups.items():
        if not is_accepted(name, values):
            for key, value in values.items():
                if not is_accepted(name, {key: value}):
                    yield f"setting {key} of group {name}"

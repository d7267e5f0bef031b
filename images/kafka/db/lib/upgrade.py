"""The last step of an upgrade."""

from re import search
from time import sleep

from kafka import Client, Refused, uuid_bytes
from sdk import done, pending


def raise_features(client, quorum, present):
    """Raises the feature levels to those of a new cluster of this version."""
    known, used = client.features()
    raised = ("metadata.version", "share.version")
    wanted = {it["Name"]: it["MaxVersion"] for it in known if it["Name"] in raised}
    updates = [
        {"Feature": name, "MaxVersionLevel": level, "UpgradeType": 1}
        for name, level in wanted.items()
        if used.get(name, 0) < level
    ]
    if not updates:
        done()
    try:
        client.call("UpdateFeatures", TimeoutMillis=20000, FeatureUpdates=updates)
    except Refused as error:
        # A removed controller stays registered, and Kafka would wait forever for its upgrade.
        old = search(r"Controller (\d+) ", str(error))
        names = {one["number"]: one["name"] for one in present}
        if not old or int(old[1]) in names:
            raise
        features = [
            {
                "Name": it["Name"],
                "MinSupportedVersion": it["MinVersion"],
                "MaxSupportedVersion": it["MaxVersion"],
            }
            for it in known
        ]
        Client(names[quorum["leader"]], "controller", 20).call(
            "ControllerRegistration",
            ControllerID=int(old[1]),
            IncarnationID=uuid_bytes(quorum["voters"][0]["dir"]),
            Features=features,
        )
        pending(
            f"updated the registration of former controller {old[1]} so that it no longer blocks "
            "the upgrade"
        )
    while not wanted.items() <= client.features()[1].items():
        sleep(0.1)
    done(True)

"""The last step of an upgrade."""

from re import search
from time import sleep

from kafka import Client, Refused
from sdk import done, pending


def raise_features(client, quorum, present):
    """Upgrades (type 1) the feature levels to those of a new cluster of this version."""
    known, used = client.features()
    raised = ("metadata.version", "eligible.leader.replicas.version")
    wanted = {it["name"]: it["most"] for it in known if it["name"] in raised}
    updates = [dict(name=k, level=to, kind=1) for k, to in wanted.items() if used.get(k, 0) < to]
    if not updates:
        done()
    try:
        client.call("UpdateFeatures", timeout=20000, updates=updates, check=False)
    except Refused as error:
        # Kafka never unregisters a removed controller, and would wait forever for its upgrade.
        old = search(r"Controller (\d+) ", str(error))
        names = {one["number"]: one["name"] for one in present}
        if not old or int(old[1]) in names:
            raise
        any_id = quorum["voters"][0]["dir"]
        registration = {
            "id": int(old[1]),
            "incarnation": any_id,
            "migrates": False,
            "listeners": [],
        }
        leader = Client(names[quorum["leader"]], "controller", 20)
        leader.call("ControllerRegistration", features=known, **registration)
        pending(
            f"updated the registration of former controller {old[1]} so that it no longer blocks "
            "the upgrade"
        )
    while not wanted.items() <= client.features()[1].items():
        sleep(0.1)
    done(True)

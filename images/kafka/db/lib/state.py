"""The image's cluster-wide state: JSON values in a compacted topic that only members can access.

user NAME      a SCRAM user of an account, and a keyed digest of its password
sessions U N   the start of broker N that may have sessions of the deleted user U
view UID       the generation of the cluster view from which accounts were last applied
factor ID      a topic's replication factor while it may have another number of replicas
declared ID    a topic's replication factor from its DatabaseObject, valid while the topic has it
default        the default replication factor at the last reassignment
link ID        the newest epoch and role of a link
copies         whether the mirror's worker may replicate
copied         whether it has replicated since clients last wrote
restore        the progress of a restore
loaded N       the result of broker N's part of a restore
throttle K N   the replication throttles that the image has set on the topic or broker N
import         whether an import is copying or has been opened
"""

import json
from itertools import product
from time import monotonic, sleep

from acls import Acl, create_acls
from kafka import TOPIC_EXISTS, Client, Refused

TOPIC = "__backlot_state"
MIN_IN_SYNC = 2  # Kafka requires only one if the topic has a single replica
CONFIGS = {"min.insync.replicas": str(MIN_IN_SYNC), "flush.messages": "1"}
CONFIGS |= {"cleanup.policy": "compact"}
CONFIGS |= dict.fromkeys(["segment.bytes", "max.message.bytes"], str(1 << 20))
PROTECTION = {Acl("TOPIC", TOPIC, "LITERAL", "User:*", "*", "ALL", "DENY")}
# Kafka cannot create a topic if an existing name differs only in . versus _.
PROTECTION |= {
    Acl("TOPIC", "{}{}backlot{}".format(*it), "PREFIXED", "User:*", "*", "CREATE", "DENY")
    for it in product("._", repeat=3)
}
LEADER_SECONDS = 3


class State:
    def __init__(self, client):
        self.client, self.leader = client, None
        self.records, self.next = {}, None

    def read(self):
        """Returns the current values by key. Waits briefly for a leader election."""
        deadline = monotonic() + LEADER_SECONDS
        while True:
            try:
                self.refresh()
                return {key: json.loads(it) for key, it in self.records.items() if it}
            except (OSError, Refused) as error:
                self.leader = None
                if monotonic() > deadline:
                    raise ConnectionError(f"cannot read topic {TOPIC}: {error}") from None
                sleep(0.2)

    def refresh(self):
        if not (topic := self.client.topics([TOPIC]).get(TOPIC)):
            return
        if not self.leader:
            broker = self.client.brokers().get(topic["partitions"][0]["leader"])
            if not broker:
                raise Refused("it has no leader")
            self.leader = Client(broker["host"])
        self.next = self.leader.read_table(TOPIC, topic["id"], self.records, self.next)

    def section(self, kind):
        """Returns the values whose keys are `kind NAME`, by name."""
        pairs = ((key.partition(" "), value) for key, value in self.read().items())
        return {name: value for (prefix, _, name), value in pairs if prefix == kind}

    def write(self, values):
        """Writes the values in order. The value None removes a key."""
        if not values:
            return
        if not self.client.topics([TOPIC]):
            self.create_topic()
        records = [(key, "" if it is None else json.dumps(it)) for key, it in values.items()]
        self.client.call("Append", Topic=TOPIC, Records=records)

    def create_topic(self):
        create_acls(self.client, PROTECTION)
        try:
            self.client.create_topic(TOPIC, 1, min(3, len(self.client.brokers(True))), CONFIGS)
        except Refused as error:
            if error.code != TOPIC_EXISTS:
                raise

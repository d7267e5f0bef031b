"""A minimal Kafka client with one connection and one request at a time.

An OSError means that no response arrived. The request may still have taken effect, so the caller
must read the state again."""

from binascii import a2b_base64, b2a_base64
from io import BytesIO
from socket import create_connection
from ssl import CERT_NONE, PROTOCOL_TLS_CLIENT, SSLContext
from struct import calcsize, pack, unpack

DATA = "/data/kafka"
KEY = "/run/db/peer.pem"  # key and certificate of the members
WORKER = "/run/db/mirror.socket"
LINK_TOPIC_PREFIX = "__backlot_link_"  # prefix of a link's internal topics
PORTS = {"data": 9094, "controller": 9093}
LATEST, EARLIEST = -1, -2  # special timestamps for ListOffsets
INTERNAL = "__cluster_metadata __consumer_offsets __share_group_state __transaction_state".split()

# Format: name, API key and version; request fields; response fields, as far as they are read. A
# nonzero `error` raises an exception, as does a `code`, which has no message. Types: ? boolean, b h
# i q integers, H port, s string, y bytes, u UUID, I S lists, name[…] list of structures.
APIS = """
Produce 0 9; transaction:s acks:h timeout:i topics[name:s partitions[index:i records:s]];
  topics[name:s partitions[index:i code:h]];
Fetch 1 13; replica:i wait:i least:i most:i committed:? session:i epoch:i topics[id:u
  partitions[index:i epoch:i offset:q last:i start:q most:i]] forgotten[id:u partitions:I] rack:s;
  throttle:i code:h session:i topics[id:u partitions[index:i fault:h high:q stable:q start:q
  aborted[producer:q first:q] replica:i records:y]];
ListOffsets 2 6; replica:i committed:? topics[name:s partitions[index:i epoch:i time:q]];
  throttle:i topics[name:s partitions[index:i code:h time:q offset:q epoch:i]];
Metadata 3 12; topics[id:u name:s] create:? rights:?;
  throttle:i brokers[id:i host:s port:i rack:s] cluster:s controller:i
  topics[fault:h name:s id:u internal:? partitions[fault:h index:i leader:i epoch:i replicas:I isr:I
  offline:I] rights:i];
OffsetCommit 8 8; group:s generation:i member:s instance:s
  topics[name:s partitions[index:i offset:q epoch:i note:s]];
  throttle:i topics[name:s partitions[index:i code:h]];
OffsetFetch 9 7; group:s topics[name:s partitions:I] stable:?;
  throttle:i topics[name:s partitions[index:i offset:q epoch:i note:s code:h]] code:h;
ListGroups 16 3; ; throttle:i code:h groups[name:s protocol:s];
ApiVersions 18 4; name:s version:s; ;
CreateTopics 19 5; topics[name:s partitions:i copies:h assignments[index:i replicas:I]
  configs[name:s value:s]] timeout:i check:?; throttle:i topics[name:s error:h message:s];
DeleteTopics 20 6; topics[name:s id:u] timeout:i; throttle:i topics[name:s id:u error:h message:s];
DescribeAcls 29 3; kind:b name:s pattern:b principal:s host:s operation:b permission:b;
  throttle:i error:h message:s
  resources[kind:b name:s pattern:b acls[principal:s host:s operation:b permission:b]];
CreateAcls 30 3; acls[kind:b name:s pattern:b principal:s host:s operation:b permission:b];
  throttle:i results[error:h message:s];
DeleteAcls 31 3; acls[kind:b name:s pattern:b principal:s host:s operation:b permission:b];
  throttle:i results[error:h message:s acls[error:h message:s kind:b name:s pattern:b principal:s
  host:s operation:b permission:b]];
DescribeConfigs 32 4; resources[kind:b name:s keys:S] synonyms:? docs:?;
  throttle:i results[error:h message:s kind:b name:s configs[name:s value:s readonly:? source:b
  sensitive:? synonyms[name:s value:s source:b] type:b doc:s]];
SaslAuthenticate 36 2; text:s; error:h message:s text:s;
CreatePartitions 37 3; topics[name:s count:i assignments[replicas:I]] timeout:i check:?;
  throttle:i results[name:s error:h message:s];
IncrementalAlterConfigs 44 1; resources[kind:b name:s configs[name:s operation:b value:s]] check:?;
  throttle:i results[error:h message:s kind:b name:s];
AlterPartitionReassignments 45 0; timeout:i topics[name:s partitions[index:i replicas:I]];
  throttle:i error:h message:s results[name:s results[index:i error:h message:s]];
ListPartitionReassignments 46 0; timeout:i topics[name:s partitions:I];
  throttle:i error:h message:s topics[name:s partitions[index:i replicas:I adding:I removing:I]];
DescribeUserScramCredentials 50 0; users[name:s];
  throttle:i error:h message:s results[name:s error:h message:s kinds[kind:b rounds:i]];
AlterUserScramCredentials 51 0; drop[name:s kind:b] set[name:s kind:b rounds:i salt:s salted:s];
  throttle:i results[name:s error:h message:s];
DescribeQuorum 55 2; topics[name:s partitions[index:i]];
  error:h message:s topics[name:s partitions[index:i error:h message:s leader:i epoch:i high:q
  voters[id:i dir:u end:q fetched:q caught:q] observers[id:i dir:u end:q fetched:q caught:q]]];
UpdateFeatures 57 1; timeout:i updates[name:s level:h kind:b] check:?; throttle:i error:h message:s;
DescribeCluster 60 2; rights:? endpoint:b fenced:?;
  throttle:i error:h message:s endpoint:b cluster:s controller:i
  brokers[id:i host:s port:i rack:s fenced:?];
UnregisterBroker 64 0; id:i; throttle:i error:h message:s;
ControllerRegistration 70 0; id:i incarnation:u migrates:? listeners[name:s]
  features[name:s least:h most:h]; throttle:i error:h message:s;
AddRaftVoter 80 0; cluster:s timeout:i id:i dir:u listeners[name:s host:s port:H];
  throttle:i error:h message:s;
RemoveRaftVoter 81 0; cluster:s id:i dir:u; throttle:i error:h message:s;
""".replace("[", "[ ").replace("]", " ]")


class Refused(Exception):
    """The server responded with an error."""

    def __init__(self, message, code=None):
        super().__init__(message)
        self.code = code


def parse(words):
    """Fields as (name, type); the type of a list of structures is the list of its fields."""
    fields = []
    for word in words:
        if word == "]":
            break
        fields.append((word[:-1], parse(words)) if word[-1] == "[" else tuple(word.split(":")))
    return fields


def length(value):
    """Encodes an unsigned varint: seven bits per byte, least significant first."""
    return bytes([value & 127 | 128]) + length(value >> 7) if value > 127 else bytes([value])


def encode(kind, value):
    if value is None:
        return length(0)
    if isinstance(value, dict):
        return b"".join(encode(part, value[name]) for name, part in kind) + length(0)
    if isinstance(value, list):
        part = kind if isinstance(kind, list) else kind.lower()
        return length(len(value) + 1) + b"".join(encode(part, item) for item in value)
    if kind == "s":
        data = value if isinstance(value, bytes) else value.encode()
        return length(len(data) + 1) + data
    if kind == "u":
        return a2b_base64(value.replace("-", "+").replace("_", "/") + "==")
    return pack(">" + kind, value)


def uuid(data):
    return b2a_base64(data).decode().rstrip("=\n").replace("+", "-").replace("/", "_")


def read_length(data):
    byte = data.read(1)[0]
    return byte & 127 | read_length(data) << 7 if byte > 127 else byte


def decode(kind, data):
    if isinstance(kind, list):
        return [structure(kind, data) for _ in range(read_length(data) - 1)]
    if kind in "IS":
        return [decode(kind.lower(), data) for _ in range(read_length(data) - 1)]
    if kind == "s":
        count = read_length(data)
        return data.read(count - 1).decode() if count else None
    if kind == "y":
        return data.read(max(0, read_length(data) - 1))
    if kind == "u":
        return uuid(data.read(16))
    return unpack(">" + kind, data.read(calcsize(">" + kind)))[0]


def structure(fields, data):
    values = {}
    for name, kind in fields:
        values[name] = decode(kind, data)
        if name == "message" and values["error"]:
            raise Refused(f"Kafka error {values['error']}: {values['message']}", values["error"])
        if name == "code" and values[name]:
            raise Refused(f"Kafka returned error code {values[name]}", values[name])
    data.read(1)  # the number of tagged fields: Kafka sends none here
    return values


def by_topic(partitions):
    """Groups (topic name, partition entry) pairs by topic, in the format of a request."""
    topics = {}
    for name, partition in partitions:
        topics.setdefault(name, []).append(partition)
    return [{"name": name, "partitions": its} for name, its in topics.items()]


def list_topics(names):
    """Topic names for a message."""
    more = " and others" if len(names) > 5 else ""
    return ("topic " if len(names) == 1 else "topics ") + ", ".join(sorted(names)[:5]) + more


class Client:
    """A connection to a member, authenticated with the members' key. If `listener` is given as
    (port, uses TLS), it connects to that local client listener instead."""

    def __init__(self, host="127.0.0.1", component="data", seconds=3, listener=None):
        self.knows_brokers = component == "data"
        context = SSLContext(PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        if listener:
            context.verify_mode = CERT_NONE
        else:
            context.load_verify_locations(KEY)
            context.load_cert_chain(KEY)
        port, encrypts = listener or (PORTS[component], True)
        plain = create_connection((host, port), seconds)
        self.socket = context.wrap_socket(plain) if encrypts else plain
        self.stream = self.socket.makefile("rwb")

    def send(self, api, values):
        """Sends a request. Returns the response's field definitions and its bytes."""
        head, *both, _ = APIS.split(f"\n{api} ")[1].split(";", 3)
        request, answer = (parse(iter(text.split())) for text in both)
        body = pack(">hhihx", *map(int, head.split()), 0, -1) + encode(request, values)
        self.stream.write(pack(">i", len(body)) + body)
        self.stream.flush()
        return answer, BytesIO(self.read(*unpack(">i", self.read(4))))

    def call(self, api, /, **values):
        answer, reply = self.send(api, values)
        reply.read(5)  # correlation ID and empty tagged fields
        return structure(answer, reply)

    def read(self, size):
        if len(data := self.stream.read(size)) < size:
            raise ConnectionError("the Kafka server closed the connection")
        return data

    def quorum(self):
        """Returns the quorum state from the active controller. Brokers forward the request, and
        standby controllers reject it."""
        topic = {"name": "__cluster_metadata", "partitions": [{"index": 0}]}
        quorum = self.call("DescribeQuorum", topics=[topic])["topics"][0]["partitions"][0]
        replicas = quorum["voters"] + quorum["observers"]
        now = max(replica["caught"] for replica in replicas)
        for replica in replicas:
            replica["up"] = now - replica["caught"] < 5000
        return quorum

    def features(self):
        """Returns this server's supported features and the cluster's finalized levels by name."""
        _, reply = self.send("ApiVersions", {"name": "backlot", "version": "1"})
        reply.read(6)  # correlation ID and error code
        decode([("key", "h"), ("least", "h"), ("most", "h")], reply)
        reply.read(4)  # throttle; both lists are tagged fields
        count = read_length(reply)
        tagged = {read_length(reply): reply.read(read_length(reply)) for _ in range(count)}
        known = decode([("name", "s"), ("least", "h"), ("most", "h")], BytesIO(tagged[0]))
        used = decode([("name", "s"), ("most", "h"), ("least", "h")], BytesIO(tagged[2]))
        return known, {it["name"]: it["most"] for it in used}

    def brokers(self, fenced=False):
        """Returns the unfenced brokers by node ID, or all registered brokers with `fenced`."""
        if not self.knows_brokers:
            return {}
        known = self.call("DescribeCluster", rights=False, endpoint=1, fenced=fenced)["brokers"]
        return {broker["id"]: broker for broker in known}

    def partitions(self):
        """Returns the partitions by (topic, index)."""
        if not self.knows_brokers:
            return {}
        topics = self.call("Metadata", topics=None, create=False, rights=False)["topics"]
        return {(topic["name"], p["index"]): p for topic in topics for p in topic["partitions"]}

    def topics(self):
        """Returns the topics by name, each with its partitions by index."""
        topics = self.call("Metadata", topics=None, create=False, rights=False)["topics"]
        for topic in topics:
            topic["partitions"] = {it["index"]: it for it in topic["partitions"]}
        return {topic["name"]: topic for topic in topics}

    def offsets(self, keys, time, committed=False):
        """Returns offsets by (topic, index) for partitions that this broker leads. If `committed`
        is None, unreplicated records are included."""
        isolation = {"replica": -2 if committed is None else -1, "committed": bool(committed)}
        requested = by_topic((name, dict(index=index, epoch=-1, time=time)) for name, index in keys)
        results = self.call("ListOffsets", topics=requested, **isolation)["topics"]
        return {(it["name"], p["index"]): p["offset"] for it in results for p in it["partitions"]}

    def is_fenced(self):
        """Whether a link's ACL denies (2) all users write access (4) to all topics (2)."""
        acl = dict(kind=2, name="*", pattern=3, principal="User:*", host="*")
        return bool(self.call("DescribeAcls", operation=4, permission=2, **acl)["resources"])

    def positions(self, group):
        """Returns (topic, index, offset, metadata) for a group that this broker coordinates."""
        results = self.call("OffsetFetch", group=group, topics=None, stable=False)["topics"]
        listed = [(topic["name"], it) for topic in results for it in topic["partitions"]]
        return {(name, it["index"], it["offset"], it["note"] or "") for name, it in listed}


def volume():
    """Returns the local directory ID, which identifies a voter together with the node ID."""
    with open(f"{DATA}/meta.properties", encoding="utf-8") as file:
        return file.read().split("directory.id=")[1].split()[0]

"""Recreates znodes with their versions and sequence counters.

ZooKeeper cannot set either, so they are reached by repeating the operations that increment them.
"""

import socket

from kazoo.exceptions import BadVersionError, RolledBackError
from kazoo.protocol.serialization import CheckVersion, Create, Delete, SetData
from kazoo.security import ACL, OPEN_ACL_UNSAFE, Id
from sdk import secret
from source import TIMEOUT, ImportFailure, child_path, sasl, start_session, walk

# The data of this built-in znode is otherwise unused. It is empty again after `open`.
STATE = "/zookeeper/quota"
# The server keeps its last 500 transactions in the heap.
BATCH_BYTES = 16 << 10
OPERATION_BYTES = 64
ANY_VERSION = -1
APP = Id("sasl", "app")


def sequence_counter(stat):
    """Returns the number of children ever created. `cversion` also counts deletions."""
    return (stat.cversion + stat.numChildren) % 2**32 // 2


def data_version(stat):
    return stat.version % 2**32


def translate_identity(identity):
    """Clients of the Database log in as app, from new addresses and without a certificate."""
    return identity if identity.scheme in ("world", "digest") else APP


def translate_acl(acl):
    return list(dict.fromkeys(ACL(entry.perms, translate_identity(entry.id)) for entry in acl))


def request_bytes(item):
    """Returns an upper bound for an operation, or for the creation of a znode."""
    acl_bytes = sum(20 + len((it.id.id or "").encode()) for it in getattr(item, "acl", ()))
    data = getattr(item, "data", None) or b""
    return OPERATION_BYTES + len(item.path.encode()) + len(data) + acl_bytes


def operations(node, root):
    """Yields the operations that recreate a znode. `root` is the stat of the Database's root."""
    versions, deleted = data_version(node.stat), sequence_counter(node.stat) - node.children
    if node.path == "/":
        # The root cannot be recreated, so its counters can end up above the source's.
        versions, deleted = versions - root.version, deleted - sequence_counter(root)
        if node.data or root.dataLength:
            versions = max(versions, 1)
    else:
        yield Create(node.path, None if versions else node.data, translate_acl(node.acl), 0)
    for remaining in reversed(range(versions)):
        yield SetData(node.path, None if remaining else node.data, ANY_VERSION)
    placeholder = child_path(node.path, "_")  # The real children do not exist yet.
    for _ in range(deleted):
        yield Create(placeholder, None, OPEN_ACL_UNSAFE, 0)
        yield Delete(placeholder, ANY_VERSION)


class Target:
    """Writes only while the state znode is unchanged, so the next call fences this one."""

    def __init__(self):
        connection = socket.create_connection(("127.0.0.1", 2181), TIMEOUT)
        self.client = start_session(connection, **sasl("super", secret("super")))
        self.state, stat = self.client.get(STATE)
        self.version = stat.version
        self.batch, self.batch_bytes = [], 0

    def is_opened(self):
        return self.version > 0 and not self.state

    def set_state(self, state):
        self.write(SetData(STATE, state, self.version))
        self.flush()
        self.state, self.version = state, self.version + 1

    def write(self, operation):
        size = request_bytes(operation)
        if self.batch_bytes + size > BATCH_BYTES:
            self.flush()
        self.batch.append(operation)
        self.batch_bytes += size

    def flush(self):
        transaction = self.client.transaction()
        # The transaction's own methods reject null data.
        transaction.operations = [CheckVersion(STATE, self.version), *self.batch]
        self.batch, self.batch_bytes = [], 0
        results = transaction.commit_async().get(timeout=TIMEOUT)
        for operation, result in zip(transaction.operations, results):
            if isinstance(result, BadVersionError):
                raise ImportFailure("another call has taken over the import. Repeat the cutover")
            if isinstance(result, Exception) and not isinstance(result, RolledBackError):
                raise ImportFailure(
                    f"cannot write znode {operation.path}: {result!r}. Check it at the source"
                )

    def clear(self):
        for path in reversed([node.path for node in walk(self.client) if node.path != "/"]):
            self.write(Delete(path, ANY_VERSION))
        self.flush()

    def set_root_acl(self, acl):
        """A transaction cannot set an ACL, so the state is checked separately."""
        current, stat = self.client.get_acls("/")
        self.flush()
        if current != acl:
            self.client.set_acls("/", acl, stat.aversion)

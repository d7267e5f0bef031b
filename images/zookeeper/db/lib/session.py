"""Opens superuser sessions."""

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss, SessionExpiredError
from kazoo.handlers.threading import KazooTimeoutError
from member import FILES, is_encrypted, parse
from sdk import secret

CONNECTION_ERRORS = (OSError, KazooTimeoutError, ConnectionLoss, SessionExpiredError)


def connect(*hosts):
    """Connects to the first serving host. Returns the client, the member list and its version."""
    login = {"mechanism": "DIGEST-MD5", "username": "super", "password": secret("super")}
    options = {"timeout": 4, "randomize_hosts": False, "sasl_options": login}
    if is_encrypted(hosts[0]):
        hosts = [f"{host}:2281" for host in hosts]
        options |= {"use_ssl": True, "ca": f"{FILES}/ca.crt"}
    client = KazooClient(",".join(hosts), **options)
    client.start(5 * len(hosts))
    client.sync("/zookeeper/config")
    text, stat = client.get("/zookeeper/config")
    return client, parse(text.decode()), stat.mzxid

"""The import's HTTP client. It follows no redirects, and limits each response's size and time."""

import json
import signal
import ssl
import time
from base64 import b64encode
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from socket import create_connection

from documents import TooLarge, require_all_shards, url
from member import Busy, Invalid, Refused
from sdk import env

REQUEST_SECONDS = 120
RESPONSE_BYTES = max(16 << 20, int(env["DB_MEMORY_BYTES"] or 8 << 30) // 64)


def retry(action, seconds):
    """Repeats an action while a server is unreachable or overloaded."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with suppress(OSError, Busy):
            return action()
        time.sleep(1)
    return action()


def raise_timeout(*_):
    raise TimeoutError(f"no complete response within {REQUEST_SECONDS} seconds")


def parse_complete(content):
    return require_all_shards(json.loads(content))


class Server:
    def __init__(self, title, dial, login, retry_seconds, address=("localhost",)):
        self.title, self.dial, self.retry_seconds = title, dial, retry_seconds
        self.connection = HTTPConnection(*address)
        self.headers = {"Content-Type": "application/json"}
        if login:
            self.headers["Authorization"] = f"Basic {b64encode(login.encode()).decode()}"

    def call(self, method, path, body=None, parse=parse_complete, limit=None):
        """Returns the parsed response. The request is also repeated if `parse` raises Busy."""
        body = json.dumps(body).encode() if isinstance(body, dict) else body
        request = method, path, body, limit or RESPONSE_BYTES
        return retry(lambda: parse(self.exchange(*request)), self.retry_seconds)

    def exchange(self, method, path, body, limit):
        request = f"{method} {path.split('?')[0]} at {self.title}"
        signal.signal(signal.SIGALRM, raise_timeout)
        signal.alarm(REQUEST_SECONDS)
        try:
            if not self.connection.sock:
                self.connection.sock = self.dial()
                self.connection.sock.settimeout(None)
            self.connection.request(method, path, body, self.headers)
            response = self.connection.getresponse()
            content = response.read(limit)
            if len(content) == limit:
                self.connection.close()
                remedy = "Raise the Database's memory limit"
                raise TooLarge(f"{request} returned more than {limit >> 20}Mi. {remedy}")
            response.read()  # raises if the response was truncated
        except (OSError, HTTPException) as error:
            self.connection.close()
            raise ConnectionError(f"{request} failed: {error}") from error
        finally:
            signal.alarm(0)
        if response.status < 300:
            return content
        reason = Invalid(content.decode(errors="replace"), content).reason[:300]
        kind = Busy if response.status == 429 or response.status > 500 else Refused
        raise kind(f"{request} failed with status {response.status}: {reason}")

    def metadata(self, fields, index=None):
        """Returns the space-separated fields of the cluster's metadata."""

        def parse(content):
            state = json.loads(content)
            if "1" in state.get("blocks", {}).get("global", {}):  # everything would be missing
                raise Busy(f"{self.title} has not recovered its cluster state from disk yet")
            return state.get("metadata", {})

        paths = ",".join(f"metadata.{it}" for it in fields.split())
        options = f"flat_settings=true&expand_wildcards=all&filter_path=blocks.global,{paths}"
        path = f"/_cluster/state/blocks,metadata{url(index) if index else ''}?{options}"
        return self.call("GET", path, parse=parse)

    def primaries(self, name, shards, min_copies=1):
        """Returns the statistics of an index's primary shards."""

        def parse(content):
            listed = json.loads(content).get("indices", {}).get(name, {}).get("shards", {})
            primaries = []
            for shard in range(shards):
                copies = listed.get(str(shard), [])
                active = [it for it in copies if it["routing"]["state"] != "INITIALIZING"]
                primary = next((it for it in active if it["routing"]["primary"]), None)
                if not primary or len(active) < min_copies:
                    why = f"shard {shard} of {name} has too few active copies at {self.title}"
                    raise Busy(f"{why}. See GET /_cluster/allocation/explain")
                primaries.append(primary)
            return primaries

        return self.call("GET", f"{url(name)}/_stats/docs,store?level=shards", parse=parse)


def positions(primaries):
    """Every write, update and deletion advances its shard's position, even without a refresh."""
    return [it["seq_no"]["max_seq_no"] for it in primaries]


def connect_source(retry_seconds):
    address = env["DB_PARAM_HOST"], int(env["DB_PARAM_PORT"])
    mode, secrets = env["DB_PARAM_SSL_MODE"], Path(env["DB_SECRETS"], "import")
    ca = secrets / "ca.crt"
    context = ssl.create_default_context(cafile=ca if ca.exists() else None)
    context.check_hostname = mode not in ("require", "verify-ca")
    if mode == "require":
        context.verify_mode = ssl.CERT_NONE

    def dial():
        connection = create_connection(address, 10)
        if mode == "disable":
            return connection
        return context.wrap_socket(connection, server_hostname=address[0])

    user = env.get("DB_PARAM_USERNAME")
    login = user and f"{user}:{(secrets / 'password').read_text('utf-8')}"
    return Server("the source", dial, login, retry_seconds, address)

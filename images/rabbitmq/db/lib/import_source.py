"""Connections to the source of an import. None goes to an address that the source advertises."""

import base64
import contextlib
import http.client
import json
import os
import socket
import ssl
from urllib.parse import quote, unquote

import amqp
from batches import StreamClient
from messages import raw_frame_handler
from sdk import env

TIMEOUT_SECONDS = 30
MAX_RESPONSE_BYTES = 32 << 20


class Problem(Exception):
    """Prevents a step. The message is for the user."""


def headless_service(params):
    """Returns the name that serves the management API if the source is a Database, else None."""
    name, _, domain = params["host"].partition(".")
    headless = f"{name}-members.{domain}"
    return headless if headless in (params.get("allowedHosts") or ()) else None


class Source:
    def __init__(self, params):
        self.host, self.port, self.user = params["host"], params["port"], params["username"]
        self.vhost = unquote(params.get("database") or "/")
        self.ssl_mode, self.options = params["sslMode"], params.get("options") or {}
        directory = f"{env['DB_SECRETS']}/import"
        with open(f"{directory}/password", encoding="utf-8") as file:
            self.password = file.read()
        self.authority = f"{directory}/ca.crt" if os.path.exists(f"{directory}/ca.crt") else None
        self.tls = None if self.ssl_mode == "disable" else self.tls_context()
        self.connection = None
        self.management_host = headless_service(params) or self.host
        self.management_port = self.option("management-port", 15671 if self.tls else 15672)
        self.stream_port = self.option("stream-port", 5551 if self.tls else 5552)
        self.max_backlog_bytes = self.option("max-backlog-mib", 128) << 20

    def option(self, name, default):
        value = str(self.options.get(name, default)).strip()
        if not value.isdecimal() or not 0 < int(value) < 1 << 16:
            raise Problem(f"The Secret's key {name} is invalid. Use a number from 1 to 65535.")
        return int(value)

    def tls_context(self):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = self.ssl_mode == "verify-full"
        if self.ssl_mode == "require":
            context.verify_mode = ssl.CERT_NONE
        elif self.authority:
            context.load_verify_locations(self.authority)
        else:
            context.load_default_certs()
        return context

    @contextlib.contextmanager
    def same_node(self):
        """Sends the block's requests over one connection, so that one node responds to all."""
        is_outermost = not self.connection
        if is_outermost:
            self.connection = http.client.HTTPConnection(self.host, self.management_port)
        try:
            yield
        finally:
            if is_outermost:
                self.connection.close()
                self.connection = None

    def connect(self):
        address = self.management_host, self.management_port
        sock = self.connection.sock = socket.create_connection(address, TIMEOUT_SECONDS)
        if self.tls:  # A Database's certificate does not name its headless Service.
            self.connection.sock = self.tls.wrap_socket(sock, server_hostname=self.host)
        self.connection.auto_open = False

    def get(self, *path, query="disable_stats=true"):
        """Reads from the management API, without following redirects."""
        login = base64.b64encode(f"{self.user}:{self.password}".encode()).decode()
        url = "/api/" + "/".join(quote(part, safe="") for part in path)
        try:
            with self.same_node():
                if self.connection.auto_open:
                    self.connect()
                self.connection.request(
                    "GET", f"{url}?{query}", None, {"Authorization": f"Basic {login}"}
                )
                response = self.connection.getresponse()
                if response.status == 200:
                    return json.loads(response.read(MAX_RESPONSE_BYTES))
        except http.client.NotConnected as error:
            raise Problem(
                f"Port {self.management_port} of the source closes the connection after each "
                "response, so the responses can come from different nodes. Enable HTTP keep-alive "
                "in its proxy, or set the Secret's key host to the address of one node."
            ) from error
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise Problem(
                f"Cannot read {url} from port {self.management_port} of the source: {error}. Check "
                "the plugin rabbitmq_management and the keys management-port, sslmode and ca.crt."
            ) from error
        raise Problem(
            f"The source returned status {response.status} for {url}. Check the password, and that "
            f"{self.user} has the tags policymaker and monitoring, and access to the virtual host "
            f"{self.vhost}."
        )

    def count_nodes(self):
        """Returns how many nodes the responding one can reach, and how many the cluster has."""
        if self.management_host == self.host:
            nodes = self.get("nodes", query="columns=name,running")
            return sum(it["running"] for it in nodes), len(nodes)
        # A Database's user cannot list nodes. The headless Service includes unready members.
        states = (it["cluster_state"] for it in self.get("vhosts") if it["name"] == self.vhost)
        pods = socket.getaddrinfo(self.management_host, None, type=socket.SOCK_STREAM)
        return sum(it == "running" for it in next(states, {}).values()), len(set(pods))

    def require_all_nodes(self):
        """A partitioned node responds with outdated definitions, which can omit whole queues."""
        reachable, total = self.count_nodes()
        if reachable < total:
            raise Problem(
                f"The responding source node reaches only {reachable} of {total} nodes, so its "
                "list of queues can be outdated. Start all nodes, and restore their connections."
            )

    def list(self, section, **options):
        return self.get(section, self.vhost, **options)

    @contextlib.contextmanager
    def channel(self):
        """Yields an AMQP channel. Closing it requeues its deliveries in their original order."""
        tls = self.tls and {
            "ca_certs": self.authority,
            "cert_reqs": self.tls.verify_mode,
            "server_hostname": self.host if self.tls.check_hostname else None,
        }
        host = f"[{self.host}]" if ":" in self.host else self.host
        connection = amqp.Connection(
            f"{host}:{self.port}",
            self.user,
            self.password,
            virtual_host=self.vhost,
            ssl=tls,
            frame_handler=raw_frame_handler,
            heartbeat=TIMEOUT_SECONDS,  # The source must requeue if this member disappears.
            connect_timeout=TIMEOUT_SECONDS,
        )
        # The library would wait indefinitely for the response to a request.
        drain = connection.drain_events
        connection.drain_events = lambda timeout=None: drain(timeout or TIMEOUT_SECONDS)
        try:
            connection.connect()
            channel = connection.channel()
            channel.auto_decode = False
            yield channel
            connection.close()
        except (OSError, amqp.AMQPError) as error:
            raise Problem(
                f"AMQP failed on port {self.port} of the source: {error}. Check the source's log, "
                f"and that {self.user} has the read permission .* in {self.vhost}."
            ) from error
        finally:
            connection.collect()


class SourceStream(StreamClient):
    # A cutover reads each stream again after its quiet period.
    commit_seconds = 0.1

    def __init__(self, source, name):
        super().__init__({"vhost": source.vhost, "name": name}, source.host)
        self.source = source

    def login(self):
        return self.source.stream_port, self.source.tls, self.source.user, self.source.password

    def run(self, call):
        try:
            return super().run(call)
        except OSError as error:
            raise Problem(
                f"Cannot read stream {self.name} from port {self.source.stream_port} of the "
                f"source: {error}. Check the plugin rabbitmq_stream and the key stream-port, and "
                f"that {self.host} has a replica of the stream."
            ) from error

    def __exit__(self, *_):
        with contextlib.suppress(Problem):
            super().__exit__()

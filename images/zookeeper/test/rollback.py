"""A guest follows its source through failovers, but not through a rollback of the source's data.
A release keeps the transactions that the source lost, even if a lagging guest has followed it.

Runs up to five servers on loopback, in a container of its own. Threads replace the agents' tunnel.
"""

import logging
import os
import shutil
import socket
import subprocess
import tempfile
import time
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Thread
from unittest import TestCase

from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError

ROOT = Path(tempfile.mkdtemp())
JAVA = "java -Xmx48m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -DlogLevel=info"
JAVA += " -Dlogback.configurationFile=/db/lib/logback.xml -Dbacklot.run=."
JAVA += " org.apache.zookeeper.server.quorum.Member"
SETTINGS = "tickTime=1000 initLimit=20 syncLimit=10 preAllocSize=64 standaloneEnabled=false"
SETTINGS += " reconfigEnabled=true admin.enableServer=false 4lw.commands.whitelist=mntr"
# Runs a function of link.py with the paths of the server in the working directory.
LINK_CALL = """
import member, sys
member.DATA, member.GUEST, member.RELEASED, member.ORDER = ".", "./guest", "./released", "./link"
import link
link.ASIDE = "./aside"
getattr(link, sys.argv[1])()
"""


def wait_for(condition):
    deadline = time.monotonic() + 90
    while time.monotonic() < deadline:
        with suppress(OSError):
            if result := condition():
                return result
        time.sleep(0.2)
    raise TimeoutError


def copy_stream(source, target):
    with suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_WR)


def tunnel():
    listener = socket.create_server(("", 7446))
    while True:
        near, _ = listener.accept()
        try:
            far = socket.create_connection(("127.0.0.1", 2889), source_address=("127.3.0.1", 0))
        except OSError:
            near.close()
            continue
        for pair in (near, far), (far, near):
            Thread(target=copy_stream, args=pair, daemon=True).start()


class Server:
    def __init__(self, number, ensemble):
        self.number, self.path, self.port = number, ROOT / str(number), 2180 + number
        (self.path / "secrets/link").mkdir(parents=True)
        (self.path / "secrets/link/password").write_text("password")
        (self.path / "myid").write_text(str(number))
        self.configure(ensemble)

    def configure(self, ensemble, *settings):
        lines = [f"server.{it}=127.0.0.1:280{it}:380{it};218{it}" for it in ensemble]
        (self.path / "members").write_text("\n".join(lines))
        lines = [f"dataDir={self.path}", f"dynamicConfigFile={self.path}/members", *settings]
        (self.path / "zoo.cfg").write_text("\n".join(lines + SETTINGS.split()))

    def start(self):
        (self.path / "link").write_text("CLOSED")
        with open(self.path / "output", "ab") as log:
            command = [*JAVA.split(), self.path / "zoo.cfg"]
            command.insert(1, f"-Dbacklot.address=127.0.0.{self.number}")
            self.process = subprocess.Popen(command, cwd=self.path, stdout=log)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def order(self, order):
        (self.path / "link").write_text(order)
        with socket.socket(socket.AF_UNIX) as server:
            server.connect(str(self.path / "link.sock"))
            return dict(line.strip().split("=", 1) for line in server.makefile())

    def call_unlinked(self, function):
        env = {
            "PYTHONPATH": "/db/lib",
            "DB_LINK_ROLE": "Unlinked",
            "DB_MEMBERS": str(ROOT / "guests"),
            "DB_RESULT": "result",
            "DB_SECRETS": "secrets",
            "DB_SELF_ID": str(self.number),
            "DB_SELF_NAME": f"127.0.0.{self.number}",
            "DB_SELF_NUMERIC_ID": str(self.number),
            "DB_TLS": "Disabled",
            "DB_VOLUME_STARTED": "true",
        }
        command = ["python3", "-c", LINK_CALL, function]
        return subprocess.run(command, cwd=self.path, env=os.environ | env).returncode

    def try_release(self):
        self.call_unlinked("link_apply")
        return (self.path / "link").read_text() == "RESTART"

    def restart_as_voter(self):
        self.process.wait(90)
        assert self.call_unlinked("before_start") == 0
        self.configure((4, 5), "db.autocreate=false")
        self.start()

    def metric(self, name):
        with socket.create_connection(("127.0.0.1", self.port), 5) as server:
            server.send(b"mntr")
            values = dict(line.strip().partition("\t")[::2] for line in server.makefile())
        return values.get(f"zk_{name}")

    @contextmanager
    def client(self):
        client = KazooClient(f"127.0.0.1:{self.port}")
        client.start(90)
        yield client
        client.stop()

    def create(self, prefix, count=1):
        with self.client() as client:
            for number in range(count):
                client.create(f"/{prefix}{number}")


def leader():
    running = [it for it in voters if it.process.poll() is None]
    return wait_for(lambda: [it for it in running if it.metric("server_state") == "leader"])[0]


def fail_over():
    wait_for(lambda: leader().metric("synced_followers") == "2")
    former = leader()
    former.kill()
    leader()
    former.start()


def restart_source(save=None, restore=None):
    for voter in voters:
        voter.kill()
    for voter in voters:
        data = voter.path / "version-2"
        if save:
            shutil.copytree(data, voter.path / save)
        if restore:
            shutil.rmtree(data)
            shutil.copytree(voter.path / restore, data)
        voter.start()


def expect_flow(expected, case):
    """Only the leader opens its link listener, because all voters share that port here."""
    wait_for(lambda: guest.order("OPEN")["flow"] == "Connecting")
    leader().order("OPEN")
    flow = wait_for(lambda: {guest.order("OPEN")["flow"]} & {"Replicating", "Diverged"})
    assert flow == {expected}, f"{case}: expected {expected}, got {flow}"
    print(f"{case}: {expected}", flush=True)


logging.disable()
Thread(target=tunnel, daemon=True).start()
voters = [Server(number, (1, 2, 3)) for number in (1, 2, 3)]
guest = Server(4, [4])
(guest.path / "guest").touch()
for member in *voters, guest:
    member.start()
expect_flow("Replicating", "new guest")
assert leader().order("OPEN")["empty"] == "true"
guest.create("old")
fail_over()
expect_flow("Replicating", "failover")

fail_over()
leader().create("missed", 600)  # more than a leader keeps in memory: the guest needs a snapshot
restart_source(save="earlier-epoch")
expect_flow("Replicating", "two missed elections")
assert (guest.path / "output").read_text().count("Getting a snapshot") == 2
wait_for(lambda: leader().metric("synced_followers") == "2")
for member in voters:
    shutil.copytree(member.path / "version-2", member.path / "same-epoch")
guest.create("new")

restart_source(save="complete", restore="same-epoch")
expect_flow("Diverged", "rollback within an epoch")
guest.kill()
guest.start()
fail_over()
expect_flow("Diverged", "further election and guest restart")

restart_source(restore="earlier-epoch")
leader().create("other", 20)
expect_flow("Diverged", "reused epoch with a higher zxid")

restart_source(restore="complete")
expect_flow("Replicating", "source has its data back")
assert (guest.path / "output").read_text().count("Getting a snapshot") == 2
assert "Truncating log" not in (guest.path / "output").read_text()
with guest.client() as session:
    assert session.exists("/new0") and not session.exists("/other0")
    with TestCase().assertRaises(NoAuthError):
        session.delete("/zookeeper/config/history")
for member in leader(), guest:
    assert member.metric("digest_mismatches_count") == "0"

# One guest misses a write. The source loses that write, and this guest follows it to a later epoch.
lagging = Server(5, [5])
(lagging.path / "guest").touch()
lagging.start()
wait_for(lambda: lagging.order("OPEN")["flow"] == "Replicating")
lagging.order("FENCED")
restart_source(save="before-write")
expect_flow("Replicating", "restart of the source")
guest.create("acknowledged")
restart_source(restore="before-write")
fail_over()
expect_flow("Diverged", "rollback with a lagging guest")
wait_for(lambda: lagging.order("OPEN")["flow"] == "Replicating")
lagging.create("forked")
for member in voters:
    member.kill()

rows = [f"{it}\t{it}\t127.0.0.{it}\t-\tdata\t-\t{it}\tjoined\n" for it in (4, 5)]
(ROOT / "guests").write_text("".join(rows))
wait_for(guest.try_release)
guest.process.wait(90)
has_waited = not any(lagging.try_release() for _ in range(3))
guest.restart_as_voter()
if has_waited:
    wait_for(lagging.try_release)
lagging.restart_as_voter()
for member in guest, lagging:
    with member.client() as session:
        assert session.exists("/acknowledged0"), "the release lost an acknowledged write"
        assert not session.exists("/forked0")
assert has_waited, "a guest was released while the other one was restarting"
assert any(b"/forked0" in log.read_bytes() for log in lagging.path.glob("aside/log.*"))
print("release with a lagging guest: no write lost")

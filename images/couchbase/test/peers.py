"""Tests the link verbs with responses that the stand-in server does not produce."""

import os
import socket
from contextlib import suppress
from importlib import import_module, reload
from threading import Thread
from types import SimpleNamespace
from unittest import TestCase, main

os.environ.update(DB_SELF_NAME="a", DB_SELF_NUMERIC_ID="1", DB_LINK_SERVES="true")
couchbase, link, member, sdk = map(import_module, ["couchbase", "link", "member", "sdk"])


def end(code, **result):
    raise SystemExit({"exit": code, **(result.get("output") or {})})


class Peers(TestCase):
    def setUp(self):
        node = {"status": "healthy", "clusterMembership": "active"}
        nodes = [{**node, "hostname": f"{it}:8091"} for it in "ab"]
        self.stats = {"pipeline_status": 1, "docs_processed": 0, "changes_left": 0}
        self.pages = {
            "pools": {"uuid": "u"},
            "default": {"clusterName": "db", "nodes": nodes},
            "tasks": [{"id": "u/app/app", "changesLeft": 0}],
            "replicationInfos": [{"Id": "u/app/app", "StatsMap": self.stats}],
            "scopes": {"scopes": []},
        }
        self.peer, self.changes = dict(self.pages), []
        member.call, sdk.answer = self.call, end
        self.addCleanup(lambda: link.MARK.unlink(missing_ok=True))

    def call(self, method, path, form=None, host=None, **_):
        *_, folder, name = path.split("/")
        if method == "GET":
            return (self.peer if host == link.PEER else self.pages).get(name, [])
        self.changes.append(path)
        if folder == "groups":
            self.pages[folder] = [{"id": name, **form}]

    def verb(self, name, on="a", of="new", role="Writer", now=0):
        os.environ.update(DB_LINK_ID=of, DB_LINK_ROLE=role)
        vars(reload(link)).update(call=self.call, SELF=on, password=str, monotonic=lambda: now)
        with self.assertRaises(SystemExit) as ended:
            getattr(link, name)()
        return ended.exception.code

    def test_a_collection_that_the_peer_lacks_is_named(self):
        scopes = [{"name": it, "collections": [{"name": "orders"}]} for it in ("shop", "_system")]
        self.pages["scopes"] = {"scopes": scopes}
        self.assertRegex("{flow} {message}".format(**self.verb("status")), "Stalled.*: shop.orders")
        self.peer["scopes"] = {"scopes": scopes[:1]}
        self.assertEqual(self.verb("status")["flow"], "Replicating")

    def test_changes_that_wait_for_a_minute_are_a_stall(self):
        polls = [(0, 5, 0, "Replicating"), (100, 5, 3, "Replicating"), (159, 5, 4, "CatchingUp")]
        for now, sent, left, flow in [*polls, (160, 5, 4, "Stalled"), (161, 6, 3, "CatchingUp")]:
            self.stats.update(docs_processed=sent, changes_left=left)
            self.assertEqual(self.verb("status", now=now)["flow"], flow)

    def test_a_member_that_was_away_leaves_the_present_link_alone(self):
        self.verb("apply", of="old")
        self.verb("apply", on="b")
        self.pages["remoteClusters"] = [{"name": link.NAME, "uuid": "u"}]
        self.changes.clear()
        for verb, role in ("apply", "Writer"), ("apply", "Unlinked"), ("status", "Writer"):
            self.assertEqual(self.verb(verb, of="old", role=role)["exit"], 11)
        self.assertLessEqual(set(self.changes), {link.ADDRESS})

    def test_a_link_that_was_entered_too_late_gives_way(self):
        for on, of in ("b", "new"), ("a", "old"), ("a", "new"), ("b", "new"):
            self.assertEqual(self.verb("apply", on, of)["exit"], 0)

    def test_a_response_without_its_body_is_not_an_empty_list_of_buckets(self):
        cluster = SimpleNamespace(host="a", get=lambda _: "")
        self.assertRaises(ConnectionResetError, member.Cluster.buckets, cluster)

    def test_a_flood_from_the_peer_is_cut_off(self):
        def flood():
            with suppress(OSError), server, server.accept()[0] as connection:
                connection.recv(65536)
                connection.sendall(b"HTTP/1.0 200 OK\r\n\r\n" + bytes(3 << 20))

        server = socket.create_server((link.PEER, 0))
        vars(link).update(call=couchbase.call, REST=server.getsockname()[1], password=str)
        Thread(target=flood, daemon=True).start()
        self.assertRaisesRegex(OSError, "exceeds 2 MiB", link.ask_peer, "/pools")


main()

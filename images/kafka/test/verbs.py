"""Tests verbs against a simulated cluster. Run by `extra`."""

import json
import os
import sys
import tempfile
from contextlib import suppress
from unittest.mock import Mock, mock_open, patch

scratch = tempfile.TemporaryDirectory()
os.environ.update(DB_RESULT=f"{scratch.name}/result", DB_MEMBERS=os.devnull)
os.environ.update(DB_SELF_NUMERIC_ID="0", DB_SELF_ID="m0", DB_SELF_COMPONENT="data")
sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)) + "/../db/lib")
import maker
import member
import restore
import sessions
import shutdown
from state import State


def result(verb):
    with suppress(SystemExit):
        verb()
    with open(os.environ["DB_RESULT"], encoding="utf-8") as file:
        return json.load(file)


def can_restart(minimum, in_sync, factor=5):
    """Asks to restart all in-sync replicas. Returns how many may restart, and the warnings."""
    client = Mock()
    partition = {"replicas": list(range(factor)), "isr": list(range(in_sync))}
    client.partitions.return_value = {("orders", 0): partition}
    client.configs.return_value = {"orders": {"min.insync.replicas": {"Value": str(minimum)}}}
    member.connect = lambda: (client, {"voters": [{"id": 9, "up": True}]})
    member.present = [{"id": f"m{node}", "number": node} for node in range(5)]
    os.environ["DB_PARAM_MEMBERS"] = " ".join(f"m{node}" for node in range(in_sync))
    reply = result(member.can_disrupt)
    return len(reply["output"]["allowed"]), reply.get("warnings")


assert can_restart(2, 5) == can_restart(1, 5) == (3, None)
assert can_restart(4, 5) == (1, None)
assert can_restart(3, 3) == (0, None)
count, (warning,) = can_restart(3, 3, factor=3)
assert count == 1 and "interrupts acks=all writes to topic orders" in warning

# `render` accepts no less memory than `health` reports (client/health_test.go).
member.settings = lambda *_, typed: {"heap": str(1 << 30)}
minimum = (1 << 30) + (192 << 20)
os.environ.update(DB_MEMORY_BYTES=str(minimum - 1), DB_TLS="Disabled", DB_SECRETS=scratch.name)
assert result(member.render)["error"]["code"] == "HeapTooLarge"

# A restore flushes the volume before it records that it is loaded.
calls = Mock()
restore.settings = restore.checkpoint_millis = Mock()
summary = {"Factors": {}, "Renumbered": ["orders"], "Access": None, "Omitted": ["user legacy"]}
restore.run_part = lambda *_, **options: summary
restore.UNRESTORED = f"{scratch.name}/unrestored"
restore.RENUMBERED = f"{scratch.name}/renumbered"
calls.state.section = lambda _: {"0": {"attempt": "a", "Digest": 0, "Expired": []}}
progress = {"phase": "loading", "attempt": "a", "options": {"Loaders": [0]}}
for part in restore.load, restore.end:
    with patch("subprocess.run", calls.run):
        part(calls.client, calls.state, progress)
    assert [it[0] for it in calls.mock_calls[-2:]] == ["run", "state.write"]
    assert calls.run.call_args.args[0][0] == "sync"

# The report of an earlier attempt does not complete a restore.
reply = result(lambda: restore.end(calls.client, calls.state, progress | {"attempt": "b"}))
assert "have not loaded" in reply["error"]["message"]

# `health` reads the topics whose offsets have changed, and what was not restored, from these files.
for path, content in (restore.RENUMBERED, "orders\n"), (restore.UNRESTORED, "user legacy\n"):
    with open(path, encoding="utf-8") as file:
        assert file.read() == content

# A deleted user's name is blocked until each registered broker has restarted.
state, records = State(None), {}
state.write, state.read = records.update, lambda: {key: it for key, it in records.items() if it}
sessions.block(state, ["shop_a"], [1, 2, 3])
for node, start, expected in (1, "a", 1), (1, "a", 1), (1, "b", 0), (2, "c", 1), (2, "d", 0):
    assert sessions.starts(state, [1, 2])
    with patch("builtins.open", mock_open(read_data=start)):
        assert len(sessions.record_start(state, node)) == expected
assert not sessions.starts(state, [1, 2])

# A stopping broker is killed only while it listens and has no quorum. Each reply takes 2 seconds.
for replies, is_killed in (
    ([ConnectionError] * 15, True),
    ([ConnectionError] * 14, False),
    ([ConnectionError, Mock()] * 100, False),
):
    shutdown.Client, shutdown.sleep = Mock(side_effect=[*replies, ConnectionRefusedError]), Mock()
    shutdown.monotonic = lambda: 2 * shutdown.sleep.call_count
    assert shutdown.is_stuck() == is_killed

# The mirror keeps offsets until they are saved, and never saves them to a reseeded journal.
worker, own = maker.Maker(0, []), Mock(journal="journal", topics={"journal": {"id": "old"}})
worker.journal_id, worker.unsaved, own.noted.return_value = "old", {"ahead": 6, "rewound": 4}, 5
own.write.side_effect = ConnectionError
with suppress(ConnectionError):
    worker.save_offsets(own)
assert worker.unsaved
own.topics["journal"]["id"] = "new"
worker.save_offsets(own)
own.write.assert_called_once_with({"ahead": 6})
assert not worker.unsaved

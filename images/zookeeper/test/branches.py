"""Tests which branch of a forked history a release keeps. `extra` runs it in a container."""

from tempfile import TemporaryDirectory
from unittest import TestCase
from unittest.mock import Mock

import forks
import link
from forks import MAX_ENTRIES, History, is_superseded

for original, rolled_back in (
    ({1: 20}, {1: 10, 2: 99}),  # within an epoch
    ({1: 20, 3: 30}, {1: 10, 2: 99}),  # the source later got its data back
    ({1: 10, 2: 20}, {1: 10, 3: 99}),  # to the end of an epoch
    ({1: 10}, {2: 99}),  # to before the first entry
    ({1: 10, 2: 30}, {2: 20, 3: 99}),  # with a trimmed entry
):
    assert is_superseded(History(rolled_back), History(original))
    assert not is_superseded(History(original), History(rolled_back))
    assert is_superseded(History(original), History(rolled_back, is_released=True))

for behind, ahead in (
    ({}, {}),
    ({}, {1: 10}),
    ({1: 10}, {1: 10}),
    ({1: 10}, {1: 20}),
    ({1: 10}, {1: 10, 2: 20}),
    ({1: 10}, dict.fromkeys(range(2, 2 + MAX_ENTRIES), 20)),
):
    for is_released in False, True:
        assert not is_superseded(History(behind), History(ahead, is_released))
        assert not is_superseded(History(ahead), History(behind, is_released))

# The timeout applies to an unreachable member, but not to one that is loading its data.
with TemporaryDirectory(dir="/run/db") as folder:
    link.env = {"DB_SELF_NAME": "self"}
    link.other_members = lambda: [{"id": "other", "name": "other"}]
    link.later = Mock(side_effect=SystemExit)
    link.WAITING_SINCE = f"{folder}/waiting-since"
    link.write(link.WAITING_SINCE, "0")
    forks.fetch = Mock(side_effect=[History({}), ConnectionRefusedError])
    assert link.decide_release() == "keep"
    forks.fetch = Mock(side_effect=[History({}), None])
    TestCase().assertRaises(SystemExit, link.decide_release)

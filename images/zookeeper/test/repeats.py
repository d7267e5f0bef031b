"""Tests a log that contains transactions twice. `extra` runs it in a member's container."""

from tempfile import TemporaryDirectory

import history
import member

with TemporaryDirectory(dir="/run/db") as folder:
    records = list(history.closing(range(5), 0))
    with open(f"{folder}/log.1", "wb") as log:
        log.writelines([history.LOG_HEAD, *records[:3], *records[1:]])
    history.stored = lambda _: [log.name]
    size, content = history.one_log(*history.spans(0, 5, []), 5)
    expected = history.LOG_HEAD + b"".join(records)
    assert (size, b"".join(content)) == (len(expected), expected)

    member.MISMATCHES_AT_START = f"{folder}/mismatches"
    polls = [{}, *({"zk_digest_mismatches_count": it} for it in ("43", "43", "44"))]
    assert list(map(member.has_digest_mismatch, polls)) == [False, False, False, True]

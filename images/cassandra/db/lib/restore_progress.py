"""Keeps the members of a restore in step, through the table `state`.

A member's entry has the attempt, its last completed step and a counter that grows while it works.
A waiting member reports progress to its caller only while the counter of another member grows."""

import json
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from time import monotonic, sleep

import cql
import jmx
from restore_input import report_progress
from sdk import env

FINISHED = 1 << 62
REPORT_SECONDS, RETRY_SECONDS = 5, 300


def retrying(function, *arguments):
    """The load itself can make a request time out."""
    deadline = monotonic() + RETRY_SECONDS
    while monotonic() < deadline:
        with suppress(jmx.Error):
            return function(*arguments)
        sleep(1)
    return function(*arguments)


def read_steps(attempt):
    """Maps each member that has started to load to its step and its counter."""
    entries = {member: it.split() for member, it in retrying(cql.state, "restoreStep").items()}
    return {member: (int(it[1]), it[2]) for member, it in entries.items() if it[0] == attempt}


def engine_activity():
    """Returns a value that changes while streams, compactions, index or view builds advance."""
    compactions = jmx.read("Compactions", jmx.COMPACTIONS)
    positions = [(it["compactionId"], it["completed"]) for it in compactions]
    return jmx.remaining_stream_bytes(), positions


class Progress:
    def __init__(self, attempt, members):
        self.attempt, self.members, self.executor = attempt, members, ThreadPoolExecutor(1)
        self.step, self.counter, self.published_at, self.activity = 0, 0, 0, None
        self.publish()

    def publish(self):
        self.counter, self.published_at = self.counter + 1, monotonic()
        entry = f"{self.attempt} {self.step} {self.counter}"
        retrying(cql.set_state, "restoreStep", env["DB_SELF_ID"], entry)

    def note_work(self):
        if monotonic() > self.published_at + REPORT_SECONDS:
            self.publish()

    def complete_step(self, is_last=False):
        self.step = FINISHED if is_last else self.step + 1
        self.publish()
        report_progress()

    def wait_for_others(self, on_poll=lambda: None):
        """Returns when all members have completed as many steps as this one."""
        previous, pause = None, 0.05
        while True:
            on_poll()
            steps = read_steps(self.attempt)
            if all(it in steps and steps[it][0] >= self.step for it in self.members):
                return
            if steps != previous:
                report_progress()
            previous, pause = steps, min(1, pause * 1.3)
            sleep(pause)

    def exchange(self, kind, value):
        """Returns the values of all members. Another step must precede the next use of `kind`."""
        retrying(cql.set_state, kind, env["DB_SELF_ID"], json.dumps(value))
        self.complete_step()
        self.wait_for_others()
        values = retrying(cql.state, kind)
        return {it: json.loads(values[it]) for it in self.members}

    def observe_engine(self):
        with suppress(TimeoutError):
            if (activity := engine_activity()) != self.activity:
                self.activity = activity
                self.note_work()
                report_progress()

    def call(self, operation, argument, mbean=jmx.STORAGE):
        """Runs a JMX operation of any duration."""
        call = self.executor.submit(jmx.call, operation, argument, mbean=mbean, timeout=None)
        while not wait([call], REPORT_SECONDS).done:
            self.observe_engine()
        call.result()

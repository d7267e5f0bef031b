"""Runs an image's test/stress.py in the client pod. docs/project/soak.md describes that module.

Commands: `run FIRST_RECORD [WORKLOAD...]`, `load MEBIBYTES` and `digest`.
"""

import os
import sys
import threading
import time
from pathlib import Path

import stress

ACKNOWLEDGED = Path("/tmp/written")
STOP = Path("/tmp/stop")
WRITE_INTERVAL_SECONDS = 0.02

write_succeeded = threading.Event()


def log(source, error):
    print(time.strftime("%T"), source, repr(error)[:300], file=sys.stderr, flush=True)


def write_records(first):
    """Retries each record until it is acknowledged. Reconnects only if the driver requires it."""
    client, number, previous_error = None, first, None
    with ACKNOWLEDGED.open("a", buffering=1) as acknowledged:
        while True:
            try:
                if client is None or stress.is_closed(client):
                    client = stress.connect()
                stress.write(client, number)
                acknowledged.write(f"{time.time_ns() // 1_000_000} {number}\n")
                write_succeeded.set()
                number, previous_error = number + 1, None
            except Exception as error:
                if repr(error) != previous_error:
                    log("writer", error)
                previous_error = repr(error)
            time.sleep(WRITE_INTERVAL_SECONDS)


def repeat_workload(name):
    """Restarts the workload after each error, so that the load follows the leader."""
    workload = getattr(stress, name.replace("-", "_"))
    in_flight = Path(f"/tmp/in-flight-{name}")
    while True:
        # The writer connects first: a workload may take all remaining connections.
        write_succeeded.clear()
        write_succeeded.wait()
        try:
            for _ in workload():
                in_flight.touch()
                time.sleep(1)
        except Exception as error:
            log(name, error)
        in_flight.unlink(missing_ok=True)
        time.sleep(1)


def run(first, *workloads):
    threading.Thread(target=write_records, args=[int(first)], daemon=True).start()
    for workload in workloads:
        threading.Thread(target=repeat_workload, args=[workload], daemon=True).start()
    while not STOP.exists():
        time.sleep(0.1)
    # This process leads its own group, which includes the programs that the workload started.
    os.killpg(os.getpid(), 9)


match sys.argv[1:]:
    case ["run", *arguments]:
        run(*arguments)
    case ["load", mebibytes]:
        stress.load(int(mebibytes))
    case ["digest"]:
        for name, value in sorted(stress.digest()):
            print(name, value)
    case _:
        sys.exit(__doc__)

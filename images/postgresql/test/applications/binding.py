"""The binding and the main loop of the Python applications."""

import time
from pathlib import Path


def read(key):
    return Path("/bindings/db", key).read_text()


def repeat(round_trip):
    while True:
        try:
            print("ok", round_trip())
        except Exception as error:
            print("error", repr(error))
        time.sleep(1)

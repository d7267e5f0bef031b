"""Tests when `retry-shards` sends its request, with a simulated volume and server."""

import subprocess
import sys

SCRIPT = """
sample=0
stat() { read -r blocks && echo "$blocks"; }
sleep() { sample=$((sample + 1)); }
python3() { echo $sample && ((sample != failing)); }
failing=$1
. "$0/retry-shards" secrets
"""


def retries(*samples, failing=-1):
    """Each sample is `TOTAL FREE`. Returns the positions of those that caused a request."""
    command = ["bash", "-euc", SCRIPT, sys.argv[1], str(failing)]
    output = subprocess.check_output(command, input="\n".join(samples) + "\n", text=True)
    return [int(it) for it in output.split()]


assert retries("1000 500", "1000 100", "1000 900") == []
assert retries("1000 100", "2000 1100", "2000 1100") == [1]
assert retries("1000 0", "1000 1", "1000 500", "1000 500") == [2]
assert retries("1000 0", "2000 900", "2000 900", "2000 900", failing=1) == [1, 2]

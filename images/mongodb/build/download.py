"""Downloads conda-forge's builds of the given packages for this platform.

Usage: download.py NAME==VERSION...
Only builds that packages.sha256 lists are accepted.
"""

import asyncio
import hashlib
import sys
from pathlib import Path
from subprocess import run

from rattler import Gateway, Platform

platform = Platform.current()
checksums = Path("packages.sha256").read_text().split()[::2]
gateway = Gateway()
for spec in sys.argv[1:]:
    [builds] = asyncio.run(gateway.query(["conda-forge"], [platform], [spec], recursive=False))
    build = next((b for b in builds if b.sha256 and b.sha256.hex() in checksums), None)
    if build is None:
        sys.exit(
            f"packages.sha256 lists no build of {spec} for {platform}: add the checksum of one. "
            f"conda-forge has: {', '.join(b.file_name for b in builds) or 'none'}"
        )
    run(["curl", "-fsSL", "--retry", "3", "--output", build.file_name, build.url], check=True)
    if hashlib.sha256(Path(build.file_name).read_bytes()).digest() != build.sha256:
        sys.exit(f"{build.file_name} does not match packages.sha256: check the mirror and retry")

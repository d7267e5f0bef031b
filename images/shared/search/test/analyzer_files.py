"""Tries to read keys and credentials through an analyzer, as `app`. `extra` runs it in a member."""

import re
import sys
from pathlib import Path

sys.path.insert(0, "/db/lib")
from member import CONFIG, Refused, call

LOGIN = "app:" + Path("/run/db/secrets/app/current").read_text().strip()
CONFIDENTIAL = re.compile(rb"PRIVATE KEY|\$2[aby]\$|\{PBKDF2\}")


def can_read(path):
    """Whether a file can be loaded as stop words. Other filters would return its content."""
    stop = {"type": "stop", "stopwords_path": str(path)}
    body = {"tokenizer": "standard", "filter": [stop], "text": "a"}
    try:
        call("/logs-1/_analyze", "POST", body, seconds=40, login=LOGIN)
    except Refused as error:
        assert not CONFIDENTIAL.search(str(error).encode()), error
        return False
    return True


assert can_read("log4j2.properties"), "the request fails even for an unprotected file"
secrets = [it for it in Path("/run/db/secrets").rglob("*") if it.is_file()]
passwords = [it.read_bytes().strip() for it in secrets if it.name == "current"]
leaked = []
for path in {*secrets, *Path("/run/db").glob("*"), *Path(CONFIG).rglob("*")}:
    content = path.read_bytes() if path.is_file() else b""
    is_keystore = path.suffix in (".p12", ".keystore")
    if is_keystore or CONFIDENTIAL.search(content) or any(it in content for it in passwords):
        leaked += [str(it) for it in (path, f"../../..{path}") if can_read(it)]
assert not leaked, f"analyzers can read {sorted(leaked)}"

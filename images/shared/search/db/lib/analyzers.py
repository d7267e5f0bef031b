"""Finds the files that an index's analyzers need. Backups do not contain them.

The server cannot restore an index without them, not even one that was closed."""

import os
import re

from member import CONFIG

FILE_SETTING = r"index\.analysis\..*(_path|\.user_dictionary)"
EMPTY_FILE = "empty.txt"  # in the configuration directory


def missing_files(settings):
    """Returns the settings that name a file which this member lacks."""
    return {
        key: path
        for key, path in settings.items()
        if re.fullmatch(FILE_SETTING, key) and not os.path.exists(os.path.join(CONFIG, path))
    }


def describe_missing_files(indices, closed):
    """Lists the missing files of a plan's closed or open indices. Returns "" if there are none."""
    return ", ".join(
        f"{name} ({path})"
        for name, index in indices.items()
        if index["closed"] == closed
        for path in missing_files(index["settings"]).values()
    )[:600]

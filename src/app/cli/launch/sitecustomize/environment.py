"""What apolo has told this process, and what all parts know about Discord's libraries."""

from __future__ import annotations

import os


def restore_variables() -> None:
    """Restores apolo's variables from their copy in NODE_OPTIONS, if a task runner dropped them. See `scripts.rs`."""
    _, is_found, rest = os.environ.get("NODE_OPTIONS", "").partition("--conditions=apolo:")
    if is_found and "APOLO_REPORTS" not in os.environ:
        from urllib.parse import parse_qsl

        for name, value in parse_qsl(rest.partition(" ")[0]):
            os.environ.setdefault(name, value)


restore_variables()

FOLDER = os.path.dirname(os.path.abspath(__file__))
NODE_URL = os.environ.get("APOLO_GATEWAY_URL")
BOT_SHARD = os.environ.get("APOLO_BOT_SHARD")
START_ID = os.environ.get("APOLO_START_ID")
# The libraries' default pause between identifies.
PAUSE_SECONDS = 5.0
# As many buckets as a bot can have shards, so that no shard waits for another.
BUCKETS = 4096

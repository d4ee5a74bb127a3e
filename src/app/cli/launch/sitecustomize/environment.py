"""What apolo has told this process, and what all parts know about Discord's libraries."""

from __future__ import annotations

import os

FOLDER = os.path.dirname(os.path.abspath(__file__))
NODE_URL = os.environ.get("APOLO_GATEWAY_URL")
BOT_SHARD = os.environ.get("APOLO_BOT_SHARD")
START_ID = os.environ.get("APOLO_START_ID")
# The libraries' default pause between identifies.
PAUSE_SECONDS = 5.0
# As many buckets as a bot can have shards, so that no shard waits for another.
BUCKETS = 4096

"""What the bots in this folder have in common: where to connect, and one JSON object a line for what they notice."""

import asyncio
import json
import os
import sys
import threading

URL = os.environ.get("APOLO_DISCORD_URL", "http://127.0.0.1:7420")
TOKEN = os.environ["DISCORD_TOKEN"]

# The shard of one of several processes, in the variables that discord.js reads by itself.
SHARDS = json.loads(os.environ.get("SHARDS", "null"))
SHARD_COUNT = int(os.environ["SHARD_COUNT"]) if SHARDS else None
SHARE = {"shard_id": SHARDS[0], "shard_count": SHARD_COUNT} if SHARDS else {}


def say(event, **fields):
    print(json.dumps({"event": event, **fields}), flush=True)


def guild(one, members, channels, roles):
    """A guild as all libraries report it. `channels` and `roles` are lists of objects with an id and a name."""
    channels, roles = ({str(each.id): each.name for each in listed} for listed in (channels, roles))
    return {"id": str(one.id), "name": one.name, "members": members, "channels": channels, "roles": roles}


_listening = False


def ready(guilds):
    """Reports the cache now, and again for each line on the standard input."""
    global _listening
    say("ready", guilds=guilds())
    if _listening:
        return
    _listening = True
    loop = asyncio.get_running_loop()

    def listen():
        for _ in sys.stdin:
            loop.call_soon_threadsafe(lambda: say("cache", guilds=guilds()))

    threading.Thread(target=listen, daemon=True).start()

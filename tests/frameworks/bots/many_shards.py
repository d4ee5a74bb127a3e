"""A bot with so many shards that its library's pauses would outlast the test. Its argument names the library."""

import asyncio
import importlib
import os
import sys

library = importlib.import_module(sys.argv[1])
TOKEN, SHARDS = os.environ["DISCORD_TOKEN"], int(os.environ["BOT_SHARDS"])
OWN_PAUSE = int(os.environ.get("OWN_PAUSE", 0))


def say(*words):
    print(*words, flush=True)


def run_hikari():
    bot = library.GatewayBot(TOKEN, rest_url=os.environ.get("REST_PROXY"), banner=None)

    @bot.listen(library.StartedEvent)
    async def started(_):
        say("the bot is ready")

    bot.run(shard_count=SHARDS, check_for_updates=False, **({"startup_window_delay": OWN_PAUSE} if OWN_PAUSE else {}))


def run_discord_py():
    class Bot(library.AutoShardedClient):
        async def before_identify_hook(self, shard_id, *, initial=False):
            if OWN_PAUSE:
                asyncio.get_running_loop().call_later(OWN_PAUSE / 2, say, "pausing", shard_id)
                await asyncio.sleep(OWN_PAUSE)
            else:
                # As Red-DiscordBot does.
                await super().before_identify_hook(shard_id, initial=initial)
            say("identifying", shard_id)

        async def on_shard_connect(self, shard_id):
            say("connected", shard_id)

        async def on_ready(self):
            say("the bot is ready with", sum(not guild.unavailable for guild in self.guilds), "guilds")

    Bot(intents=library.Intents.default(), shard_count=SHARDS).run(TOKEN)


run_hikari() if sys.argv[1] == "hikari" else run_discord_py()

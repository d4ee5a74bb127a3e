"""A discord.py bot in several processes, without Redis. Each bot shard answers the others, and tells them of changes.

pip install discord.py ./clients/python; then `apolo dev -- python bot_shards.py`, or
`apolo join … --bot-shards 4 -- python bot_shards.py`.
"""

import os

import discord

from apolo_client import ShardMessage, connect_cluster

settings: dict[int, object] = {}  # by guild, as read from your database


class Bot(discord.AutoShardedClient):
    async def setup_hook(self) -> None:
        self.cluster = await connect_cluster(self)
        self.cluster.register_handler("get-guild-count", self.count_guilds)
        self.cluster.register_handler("refresh-cache", self.refresh_cache)
        self.cluster.register_handler("guild-created", self.note_guild)

    def count_guilds(self, _: None, message: ShardMessage) -> int:
        """A handler runs once for each bot shard, and a process may have several."""
        return sum(guild.shard_id == message.shard for guild in self.guilds)

    def refresh_cache(self, data: dict[str, str], _: ShardMessage) -> object:
        """After a change, your website calls `cluster.request({"guild": id}, "refresh-cache", {"guild": id})`."""
        settings.pop(int(data["guild"]), None)
        guild = self.get_guild(int(data["guild"]))
        return {"name": guild and guild.name}

    def note_guild(self, data: dict[str, str], message: ShardMessage) -> None:
        print(f"shard {message.sender} has joined {data['name']}", flush=True)

    async def on_guild_join(self, guild: discord.Guild) -> None:
        await self.cluster.broadcast("guild-created", {"name": guild.name})

    async def on_ready(self) -> None:
        counts = await self.cluster.request_all("get-guild-count", idempotent=True)
        print(sum(counts.answers.values()), "guilds on", len(counts.answers), "bot shards", flush=True)
        for error in counts.failed.values():
            print(error, flush=True)


Bot(intents=discord.Intents(guilds=True)).run(os.environ["DISCORD_TOKEN"])

"""A discord.py bot with the habits of a real one. It trusts READY and Discord's formula for shards."""

import json
import os

import discord
import yarl

from report import SHARD_COUNT, SHARDS, TOKEN, URL, guild, ready, say

discord.http.Route.BASE = f"{URL}/api/v10"
discord.gateway.DiscordWebSocket.DEFAULT_GATEWAY = yarl.URL(URL.replace("http", "ws", 1))

# The guilds for which its database has settings and a reminder.
STORED = [int(one) for one in json.loads(os.environ["STORED"])]


class Habits(discord.AutoShardedClient):
    async def before_identify_hook(self, shard_id, *, initial=False):
        """Leaves out the library's pause of 5 s between shards, which would only make the tests slow."""

    async def setup_hook(self):
        self.starting = self.loop.create_task(self.start_up())

    async def start_up(self):
        await self.wait_until_ready()
        for stored in STORED:
            if (stored >> 22) % SHARD_COUNT in SHARDS:
                known = self.get_guild(stored)
                say("reminder" if known else "forgot", id=str(stored))
                if known:
                    await known.change_voice_state(channel=known.voice_channels[0], self_deaf=True)
        ready(self.cached)

    def cached(self):
        available = (one for one in self.guilds if not one.unavailable)
        return [guild(one, one.member_count, one.channels, one.roles) for one in available]

    async def on_guild_join(self, joined):
        say("join", id=str(joined.id))

    async def on_guild_remove(self, left):
        say("leave", id=str(left.id))

    async def on_guild_unavailable(self, lost):
        say("outage", id=str(lost.id))

    async def on_message(self, message):
        late = discord.utils.utcnow() - message.created_at
        say("message", id=str(message.id), late=round(late.total_seconds() * 1000))

    async def on_interaction(self, interaction):
        say("interaction", id=str(interaction.id))


intents = discord.Intents(guilds=True, guild_messages=True, voice_states=True, members="MEMBERS" in os.environ)
Habits(intents=intents, shard_ids=SHARDS, shard_count=SHARD_COUNT).run(TOKEN)

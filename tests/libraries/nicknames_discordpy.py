"""A discord.py bot with three shards and the intent for members. It reports the nickname of each member."""

from typing import Any

import discord
import yarl

from report import TOKEN, URL, guild, ready

discord.http.Route.BASE = f"{URL}/api/v10"
discord.gateway.DiscordWebSocket.DEFAULT_GATEWAY = yarl.URL(URL.replace("http", "ws", 1))


class Client(discord.AutoShardedClient):
    async def before_identify_hook(self, shard_id: int | None, *, initial: bool = False) -> None:
        """apolo needs no pause between two shards."""

    async def on_ready(self) -> None:
        ready(lambda: [described(one) for one in self.guilds])


def described(one: discord.Guild) -> dict[str, Any]:
    nicknames = {str(member.id): member.nick for member in one.members}
    return {**guild(one, len(one.members), one.channels, one.roles), "nicknames": nicknames}


Client(intents=discord.Intents(guilds=True, members=True), shard_count=3).run(TOKEN)

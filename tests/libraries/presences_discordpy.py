"""A discord.py bot with all intents. It relies on Discord to send small guilds with their members and presences."""

import discord
import yarl

from report import TOKEN, URL, guild, ready, say

discord.http.Route.BASE = f"{URL}/api/v10"
discord.gateway.DiscordWebSocket.DEFAULT_GATEWAY = yarl.URL(URL.replace("http", "ws", 1))

# An unoptimised node on a busy machine needs seconds to put the members into a large guild.
client = discord.Client(intents=discord.Intents.all(), guild_ready_timeout=8)


def guilds():
    return [guild(one, len(one.members), one.channels, one.roles) for one in client.guilds]


@client.event
async def on_ready():
    for one in client.guilds:
        if one.owner is not None and one.me.status is discord.Status.online:
            say("owner_and_status", id=str(one.id))
        if one.owner is not None and one.owner.status is not discord.Status.offline:
            say("owner_online", id=str(one.id))
    ready(guilds)


@client.event
async def on_member_remove(member):
    say("member_remove", id=str(member.guild.id))


client.run(TOKEN)

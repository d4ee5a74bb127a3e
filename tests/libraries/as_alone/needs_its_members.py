"""Has the members intent, so discord.py requests them. It can answer nothing before `on_ready`."""

import os

import plain

# Discord sends all members of a guild only once in 30 s, so alone the bot is spared that wait.
plain.options["chunk_guilds_at_startup"] = "APOLO_GATEWAY_URL" in os.environ
plain.intents.members = True
plain.on("ignores")(lambda: not plain.bot.is_ready())
plain.run()

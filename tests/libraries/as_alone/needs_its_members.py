"""Has the members intent, so discord.py requests them. It can answer nothing before `on_ready`."""

import plain

plain.intents.members = True
plain.on("ignores")(lambda: not plain.bot.is_ready())
plain.run()

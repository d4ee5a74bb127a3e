"""A cog for Red. Simulated users type none of Red's own commands."""

from redbot.core import commands


class Answer(commands.Cog):
    def __init__(self, bot):
        self.bot = bot

    @commands.Cog.listener()
    async def on_ready(self):
        await self.bot.wait_until_red_ready()
        print("the bot is ready", flush=True)

    @commands.Cog.listener()
    async def on_message(self, message):
        if message.author != self.bot.user:
            print("an answer begins", flush=True)
            await message.channel.send(f"read {message.id}")
            print("an answer has ended", flush=True)


async def setup(bot):
    await bot.add_cog(Answer(bot))

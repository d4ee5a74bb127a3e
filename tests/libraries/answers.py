"""A plain bot that answers every message. It hangs after SIGUSR2.

Files in its folder give it the habits `broken`, `busy`, `stuck`, `slow`, `fragile`, `chokes`, `prepares` and `awaits`,
as in `answers.mjs`. The file `library` names `hikari` or a fork of discord.py.
"""

import asyncio
import importlib
import os
import signal
import sys
import threading
import time
from pathlib import Path


def seconds(habit: str) -> float | None:
    try:
        return float(Path(habit).read_text() or 0)
    except FileNotFoundError:
        return None


def read(habit: str) -> str | None:
    return Path(habit).read_text() if Path(habit).exists() else None


def report(line: str) -> None:
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


unanswered: set[int] = set()


def hang() -> None:
    # The next process does not get these again.
    for message in unanswered:
        report(f"waiting {message}\ninterrupted {message}")
    threading.Event().wait(seconds("busy"))


if (takes := seconds("broken")) is not None:
    time.sleep(takes)
    raise RuntimeError("this version is broken")
signal.signal(signal.SIGUSR2, lambda *_: hang())
if seconds("stuck") is not None:
    os.remove("stuck")
    threading.Event().wait()
time.sleep(seconds("slow") or 0)
crashes_after = seconds("fragile")
prepares_for = seconds("prepares")
awaits = read("awaits")
library = importlib.import_module(read("library") or "discord")


async def prepare(*_) -> None:
    global prepares_for
    asyncio.get_running_loop().add_signal_handler(signal.SIGUSR2, hang)
    report(f"ready {os.getpid()}")
    if crashes_after is not None:
        asyncio.get_running_loop().call_later(crashes_after, signal.raise_signal, signal.SIGKILL)
    if prepares_for is not None:
        await asyncio.sleep(prepares_for)
        prepares_for = None


async def answer(message, send) -> None:
    if prepares_for is not None:
        report(f"ignored {message.id}")
        return
    unanswered.add(message.id)
    if read("chokes") == "":
        Path("chokes").write_text(str(message.id))
    if read("chokes") == str(message.id):
        report(f"choked {message.id}")
        hang()
    # apolo counts an event as handled after a second, even if its handler still waits.
    waits = asyncio.get_running_loop().call_later(0.8, report, f"waiting {message.id}")
    try:
        await send("pong")
        report(f"answered {message.id}")
    except Exception as error:
        report(f"failed {message.id}: {error}")
    waits.cancel()
    unanswered.discard(message.id)


def run_discord_py(token: str) -> None:
    intents = library.Intents(guilds=True, guild_messages=True, message_content=True)
    intents.members, intents.voice_states = awaits == "members", awaits == "voice"
    client = library.Client(intents=intents, chunk_guilds_at_startup=False)

    @client.event
    async def on_ready() -> None:
        await prepare()
        match awaits:
            case None:
                return
            case "forever":
                await client.wait_for("no_such_event")
            case "members":
                await asyncio.gather(*(guild.chunk() for guild in client.guilds))
            case "voice":
                channel = next(it for guild in client.guilds for it in guild.voice_channels)
                server = client.wait_for("socket_event_type", check=lambda it: it == "VOICE_SERVER_UPDATE")
                await asyncio.gather(server, channel.guild.change_voice_state(channel=channel))
        report(f"awaited {os.getpid()}")

    @client.event
    async def on_message(message) -> None:
        if message.author != client.user:
            await answer(message, message.channel.send)

    client.run(token)


def run_hikari(token: str) -> None:
    intents = library.Intents.GUILDS | library.Intents.GUILD_MESSAGES | library.Intents.MESSAGE_CONTENT
    bot = library.GatewayBot(token, intents=intents, banner=None)
    bot.subscribe(library.StartedEvent, prepare)

    @bot.listen(library.GuildMessageCreateEvent)
    async def on_message(event) -> None:
        if event.author_id != bot.get_me().id:
            await answer(event.message, event.message.respond)

    bot.run(shard_count=1, check_for_updates=False)


(run_hikari if library.__name__ == "hikari" else run_discord_py)(os.environ["BOTS_OWN_TOKEN"])

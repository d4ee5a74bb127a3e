"""The discord.py bot to which a habit adds its few lines. It has the moments of `plain.mjs`."""

import asyncio
import contextlib
import inspect
import os
import signal
import time
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import discord
import yarl
from discord.ext import commands

HOLD, VERSION, CLOCK = (Path(it).absolute() for it in ("hold", "version", "clock"))
HOME = 214_169_155_200 << 22
URL = yarl.URL(os.environ.get("APOLO_GATEWAY_URL") or os.environ["DISCORD_API"]).origin()
discord.http.Route.BASE = f"{URL}/api/v10"
discord.gateway.DiscordWebSocket.DEFAULT_GATEWAY = URL.with_scheme("ws")

version = VERSION.read_text()
started_at = time.monotonic()
intents = discord.Intents(guilds=True, guild_messages=True, message_content=True)
options: dict[str, Any] = {}
hooks: list[tuple[str, Callable[..., Any]]] = []
timers: list[Callable[[], None]] = []
unfinished: set[asyncio.Task[Any]] = set()
loops: list[asyncio.Task[Any]] = []


def on(moment: str) -> Callable[[Callable[..., Any]], None]:
    return lambda hook: hooks.append((moment, hook))


async def reach(moment: str, *about: Any) -> list[Any]:
    results = (hook(*about) for name, hook in hooks if name == moment)
    return [await it if inspect.isawaitable(it) else it for it in results]


async def age(seconds: float) -> None:
    """Waits until the process is older than this, as a real one is at a deploy."""
    await asyncio.sleep(started_at + seconds - time.monotonic())


def track(work: Coroutine[Any, Any, Any]) -> None:
    """Has the next cue wait for this work."""
    task = asyncio.create_task(work)
    unfinished.add(task)
    task.add_done_callback(unfinished.discard)


async def settle() -> None:
    for look in timers:
        look()
    while unfinished:
        await asyncio.wait(unfinished)


def on_clock(fire: Callable[[str], Coroutine[Any, Any, Any]]) -> None:
    """A timer, which fires each time that the test's clock strikes."""
    known = CLOCK.read_text().splitlines()

    def look() -> None:
        for now in CLOCK.read_text().splitlines()[len(known) :]:
            known.append(now)
            track(fire(now))

    async def keep_looking() -> None:
        while True:
            await asyncio.sleep(0.05)
            look()

    timers.append(look)
    loops.append(asyncio.create_task(keep_looking()))


async def post(text: str) -> None:
    """The chat's channel appears shortly after the very first login."""
    while True:
        with contextlib.suppress(discord.NotFound):
            await bot.get_partial_messageable(HOME + 2).send(text)
            return
        await asyncio.sleep(0.05)


def report(word: str, *rest: str) -> None:
    os.write(1, f"{' '.join([word, str(os.getpid()), *rest])}\n".encode())


async def crash_after_restore() -> None:
    while VERSION.read_text() == "broken":
        await asyncio.sleep(0.05)
    await settle()
    os.kill(os.getpid(), signal.SIGKILL)


class PlainBot(commands.Bot):
    async def setup_hook(self) -> None:
        self.tree.interaction_check = self.refuse
        await reach("login")

    async def refuse(self, _: discord.Interaction) -> bool:
        return False

    async def on_ready(self) -> None:
        try:
            await reach("ready")
        finally:
            report("ready", version)
        if version == "broken":
            loops.append(asyncio.create_task(crash_after_restore()))

    async def ignores(self) -> bool:
        return version == "broken" or any(await reach("ignores"))

    async def on_message(self, message: discord.Message) -> None:
        if message.author.bot or await self.ignores():
            return
        match message.content.split():
            case ["pay", number]:
                track(self.pay(number))
            case ["cue", act, moment]:
                await settle()
                # That cue only says that the next process is ready.
                if moment != "ready":
                    await reach(moment, act)
                if moment == "check":
                    await post(f"due version {version}")
                await settle()
                await post(f"done {act} {moment}")

    async def pay(self, number: str) -> None:
        await reach("pay")
        await post(f"answer {number}")

    async def on_interaction(self, command: discord.Interaction) -> None:
        if await self.ignores():
            return
        # A busy machine may miss Discord's three seconds, so the channel gets the answer that counts.
        track(post(f"answer {command.data['name']}"))
        with contextlib.suppress(discord.HTTPException):
            await command.response.send_message("ok")


bot: PlainBot


def run() -> None:
    global bot
    bot = PlainBot("!", intents=intents, **options)
    report("started")
    while HOLD.exists():
        time.sleep(0.05)
    bot.run(os.environ["DISCORD_TOKEN"], log_level="WARNING")

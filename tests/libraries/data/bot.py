"""Saves a coin for each message that it answers. `bot.mjs` describes its settings, signals and output."""

import asyncio
import json
import os
import pickle
import signal
import socket
import sqlite3
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path

STORAGE = os.environ["STORAGE"]
COINS = Path(os.environ["COINS"])
POISON = Path(os.environ["POISON"])
SAVE_EVERY = 2
INTEREST_EVERY = 0.5
# apolo takes memory that a bot needs in its first 30 s for no leak.
LEAKS_AFTER = 37
LEAK_BYTES = 400 << 20

unsaved: set[str] = set()
leaked: list[bytes] = []


def report(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def open_file() -> Callable[[], None]:
    coins: set[str] = set()
    try:
        if COINS.exists():
            coins.update((pickle if STORAGE == "Pickle" else json).loads(COINS.read_bytes()))
    except (ValueError, EOFError, pickle.UnpicklingError) as error:
        report(f"torn {COINS}: {error}")

    def write() -> None:
        coins.update(unsaved)
        COINS.write_bytes(pickle.dumps(coins) if STORAGE == "Pickle" else json.dumps(sorted(coins)).encode())

    if STORAGE == "AlsoAtStart":
        # aiofiles writes in a thread too.
        threading.Thread(target=write).start()
    return write


def open_sqlite() -> Callable[[], None]:
    database = sqlite3.connect(COINS, isolation_level=None, timeout=60)

    def write() -> None:
        database.executemany("INSERT INTO coins VALUES (?)", [(coin,) for coin in unsaved])

    return write


def open_sqlite_row() -> Callable[[], None]:
    database = sqlite3.connect(COINS, isolation_level=None, timeout=60)
    coins = json.loads(database.execute("SELECT coins FROM bank").fetchone()[0])

    def write() -> None:
        coins.extend(unsaved)
        database.execute("UPDATE bank SET coins = ?", [json.dumps(coins)])

    return write


def open_postgres() -> Callable[[], None]:
    def run(sql: str) -> None:
        subprocess.run(["psql", "-h", COINS, "-U", "postgres", "-qc", sql], check=True, capture_output=True)

    def write() -> None:
        for coin in unsaved:
            run(f"INSERT INTO coins VALUES ('{coin}')")

    run("CREATE TABLE IF NOT EXISTS coins (id TEXT PRIMARY KEY)")
    return write


def append() -> None:
    with COINS.open("a") as file:
        file.writelines(f"{coin}\n" for coin in unsaved)


STORES = {"Sqlite": open_sqlite, "SqliteRow": open_sqlite_row, "Postgres": open_postgres, "Appended": lambda: append}
write = STORES.get(STORAGE, open_file)()
server = socket.create_server(("", int(os.environ["WEB_PORT"])))
report(f"loaded {os.getpid()}")


def save() -> None:
    write()
    for coin in unsaved:
        report(f"saved {coin}")
    unsaved.clear()


def report_unsaved() -> None:
    for coin in unsaved:
        report(f"unsaved {coin}")


def pay_interest(paid: int) -> None:
    period = int(time.time() / INTEREST_EVERY)
    if 0 < paid < period:
        report(f"interest {period}")
    asyncio.get_running_loop().call_later(INTEREST_EVERY / 10, pay_interest, max(paid, period))


def block() -> None:
    report_unsaved()
    report(f"blocked {os.getpid()}")
    threading.Event().wait()


def crash_if_poisoned(coin: str) -> None:
    if not POISON.exists():
        return
    if POISON.read_text() == "":
        POISON.write_text(coin)
    if POISON.read_text() == coin:
        report_unsaved()
        report(f"poisoned {os.getpid()}")
        # discord.py would survive an exception. This is how the kernel ends a bot that runs out of memory.
        signal.raise_signal(signal.SIGKILL)


async def main() -> None:
    import discord

    loop = asyncio.get_running_loop()
    client = discord.Client(intents=discord.Intents(guilds=True, guild_messages=True, message_content=True))

    async def set_commands(*commands: dict[str, str]) -> None:
        await client.http.bulk_upsert_global_commands(client.application_id, list(commands))

    async def end() -> None:
        if STORAGE == "OnlyAtExit":
            save()
        if client.is_ready():
            await set_commands()
        os._exit(0)

    # Without a handler, the signal could tear a save, as it could without apolo.
    loop.add_signal_handler(signal.SIGTERM, lambda: loop.create_task(end()))
    loop.add_signal_handler(signal.SIGUSR2, block)
    pay_interest(0)

    def save_by_timer() -> None:
        if unsaved:
            save()
        loop.call_later(SAVE_EVERY, save_by_timer)

    if STORAGE == "Timer":
        save_by_timer()

    @client.event
    async def on_ready() -> None:
        leaks_at = time.monotonic() + LEAKS_AFTER
        loop.add_signal_handler(signal.SIGHUP, loop.call_at, leaks_at, lambda: leaked.append(b"1" * LEAK_BYTES))
        await set_commands({"name": "coins", "description": "Counts your coins"})
        report(f"ready {os.getpid()}")

    @client.event
    async def on_message(message: discord.Message) -> None:
        if message.author == client.user:
            return
        report(f"booked {message.id}")
        unsaved.add(str(message.id))
        if STORAGE not in ("Timer", "OnlyAtExit"):
            save()
        crash_if_poisoned(str(message.id))
        await message.channel.send("you have a coin")
        report(f"answered {message.id}")

    await client.start(os.environ["BOTS_OWN_TOKEN"])


asyncio.run(main())

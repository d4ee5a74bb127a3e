"""Adapts discord.py and its forks: they get the shard in APOLO_BOT_SHARD, and do not pause between identifies."""

from __future__ import annotations

from time import monotonic

from .environment import BOT_SHARD, PAUSE_SECONDS
from .failures import StartWork, with_failure_report
from .readiness import Readiness, connecting
from .reports import reported
from .wrappers import before, replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import ModuleType
    from typing import Any


def adapt_discord_py(library: ModuleType) -> None:
    assign_shard(library)
    remove_pause(library)
    watch_on_ready(library)


def watch_on_ready(library: ModuleType) -> None:
    """Each listener, also that of a cog, gets its task from `_schedule_event`."""
    from weakref import WeakKeyDictionary

    # Each client has its own `HTTPClient`.
    clients: WeakKeyDictionary[Any, Readiness] = WeakKeyDictionary()

    def connect(http: Any, *_: Any, **options: Any) -> None:
        connecting.set(clients.setdefault(http, Readiness()))

    def starting(client: Any) -> Readiness | None:
        readiness = clients.get(client.http) if hasattr(client, "http") else None
        return readiness if readiness and readiness.is_starting else None

    try:
        login, dispatch, schedule = library.Client.login, library.Client.dispatch, library.Client._schedule_event
        before(library.http.HTTPClient, "ws_connect", connect)
    except AttributeError:
        return

    @replaces(library.Client, "login")
    async def log_in_and_follow(*args: Any, **options: Any) -> Any:
        # This calls the bot's `setup_hook`.
        with StartWork(clients.setdefault(args[0].http, Readiness())):
            return await login(*args, **options)

    @replaces(library.Client, "dispatch")
    def watch_and_dispatch(*args: Any, **options: Any) -> Any:
        readiness = args[1:2] == ("ready",) and starting(args[0])
        if readiness:
            readiness.watch_tasks()
        return dispatch(*args, **options)

    @replaces(library.Client, "_schedule_event")
    def schedule_and_note(*args: Any, **options: Any) -> Any:
        readiness = args[2:3] == ("on_ready",) and starting(args[0])
        if not readiness:
            return schedule(*args, **options)
        with StartWork(readiness):
            task = schedule(args[0], with_failure_report(args[1]), *args[2:], **options)
        readiness.tasks.append(task)
        return task


def assign_shard(library: ModuleType) -> None:
    """Gives each client the shard of this copy, under `--bot-shards`. All copies have the same code, so this wins."""
    if not BOT_SHARD or not hasattr(library, "AutoShardedClient"):
        return
    shard, count = map(int, BOT_SHARD.split("/"))

    def assign(client: Any, *_: Any, **options: Any) -> None:
        client.shard_count = client._connection.shard_count = count
        if isinstance(client, library.AutoShardedClient):
            client.shard_ids = [shard]
        else:
            client.shard_id = shard

    before(library.Client, "login", assign)


def remove_pause(library: ModuleType) -> None:
    """Skips the pause in the library's `before_identify_hook`. A bot's own hook replaces that one, and so stays."""
    import asyncio

    pause: Any = getattr(getattr(library, "Client", None), "before_identify_hook", None)
    launch: Any = getattr(getattr(library, "AutoShardedClient", None), "launch_shard", None)
    code = getattr(pause, "__code__", None)
    if not launch or not code or code.co_names != ("asyncio", "sleep") or "initial" not in code.co_varnames:
        return
    identified_at: dict[int | None, float] = {}

    @replaces(library.Client, "before_identify_hook")
    async def pause_for_repeats(client: Any, shard_id: int | None, *, initial: bool = False) -> None:
        # Nothing else slows down a shard that has to identify again and again.
        is_repeat = shard_id in identified_at and monotonic() < identified_at[shard_id] + PAUSE_SECONDS
        await pause(client, shard_id, initial=initial or ("gateway" in reported and not is_repeat))
        identified_at[shard_id] = monotonic()

    @replaces(library.AutoShardedClient, "launch_shard")
    async def launch_until_ready(client: Any, gateway: Any, shard_id: int, **options: Any) -> None:
        await launch(client, gateway, shard_id, **options)
        # The forks call `on_ready` soon after the last launch, even if a shard has no READY. At a cluster's first
        # start, READY follows Discord's schedule, so they need their pause.
        if "gateway" in reported and hasattr(client._connection, "shards_launched"):
            try:
                await client.wait_for("shard_connect", check=lambda it: it == shard_id, timeout=PAUSE_SECONDS)
            except asyncio.TimeoutError:
                pass

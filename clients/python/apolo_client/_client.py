from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from datetime import datetime, timezone
from types import TracebackType
from typing import Any, Literal, Union, overload

from ._connection import Connection, Frame, Send, data_of
from ._errors import ApoloError, ConflictError, error_from, text_of
from ._handlers import log, result_of, start
from ._jobs import AT_ONCE, JobHandler, Queue, Workers, handled_event
from ._kv import Namespace
from ._options import count, flag, millis, text

# Messages that are handled at once. A node sends at most 64 for each shard.
CALLS_MAX = 1024
# How long handlers may go on after `close()`.
FINISH_MAX = 10.0
SUBSCRIBE_AGAIN = 1.0

# A shard's number, {"guild": id} for a guild's shard, or {"node": name}.
Receiver = Union[int, Mapping[str, Union[int, str]]]
# Every shard, or every node.
Everyone = Literal["all", "nodes"]


@dataclass(frozen=True)
class Peer:
    """A shard, or a node by its id."""

    shard: int | None = None
    node: str | None = None


@dataclass(frozen=True)
class Message:
    event: str
    sender: Peer
    # The shard or node that this call of the handler is for.
    receiver: Peer
    sent_at: datetime
    # The answer to a broadcast is sent to nobody.
    is_broadcast: bool


@dataclass(frozen=True)
class Answers:
    """The answers of several receivers, by shard number or node id."""

    answers: dict[str, Any]
    failed: dict[str, ApoloError]


@dataclass(frozen=True)
class GatewayEvent:
    """A gateway event of one of this node's shards. `shard`, `session` and `sequence` identify it."""

    name: str
    shard: int
    session: int
    sequence: int
    # It grows whenever the shard moves to another node.
    epoch: str
    # The event may have been handled before.
    redelivered: bool


@dataclass(frozen=True)
class Health:
    """The state of the whole bot."""

    status: str
    total_shards: int
    ready_shards: int
    total_guilds: int
    total_members: int


# Return the answer, which is anything that JSON can express, or an awaitable of it.
Handler = Callable[[Any, Message], Any]
EventHandler = Callable[[Any, GatewayEvent], Any]


@dataclass(frozen=True)
class Subscription:
    handlers: Mapping[str, EventHandler]
    group: str
    window: int
    on_guild: Callable[[int, Any], Any] | None
    on_guilds: Callable[[int, list[str]], Any] | None


class Apolo:
    """A connection to a node. It is made again whenever it ends. Times are in seconds."""

    def __init__(self, url: str | None, token: str | None, token_file: str | os.PathLike[str] | None) -> None:
        """Use `connect()`."""
        self._connection = Connection(url, token, token_file, self._greet, self._hear)
        self._workers = Workers(self._connection)
        self._handlers: dict[str, tuple[Handler, bool]] = {}
        self._subscription: Subscription | None = None
        self._subscribing: asyncio.Task[None] | None = None
        self._calls: set[asyncio.Task[None]] = set()
        # At most as many as the window.
        self._events: set[asyncio.Task[None]] = set()

    @overload
    async def request(self, receiver: Everyone, event: str, data: Any = None, *, timeout: float = ...) -> Answers: ...
    @overload
    async def request(self, receiver: Receiver, event: str, data: Any = None, *, timeout: float = ...) -> Any: ...
    async def request(
        self, receiver: Receiver | Everyone, event: str, data: Any = None, *, timeout: float = 30.0
    ) -> Any:
        """Asks a handler elsewhere and returns its answer. The `timeout` is at most 300 s."""
        if isinstance(receiver, Mapping):
            receiver = {kind: which if kind == "shard" else str(which) for kind, which in receiver.items()}
        request = {"type": "request", "receiver": receiver, "event": text("event", event), "data": data}
        answer = await self._connection.ask({**request, "timeout": millis("timeout", timeout)}, timeout)
        if receiver not in ("all", "nodes"):
            return answer["data"]
        failed = {who: error_from(problem) for who, problem in answer["data"]["failed"].items()}
        return Answers(answer["data"]["answers"], failed)

    async def broadcast(self, receiver: Everyone, event: str, data: Any = None) -> None:
        """Sends a message to every shard or node, without answers."""
        broadcast = {"type": "broadcast", "receiver": receiver, "event": text("event", event), "data": data}
        await self._connection.ask(broadcast)

    def register_handler(self, event: str, handler: Handler, *, idempotent: bool = False) -> None:
        """Handles messages of this name. An `idempotent` handler may run twice for one message."""
        idempotent = flag("idempotent", idempotent)
        self._handlers[event] = handler, idempotent
        self._connection.tell({"type": "register", "events": [event], "idempotent": idempotent})

    def kv(self, namespace: str) -> Namespace:
        """Key-value data that all nodes share."""
        text("namespace", namespace)

        def ask(ask: Frame, timeout: float = 30.0, repeats: bool = False) -> Awaitable[Frame]:
            return self._connection.ask({"type": "kv", "namespace": namespace, "ask": ask}, timeout, repeats)

        return Namespace(ask)

    async def work(
        self, queue: str, handler: JobHandler, *, at_once: int = AT_ONCE, within: float | None = None
    ) -> None:
        """Runs the jobs of a queue, at most `at_once` at a time. Call it again to change the options.

        A job is done when its handler has returned. If the handler raises, the job is tried again later. An attempt has
        `within` seconds (default: 10 minutes). After that, or when the job is removed, the handler is cancelled.
        """
        await self._workers.work(queue, handler, at_once, within)

    def jobs(self, queue: str) -> Queue:
        """A queue of jobs, which survive this process and its node."""
        return Queue(self._connection, queue)

    async def health(self) -> Health:
        """How many shards are ready, and how many guilds and members the bot has."""
        data = (await self._connection.ask({"type": "health"}, repeats=True))["data"]
        counts = (data[name] for name in ("totalShards", "readyShards", "totalGuilds", "totalMembers"))
        return Health(data["status"], *counts)

    async def subscribe(
        self,
        handlers: Mapping[str, EventHandler],
        *,
        group: str = "bot",
        window: int = 1024,
        on_guild: Callable[[int, Any], Any] | None = None,
        on_guilds: Callable[[int, list[str]], Any] | None = None,
    ) -> None:
        """Receives gateway events, by Discord's names. An event counts as handled when its handler has returned.

        Not needed beside a client that is connected to the node as if it were Discord. Processes with the same `group`
        share the events of their node; each handles at most `window` at once. `on_guilds` gets the ids of all guilds of
        a shard that this process has from now on, and `on_guild` each of them as in Discord's `GUILD_CREATE`.
        """
        self._subscription = Subscription(handlers, text("group", group), count("window", window), on_guild, on_guilds)
        await asyncio.shield(self._subscribe())

    def stop_reconnecting(self) -> None:
        """Goes on until the connection ends. For a sidecar that gets SIGTERM and has to end after its node."""
        self._connection.stop_reconnecting()

    async def wait_closed(self) -> None:
        """Returns when the connection has ended and is not made again."""
        await self._connection.wait_closed()

    async def close(self) -> None:
        """Lets running handlers finish, for at most 10 s, and closes the connection.

        Other workers run the jobs that are left.
        """
        self.stop_reconnecting()
        if self._handlers:
            self._connection.tell({"type": "unregister", "events": list(self._handlers)})
        if self._subscription:
            self._connection.tell({"type": "unsubscribe"})
        self._workers.stop()
        if running := self._calls | self._events | self._workers.running():
            await asyncio.wait(running, timeout=FINISH_MAX)
        await self._workers.give_back()
        await self._connection.close()

    async def __aenter__(self) -> Apolo:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    def _greet(self) -> None:
        """Tells the node on each new connection what this client handles."""
        for event, (_, idempotent) in self._handlers.items():
            self._connection.tell({"type": "register", "events": [event], "idempotent": idempotent})
        if self._subscription:
            self._subscribe().add_done_callback(log_failure)
        self._workers.greet()

    def _subscribe(self) -> asyncio.Task[None]:
        if self._subscribing is None or self._subscribing.done():
            self._subscribing = asyncio.create_task(self._subscribe_until_done())
        return self._subscribing

    async def _subscribe_until_done(self) -> None:
        while self._subscription:
            wanted = self._subscription
            frame = {
                "type": "subscribe",
                "events": list(wanted.handlers),
                "group": wanted.group,
                "window": wanted.window,
            }
            frame["guilds"] = bool(wanted.on_guild or wanted.on_guilds)
            try:
                await self._connection.ask(frame, repeats=True)
                return
            except ConflictError as error:
                # Processes of the bot's last version still have other events. They are about to end.
                log.warning("%s", error)
                await asyncio.sleep(SUBSCRIBE_AGAIN)

    def _hear(self, frame: Frame, send: Send) -> None:
        kind, wanted = frame["type"], self._subscription
        if kind in ("request", "broadcast"):
            self._start(self._calls, self._answer(frame, send))
        elif kind == "event" and wanted:
            self._start(self._events, self._handle(wanted, frame, send, self._connection.ended))
        elif kind == "guilds" and wanted and wanted.on_guilds:
            self._start(self._events, run(wanted.on_guilds, frame["shard"], frame["ids"]))
        elif kind == "guild" and wanted and wanted.on_guild:
            self._start(self._events, run(pass_guild, wanted.on_guild, frame))
        elif kind == "job":
            self._workers.start(frame)
        elif kind == "cancelled" and "run" in frame:
            self._workers.cancel(frame["run"])
        elif kind == "missed":
            log.warning("%s events were missed, because this process was too slow", frame["events"])

    def _start(self, running: set[asyncio.Task[None]], work: Awaitable[Any]) -> None:
        async def finish() -> None:
            try:
                await work
            except Exception:
                log.exception("a handler failed")

        task = asyncio.create_task(finish())
        running.add(task)
        task.add_done_callback(running.discard)

    async def _answer(self, frame: Frame, send: Send) -> None:
        answer = {"id": frame["id"], "receiver": frame["receiver"]}
        try:
            if len(self._calls) > CALLS_MAX:
                raise RuntimeError(f"{CALLS_MAX} messages are being handled, the maximum")
            data = data_of(frame)
            message = Message(
                event=frame["event"],
                sender=Peer(**frame["sender"]),
                receiver=Peer(**frame["receiver"]),
                sent_at=datetime.fromtimestamp(frame["timestamp"] / 1000, timezone.utc),
                is_broadcast=frame["type"] == "broadcast",
            )
            handler, _ = self._handlers[frame["event"]]
            send({"type": "response", "data": await run(handler, data, message), **answer})
        except Exception as error:
            send({"type": "error", "error": text_of(error), **answer})
            raise

    async def _handle(self, subscription: Subscription, frame: Frame, send: Send, ended: int) -> None:
        ack = {"type": "ack", "delivery": frame["delivery"]}
        event = GatewayEvent(**{name: frame[name] for name in GatewayEvent.__dataclass_fields__})
        origin = {name: frame[name] for name in ("shard", "session", "sequence", "epoch")}
        handled_event.set((origin, lambda: self._connection.ended != ended))
        try:
            if handler := subscription.handlers.get(event.name):
                await run(handler, data_of(frame), event)
            send(ack)
        except Exception as error:
            send({**ack, "error": text_of(error)})
            raise


async def run(handler: Callable[..., Any], *arguments: Any) -> Any:
    return await result_of(start(handler, *arguments))


def pass_guild(handler: Callable[[int, Any], Any], frame: Frame) -> Any:
    return handler(frame["shard"], data_of(frame))


def log_failure(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and (error := task.exception()):
        log.error("no events: %s", error)


async def connect(
    url: str | None = None,
    *,
    token: str | None = None,
    token_file: str | os.PathLike[str] | None = None,
) -> Apolo:
    """Connects to a node, and tries until there is one. Raises if the node refuses this client, with its reason.

    The defaults are `APOLO_BOT_URL` (or `ws://127.0.0.1:3001/bot/v1`), and `APOLO_BOT_TOKEN` or the file that
    `APOLO_BOT_TOKEN_FILE` names: `bot.token` in the node's data directory.
    """
    apolo = Apolo(url, token, token_file)
    await apolo._connection.open()
    return apolo

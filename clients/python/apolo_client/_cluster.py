"""Messages between bot shards, over the cluster's gateway. See clients/PROTOCOL.md."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime, timezone
from typing import Any, Optional

from ._connection import Connection, Frame, Send, data_of
from ._errors import ApoloError, error_from, text_of
from ._guilds import GuildQueries, Snowflake
from ._handlers import log, result_of, start
from ._options import count, flag, millis, snowflake, text, wrong

GATEWAY_DEFAULT = "http://127.0.0.1:7420"
# How often the library's sessions are looked at. Libraries have no common event for a new one.
SESSIONS_EVERY = 0.1
# How long `close()` waits until the node sends no more messages, and then for handlers.
RELEASE_MAX = 1.0
FINISH_MAX = 10.0


@dataclass(frozen=True)
class ShardMessage:
    event: str
    # The bot shard that this call of the handler is for.
    shard: int
    # The sender's first bot shard, if it has one.
    sender: int | None
    sent_at: datetime
    # The answer to a broadcast is sent to nobody.
    is_broadcast: bool


@dataclass(frozen=True)
class ShardAnswers:
    """Each bot shard is in one of the two."""

    answers: dict[int, Any]
    failed: dict[int, ApoloError]


# Returns the answer, which is anything that JSON can express, or an awaitable of it.
ShardHandler = Callable[[Any, ShardMessage], Any]
Sessions = Callable[[], Mapping[int, Optional[str]]]


class Cluster(GuildQueries):
    """All bot shards and guilds, through any node. Times are in seconds."""

    def __init__(self, url: str, token: str | None, token_file: str | None, sessions: Sessions | None) -> None:
        """Use `connect_cluster()`."""
        self._connection = Connection(url, token, token_file, self._greet, self._hear, has_batches=True)
        self._sessions = sessions
        self._handlers: dict[str, ShardHandler] = {}
        # The bot shards and sessions that the node has been told.
        self._held: list[tuple[int, str]] = []
        # Grows with each connection, also beyond those of an earlier `Cluster` in this process.
        self._connected_at = 0
        self._calls: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None

    def register_handler(self, event: str, handler: ShardHandler) -> None:
        """Handles messages of this name, once for each bot shard of this process. Call it right after connecting."""
        if not self._sessions:
            raise ApoloError("malformed", "handlers need bot shards: use connect_cluster(client)")
        self._handlers[text("event", event)] = handler

    async def request(
        self,
        receiver: int | Mapping[str, Snowflake],
        event: str,
        data: Any = None,
        *,
        timeout: float = 30.0,
        idempotent: bool = False,
    ) -> Any:
        """Returns the answer of a bot shard, which is a number or `{"guild": id}`. The `timeout` is at most 300 s.

        An `idempotent` request is repeated if a process or a node fails before the answer, so it may run twice.
        """
        return await self._send({"type": "request", **address_of(receiver)}, event, data, timeout, idempotent)

    async def request_all(
        self, event: str, data: Any = None, *, timeout: float = 30.0, idempotent: bool = False
    ) -> ShardAnswers:
        """Asks all bot shards. One without a process is waited for until the `timeout`."""
        result = await self._send({"type": "requestAll"}, event, data, timeout, idempotent)
        answers = {int(shard): answer for shard, answer in result["answers"].items()}
        return ShardAnswers(answers, {int(shard): error_from(why) for shard, why in result["failed"].items()})

    async def broadcast(self, event: str, data: Any = None) -> list[int]:
        """Tells all bot shards. Returns the missing ones, which get the message if they return within 30 s."""
        return list((await self._send({"type": "broadcast"}, event, data))["missing"])

    async def close(self) -> None:
        """Lets running handlers finish, for at most 10 s, and closes the connection."""
        if self._timer:
            self._timer.cancel()
        self._connection.stop_reconnecting()
        # No message follows the answer. Later ones wait for the next process.
        with contextlib.suppress(ApoloError):
            await self._connection.ask({"type": "hold", "sessions": []}, RELEASE_MAX)
        if self._calls:
            await asyncio.wait(self._calls, timeout=FINISH_MAX)
        await self._connection.close()

    async def __aenter__(self) -> Cluster:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _send(self, frame: Frame, event: str, data: Any, timeout: float = 30.0, idempotent: bool = False) -> Any:
        frame.update(event=text("event", event), sender=self._held[0][0] if self._held else None, data=data)
        frame.update(timeout=millis("timeout", timeout), idempotent=flag("idempotent", idempotent))
        return (await self._connection.ask(frame, timeout, repeats=idempotent))["data"]

    def _look_later(self, sessions: Sessions) -> None:
        self._timer = asyncio.get_running_loop().call_later(SESSIONS_EVERY, self._look_at, sessions)

    def _look_at(self, sessions: Sessions) -> None:
        self._look_later(sessions)
        held = [(shard, session) for shard, session in sessions().items() if session]
        if held != self._held:
            self._held = held
            self._hold()

    def _hold(self) -> None:
        self._connection.tell({"type": "hold", "sessions": self._held, "connection": self._connected_at})

    def _greet(self) -> None:
        self._connected_at = round(time.monotonic() * 1000)
        self._hold()

    def _hear(self, frame: Frame, send: Send) -> None:
        if frame["type"] in ("request", "broadcast"):
            task = asyncio.create_task(self._answer(frame, send))
            self._calls.add(task)
            task.add_done_callback(self._calls.discard)

    async def _answer(self, frame: Frame, send: Send) -> None:
        handler = self._handlers.get(frame["event"])
        if not handler:
            return send({"type": "noHandler", "id": frame["id"]})
        sent_at = datetime.fromtimestamp(frame["timestamp"] / 1000, timezone.utc)
        message = ShardMessage(frame["event"], frame["shard"], frame["sender"], sent_at, frame["type"] == "broadcast")
        try:
            answer = await result_of(start(handler, data_of(frame), message))
            send({"type": "response", "id": frame["id"], "data": None if message.is_broadcast else answer})
        except Exception as error:
            send({"type": "error", "id": frame["id"], "error": text_of(error)})
            log.exception("a handler failed")


def address_of(receiver: Any) -> Frame:
    address: Any = receiver if isinstance(receiver, Mapping) else {"shard": receiver}
    if "guild" in address:
        return {"guild": snowflake("guild", address["guild"])}
    try:
        return {"shard": count("shard", address.get("shard"))}
    except ApoloError:
        raise wrong("receiver", """a bot shard's number, or {"guild": id}""", receiver) from None


def sessions_of(client: Any) -> Sessions:
    if hasattr(client, "ws") and hasattr(client, "shards"):
        return lambda: {id: shard._parent.ws.session_id for id, shard in client.shards.items()}
    if hasattr(client, "ws"):
        return lambda: {client.shard_id or 0: getattr(client.ws, "session_id", None)}
    raise ApoloError("malformed", "`client` is not one of discord.py or its forks: pass `sessions` instead")


def socket_url(url: str) -> str:
    parts = re.fullmatch(r"(?:http|ws)(s?)://([^/,]+)(?:/[^,]*)?", url)
    if not parts:
        raise wrong("url", f"one address such as {GATEWAY_DEFAULT} (`apolo exec` takes several)", url)
    return f"ws{parts[1]}://{parts[2]}/apolo/v1/socket"


async def connect_cluster(
    client: object = None, *, sessions: Sessions | None = None, url: str | None = None, token: str | None = None
) -> Cluster:
    """Connects to the cluster's gateway, and tries until a node answers. Raises if the token is wrong.

    With a `client` of discord.py or a fork, this process gets the messages for its bot shards. For other libraries,
    `sessions` returns each bot shard of this process with the `session_id` of its READY.

    The default `url` is `APOLO_GATEWAY_URL`, which apolo sets for its bot, or `http://127.0.0.1:7420`. The default
    `token` is that of `client`, `DISCORD_TOKEN`, or the file that `DISCORD_TOKEN_FILE` names.
    """
    if client is not None and not sessions:
        sessions = sessions_of(client)
    token = token or getattr(getattr(client, "http", None), "token", None) or os.environ.get("DISCORD_TOKEN")
    token_file = os.environ.get("DISCORD_TOKEN_FILE")
    if not token and not token_file:
        raise ApoloError("noToken", "set DISCORD_TOKEN, pass the bot's `token`, or connect in `setup_hook`")
    url = socket_url(url or os.environ.get("APOLO_GATEWAY_URL") or GATEWAY_DEFAULT)
    cluster = Cluster(url, token and token.removeprefix("Bot "), token_file, sessions)
    await cluster._connection.open()
    if sessions:
        # Not at once, because the caller has yet to register its handlers.
        cluster._look_later(sessions)
    return cluster

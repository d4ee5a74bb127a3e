from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import os
import random
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Optional

from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import ConnectionClosed, InvalidHandshake, InvalidStatus

from ._errors import ApoloError, HandlerError, InDoubtError, error_from
from ._handlers import BlockWatch, log

Frame = dict[str, Any]
Send = Callable[[Frame], None]
# What is to be sent on a connection; nothing closes it.
Outbox = asyncio.Queue[Optional[str]]

URL_DEFAULT = "ws://127.0.0.1:3001/bot/v1"

# A node's limits: see docs/websocket-api.md.
FRAME_BYTES_MAX = 528 * 1024
ASKED_MAX = 1024

# The answers of many shards come in one message.
RECEIVED_BYTES_MAX = 100 * 1024 * 1024
# The node answers late requests itself, and knows more. So much later an answer is no longer waited for.
GRACE = 2.0
HANDSHAKE_MAX = 10.0
RETRY_MIN = 0.25
RETRY_MAX = 5.0
# More change nothing, as the wait has reached its maximum.
FAILURES_MAX = 10

# Answers that repeating the request does not change.
REFUSED_FOR_GOOD = (401, 404, 426)

# In a frame whose data Python can't read, the reason takes the place of the data.
UNREADABLE = "unreadable"


@dataclass
class Asked:
    text: str
    answer: asyncio.Future[Frame]
    # It is sent again if the connection ends before the answer.
    repeats: bool
    # It repeats although it changes something, so the first one may have counted.
    changes: bool
    is_sent: bool = False
    is_in_doubt: bool = False

    def refusal(self, error: ApoloError) -> ApoloError:
        """The error for a request that was not carried out, unless that happened on an earlier connection."""
        why = "the connection ended before the answer came, and the request could not be repeated"
        return in_doubt(error.code, why) if self.is_in_doubt else error


def in_doubt(code: str, why: str) -> InDoubtError:
    return InDoubtError(code, f"the outcome is in doubt: {why}")


def decode(text: str) -> Frame:
    """Python reads no JSON that is nested very deeply or has very long numbers. That must cost only this frame."""
    try:
        frame: Frame = json.loads(text)
    except (ValueError, RecursionError) as error:
        # A node writes the fields that identify a frame before its data.
        frame = json.loads(text.partition(',"data":')[0] + "}")
        frame[UNREADABLE] = f"the data can't be read in Python: {error}"
    return frame


def data_of(frame: Frame) -> Any:
    if UNREADABLE in frame:
        raise ApoloError("undecodable", frame[UNREADABLE])
    return frame["data"]


def encode(frame: Frame) -> str:
    text = json.dumps(frame, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    # Half a surrogate pair, as JavaScript can put into data, has no UTF-8 but an escape.
    encoded = text.encode(errors="backslashreplace")
    size = len(encoded)
    if size > FRAME_BYTES_MAX:
        raise ApoloError("tooLarge", f"the message has {size} bytes as JSON; the maximum is {FRAME_BYTES_MAX}")
    return encoded.decode()


class Connection:
    """A connection to a node that is made again whenever it ends, with the requests that wait for an answer."""

    def __init__(
        self,
        url: str | None,
        token: str | None,
        token_file: str | os.PathLike[str] | None,
        greet: Callable[[], None],
        hear: Callable[[Frame, Send], None],
        has_batches: bool = False,
    ) -> None:
        """`greet` is called on each new connection. `hear` gets the frames that answer no request, and a function that
        answers on the connection that brought them. With `has_batches`, each line of a WebSocket message is a frame."""
        self._url = url or os.environ.get("APOLO_BOT_URL") or URL_DEFAULT
        self._greet = greet
        self._hear = hear
        self._has_batches = has_batches
        # The node is about to stop, so requests wait for the next connection.
        self._is_leaving = False
        if not token and not token_file:
            token = os.environ.get("APOLO_BOT_TOKEN")
            token_file = os.path.expanduser(os.environ.get("APOLO_BOT_TOKEN_FILE", ""))
        if not token and not token_file:
            help = "set APOLO_BOT_TOKEN, or APOLO_BOT_TOKEN_FILE to the path of bot.token in the node's data directory"
            raise ApoloError("noToken", help)
        self._token = token
        self._token_file = token_file
        self._outbox: Outbox | None = None
        self._asked: dict[int, Asked] = {}
        self._ids = itertools.count(1)
        self._connected = asyncio.Event()
        self._stopping = asyncio.Event()
        self._is_over = False
        self._watch = BlockWatch()
        # How many connections have ended.
        self.ended = 0
        self._running: asyncio.Task[None] | None = None

    async def open(self) -> None:
        """Returns once connected. Raises if the node refuses this client for good, for example because of its token."""
        self._running = asyncio.create_task(self._run())
        connected = asyncio.create_task(self._connected.wait())
        try:
            await asyncio.wait({self._running, connected}, return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            self._running.cancel()
            raise
        finally:
            connected.cancel()
        if self._running.done():
            self._running.result()

    async def ask(self, frame: Frame, timeout: float = 30.0, repeats: bool = False, changes: bool = False) -> Frame:
        """Sends a request and returns the frame that answers it. While there is no connection, the request waits."""
        if self._is_over:
            raise ApoloError("closed", "the client was closed")
        if len(self._asked) >= ASKED_MAX:
            message = f"{ASKED_MAX} requests wait for an answer, which is the maximum; await some before you send more"
            raise ApoloError("overloaded", message)
        id = next(self._ids)
        answer: asyncio.Future[Frame] = asyncio.get_running_loop().create_future()
        asked = self._asked[id] = Asked(encode({**frame, "id": id}), answer, repeats, changes)
        try:
            self._send(asked)
            await asyncio.wait({answer}, timeout=timeout)
            if asked.is_sent and not answer.done():
                await asyncio.wait({answer}, timeout=GRACE)
        finally:
            del self._asked[id]
        if answer.done():
            return answer.result()
        if asked.is_sent:
            message = f"no answer came within {timeout:g} s; the request may have been handled"
            raise in_doubt("timedOut", message)
        message = f"there was no connection to {self._url} for {timeout:g} s; nothing was sent"
        raise asked.refusal(ApoloError("notConnected", message))

    def tell(self, frame: Frame) -> None:
        """Sends a frame if there is a connection."""
        if self._outbox:
            self._outbox.put_nowait(encode(frame))

    def stop_reconnecting(self) -> None:
        self._stopping.set()

    async def wait_closed(self) -> None:
        if self._running:
            await asyncio.shield(self._running)

    async def close(self) -> None:
        self.stop_reconnecting()
        if self._outbox:
            self._outbox.put_nowait(None)
        await self.wait_closed()

    async def _run(self) -> None:
        failures = 0
        watching = asyncio.create_task(self._watch.run())
        try:
            while not self._stopping.is_set():
                began = time.monotonic()
                reason = await self._connect()
                if self._stopping.is_set():
                    break
                if time.monotonic() - began > RETRY_MAX:
                    failures = 0
                wait = min(RETRY_MIN * 2.0**failures, RETRY_MAX) * random.uniform(0.5, 1)
                failures = min(failures + 1, FAILURES_MAX)
                log.warning("no connection to %s: %s; trying again in %.1f s", self._url, reason, wait)
                with contextlib.suppress(asyncio.TimeoutError):
                    await asyncio.wait_for(self._stopping.wait(), wait)
        finally:
            watching.cancel()
            self._is_over = True
            for asked in self._asked.values():
                settle(asked, asked.refusal(ApoloError("closed", "the client was closed before the request was sent")))

    async def _connect(self) -> str:
        """One connection, from its beginning to its end, and why it has ended."""
        try:
            # A file is read each time: its token may have been replaced.
            token = self._token or Path(self._token_file or "").read_text(encoding="utf-8")
        except OSError as error:
            return f"the token can't be read: {error}"
        headers = {"Authorization": f"Bearer {token.strip()}"}
        try:
            async with connect(
                self._url,
                additional_headers=headers,
                compression=None,
                max_size=RECEIVED_BYTES_MAX,
                open_timeout=HANDSHAKE_MAX,
                proxy=None,
            ) as socket:
                return await self._serve(socket)
        except InvalidStatus as refused:
            status, reason = refused.response.status_code, str(refused)
            with contextlib.suppress(ValueError, KeyError, TypeError):
                body = json.loads(refused.response.body or b"")
                reason = body["error" if "error" in body else "message"]
            if status in REFUSED_FOR_GOOD and not self._connected.is_set():
                raise ApoloError("refused", reason) from None
            return reason
        except (InvalidHandshake, OSError, asyncio.TimeoutError) as error:
            return str(error) or type(error).__name__

    async def _serve(self, socket: ClientConnection) -> str:
        outbox: Outbox = asyncio.Queue()
        writing = asyncio.create_task(write(socket, outbox))

        def send(frame: Frame) -> None:
            if self._outbox is outbox:
                outbox.put_nowait(encode(frame))

        reason = "the client stopped"
        lines: deque[str] = deque()
        try:
            while True:
                if not lines:
                    text = await socket.recv(decode=True)
                    lines.extend(text.split("\n") if self._has_batches else [text])
                frame = decode(lines.popleft())
                if "type" not in frame:
                    return "it answers like Discord's gateway: this is the wrong port"
                if frame["type"] != "hello":
                    self._receive(frame, send)
                elif self._stopping.is_set():
                    return reason
                else:
                    self._outbox = outbox
                    self._is_leaving = False
                    waiting = list(self._asked.values())
                    self._greet()
                    for asked in waiting:
                        self._send(asked)
                    self._connected.set()
        except ConnectionClosed as closed:
            reason = self._watch.reason() or str(closed)
            return reason
        finally:
            self._outbox = None
            self.ended += 1
            writing.cancel()
            self._lose_sent(reason)

    def _receive(self, frame: Frame, send: Send) -> None:
        kind, asked = frame["type"], self._asked.get(frame.get("id", 0))
        if kind == "leaving":
            self._is_leaving = True
            send({"type": "left"})
        elif kind not in ("response", "error"):
            self._hear(frame, send)
        elif kind == "error" and "id" not in frame:
            log.warning("%s", frame["error"]["message"])
        elif kind == "error":
            error = error_from(frame["error"])
            settle(asked, asked.refusal(error) if asked and error.code == "unavailable" else error)
        elif UNREADABLE in frame:
            settle(asked, HandlerError("undecodable", frame[UNREADABLE]))
        else:
            settle(asked, frame)

    def _send(self, asked: Asked) -> None:
        if self._outbox and not self._is_leaving:
            self._outbox.put_nowait(asked.text)
            asked.is_sent = True

    def _lose_sent(self, reason: str) -> None:
        for asked in self._asked.values():
            asked.is_in_doubt |= asked.is_sent and asked.changes
            if asked.repeats:
                asked.is_sent = False
            elif asked.is_sent:
                message = f"the connection ended before the answer came, so the request may have been handled: {reason}"
                settle(asked, in_doubt("disconnected", message))


async def write(socket: ClientConnection, outbox: Outbox) -> None:
    # The reader notices a connection that ends.
    with contextlib.suppress(ConnectionClosed):
        while (text := await outbox.get()) is not None:
            await socket.send(text)
        await socket.close()


def settle(asked: Asked | None, outcome: Frame | ApoloError) -> None:
    if asked is None or asked.answer.done():
        return
    if isinstance(outcome, ApoloError):
        asked.answer.set_exception(outcome)
    else:
        asked.answer.set_result(outcome)

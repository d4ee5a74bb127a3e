from __future__ import annotations

import asyncio
import os
import socket
import time
from collections.abc import AsyncIterator, Awaitable
from dataclasses import dataclass, fields
from types import TracebackType
from typing import Any, Literal, Protocol, TypeVar, Union

from ._errors import ApoloError, ConflictError
from ._options import count, millis

# What a key must hold before a change: "anything", "absent", {"revision": 7} or {"value": "1"}.
Expected = Union[Literal["anything", "absent"], dict[str, Any]]
Bytes = Union[str, bytes]

PAUSE = 1.0

LOCK_TTL = 15.0
# So many times is a lock renewed within its time to live.
RENEWALS = 3
# The holder counts this part less than the node, for clocks that do not run equally fast.
MARGIN = 1 / 16
RENEW_AGAIN = 0.1


class Ask(Protocol):
    def __call__(self, ask: dict[str, Any], timeout: float = ..., repeats: bool = ...) -> Awaitable[dict[str, Any]]: ...


@dataclass(frozen=True)
class Entry:
    key: str
    kind: str
    # Revisions.
    created: int
    modified: int
    # Text, or bytes that are not UTF-8.
    value: Bytes | None = None
    # Of a counter; of a leaderboard, the number of its members.
    number: int | None = None
    # Of a lock.
    holder: str | None = None
    # How long the key still lives, in seconds.
    ttl: float | None = None


@dataclass(frozen=True)
class Change:
    revision: int
    key: str
    # `put`, `count`, `score`, `acquired`, `released`, `deleted` or `expired`.
    change: str
    value: Bytes | None = None
    number: int | None = None
    # The leaderboard's member, or the lock's holder.
    name: str | None = None


@dataclass(frozen=True)
class Score:
    member: str
    score: int


Row = TypeVar("Row", Entry, Change)


def encode(value: Bytes) -> dict[str, str]:
    if isinstance(value, str):
        return {"text": value}
    if isinstance(value, (bytes, bytearray, memoryview)):
        return {"hex": value.hex()}
    raise TypeError(f"a value must be str or bytes, not {type(value).__name__}: use json.dumps(value)")


def decode(value: dict[str, str]) -> Bytes:
    if "text" in value:
        return value["text"]
    data = bytes.fromhex(value["hex"])
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data


def read(row: type[Row], raw: dict[str, Any]) -> Row:
    known: dict[str, Any] = {field.name: raw.get(field.name) for field in fields(row)}
    if raw.get("value") is not None:
        known["value"] = decode(raw["value"])
    if raw.get("ttlMs") is not None:
        known["ttl"] = raw["ttlMs"] / 1000
    return row(**known)


def condition(expected: Expected) -> Expected:
    return {"value": encode(expected["value"])} if isinstance(expected, dict) and "value" in expected else expected


def put_ask(key: str, value: Bytes, ttl: float | None, expected: Expected) -> dict[str, Any]:
    return {"put": {"key": key, "value": encode(value), "ttlMs": millis("ttl", ttl), "expected": condition(expected)}}


def increment_ask(key: str, by: int, ttl: float | None) -> dict[str, Any]:
    return {"increment": {"key": key, "by": by, "ttlMs": millis("ttl", ttl)}}


class Namespace:
    """Key-value data that all nodes share. Times are in seconds."""

    def __init__(self, ask: Ask) -> None:
        self._ask = ask

    async def get(self, key: str) -> str | None:
        """A key's text, or `None`."""
        entry = await self.entry(key)
        value = entry.value if entry else None
        if isinstance(value, bytes):
            raise ApoloError("notText", f"the value of {key!r} is not text; entry() returns its bytes")
        return value

    async def entry(self, key: str) -> Entry | None:
        """All there is about a key, or `None`."""
        data = (await self._ask({"get": {"key": key}}, repeats=True))["data"]
        return read(Entry, data) if data else None

    async def list(self, prefix: str = "") -> AsyncIterator[Entry]:
        """The entries whose keys begin with `prefix`, in order."""
        after = None
        while True:
            page = await self._ask({"list": {"prefix": prefix, "after": after, "most": 1000}}, repeats=True)
            for raw in page["data"]:
                yield read(Entry, raw)
            after = page.get("next")
            if after is None:
                return

    async def put(self, key: str, value: Bytes, *, ttl: float | None = None, expected: Expected = "anything") -> int:
        """Returns the new revision."""
        return int((await self._ask(put_ask(key, value, ttl, expected)))["data"]["revision"])

    async def delete(self, key: str, *, expected: Expected = "anything") -> bool:
        """Returns whether there was such a key."""
        answer = await self._ask({"delete": {"key": key, "expected": condition(expected)}})
        return answer["data"]["revision"] is not None

    async def increment(self, key: str, by: int = 1, *, ttl: float | None = None) -> int:
        """Adds to a counter and returns the new count. The `ttl` counts from the first increment."""
        return int((await self._ask(increment_ask(key, by, ttl)))["data"]["number"])

    async def watch(self, prefix: str = "") -> AsyncIterator[Change]:
        """Changes of keys that begin with `prefix`, from now on."""
        start = None
        while True:
            try:
                data = (await self._ask({"watch": {"prefix": prefix, "from": start}}, repeats=True))["data"]
            except ApoloError as error:
                if error.code not in ("unavailable", "notConnected"):
                    raise
                await asyncio.sleep(PAUSE)
                continue
            start = data["next"]
            for raw in data["changes"]:
                yield read(Change, raw)

    def leaderboard(self, key: str) -> Leaderboard:
        return Leaderboard(self._ask, key)

    async def lock(self, key: str, *, ttl: float = LOCK_TTL) -> Lock:
        """Takes a lock, or raises a `ConflictError` if it is taken."""
        holder = f"{socket.gethostname()}-{os.urandom(8).hex()}"
        asked = time.monotonic()
        answer = await self._ask({"acquire": {"key": key, "holder": holder, "ttlMs": millis("ttl", ttl)}})
        return Lock(self._ask, key, ttl, answer["data"]["token"], asked)


class Leaderboard:
    def __init__(self, ask: Ask, key: str) -> None:
        self._ask = ask
        self._key = key

    async def add(self, member: str, points: int) -> int:
        """Returns the new score."""
        return int((await self._change(member, {"add": points}))["number"])

    async def set(self, member: str, score: int) -> None:
        await self._change(member, {"set": score})

    async def remove(self, member: str) -> None:
        await self._change(member, "remove")

    async def top(self, most: int = 10) -> list[Score]:
        """The highest scores."""
        count("most", most)
        scores: list[Score] = []
        after = None
        while True:
            top = {"key": self._key, "most": min(most - len(scores), 1000), "after": after}
            page = await self._ask({"top": top}, repeats=True)
            scores += [Score(**score) for score in page["data"]]
            after = page.get("next")
            if after is None or len(scores) >= most:
                return scores

    async def _change(self, member: str, change: dict[str, int] | str) -> dict[str, Any]:
        answer = await self._ask({"score": {"key": self._key, "member": member, "change": change}})
        data: dict[str, Any] = answer["data"]
        return data


class Lock:
    """A lock that is renewed until it is released. If the process dies, it is free again after its `ttl`.

    `token` grows each time the lock is taken. Send it along when you write to another system.
    """

    def __init__(self, ask: Ask, key: str, ttl: float, token: int, asked: float) -> None:
        self.token = token
        self._ask = ask
        self._key = key
        self._ttl = ttl
        self._until = self._end(asked)
        self._renewing = asyncio.create_task(self._renew(asked))

    @property
    def is_held(self) -> bool:
        """Whether this process still has the lock."""
        return time.monotonic() < self._until

    async def release(self) -> None:
        self._renewing.cancel()
        self._until = 0.0
        try:
            await self._ask({"release": {"key": self._key, "token": self.token}})
        except ConflictError:
            pass  # Its time was over already.

    async def __aenter__(self) -> Lock:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.release()

    def _end(self, asked: float) -> float:
        return asked + self._ttl * (1 - MARGIN)

    async def _renew(self, asked: float) -> None:
        # This counts from the last request, so a slow answer does not delay the next one.
        due = asked + self._ttl / RENEWALS
        while self.is_held:
            await asyncio.sleep(max(due - time.monotonic(), 0))
            asked = time.monotonic()
            renew = {"key": self._key, "token": self.token, "ttlMs": millis("ttl", self._ttl)}
            try:
                await self._ask({"renew": renew}, timeout=max(self._until - asked, 0), repeats=True)
                self._until = self._end(asked)
                due = asked + self._ttl / RENEWALS
            except ConflictError:
                self._until = 0.0
            except ApoloError:
                due = time.monotonic() + RENEW_AGAIN

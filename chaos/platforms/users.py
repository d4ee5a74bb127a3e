"""The simulated Discord, and users who send the bot five commands and five messages a second."""

import itertools
import json
import threading
import time
import urllib.request
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from shell import require, start, until

PORT = 19900
# By name, so that the static binary must resolve one.
API = f"http://discord:{PORT}/api/v10"


@dataclass
class Pong:
    at: float
    is_in_time: bool
    version: str
    host: str
    start_seconds: float


@dataclass
class Outcome:
    commands: int
    failed: int
    messages: int
    lost: int
    identifies: int
    silence_seconds: float

    def __str__(self) -> str:
        return (
            f"{self.failed} of {self.commands} commands failed, {self.lost} of {self.messages} messages lost, "
            f"{self.identifies} identifies, longest silence {self.silence_seconds:.1f} s"
        )


class Users:
    def __init__(self, binary: Path, address: str, work: Path):
        self.url = f"http://{address}:{PORT}/simulator"
        self.http = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        self.commands: list[str] = []
        self.messages: list[str] = []
        self.pongs: dict[str, Pong] = {}
        self.echoes: dict[str, float] = {}
        options = f"--host {address} --host-name discord --port {PORT} --shards 6 --guilds 12 --event-rate 0"
        self.simulator = start(f"exec {binary} simulate {options} --tiny-guilds", work / "discord.log")

    def arrive(self) -> None:
        until("the bot registers its command", lambda: self.ask("chat/state")["commands"])
        for job in (self.talk, self.listen):
            threading.Thread(target=job, daemon=True).start()
        self.await_answer()

    def await_answer(self) -> Pong:
        """Waits until a command that is sent from now on is answered in time."""
        first = len(self.commands)
        until("the bot answers", lambda: self.in_time(self.commands[first:]))
        return self.in_time(self.commands[first:])[-1]

    def begin(self) -> None:
        self.await_answer()
        self.began = len(self.commands), len(self.messages), self.ask("truth")["identifies_accepted"]
        self.await_answer()

    def end(self) -> Outcome:
        """What has happened since `begin`."""
        self.await_answer()
        commands, messages = self.commands[self.began[0] :], set(self.messages[self.began[1] :])
        for _ in range(30):
            time.sleep(3)
            if messages <= self.echoes.keys():
                break
        require(messages, "the users have sent no message")
        # Messages count too: the chat has one user, whose further commands are refused while one is held.
        times = [self.pongs[it].at for it in commands if it in self.pongs]
        times += [self.echoes[it] for it in messages if it in self.echoes]
        return Outcome(
            commands=len(commands),
            failed=len(commands) - len(self.in_time(commands)),
            messages=len(messages),
            lost=len(messages - self.echoes.keys()),
            identifies=self.ask("truth")["identifies_accepted"] - self.began[2],
            silence_seconds=max(later - earlier for earlier, later in itertools.pairwise(sorted(times))),
        )

    def in_time(self, commands: list[str]) -> list[Pong]:
        return [self.pongs[it] for it in commands if it in self.pongs and self.pongs[it].is_in_time]

    def talk(self) -> None:
        for number in itertools.count():
            self.commands.append(self.ask("say", command="ping", wait_ms=0, quiet_ms=0)["id"])
            self.ask("say", content=f"!echo {number}", wait_ms=0, quiet_ms=0)
            self.messages.append(f"echo {number}")
            time.sleep(0.2 - time.monotonic() % 0.2)

    def listen(self) -> None:
        revision = 0
        while True:
            state = self.ask(f"chat/state?revision={revision}")
            revision = state["revision"]
            for entry in (it for it in state["entries"] if it["kind"] in ("message", "edit")):
                match entry["data"].get("content", "").split():
                    case ["echo", number]:
                        self.echoes.setdefault(f"echo {number}", entry["at"] / 1000)
                    case ["pong", version, host, seconds] if entry["is_by_token"]:
                        pong = Pong(entry["at"] / 1000, entry["after_ms"] <= 3000, version, host, float(seconds))
                        self.pongs.setdefault(entry["turn"], pong)
            time.sleep(0.5)

    def ask(self, path: str, **body: object) -> Any:
        with self.http.open(f"{self.url}/{path}", json.dumps(body).encode() if body else None, timeout=30) as response:
            return json.load(response)

"""A node with a simulated Discord, which tests can kill."""

from __future__ import annotations

import asyncio
import os
import random
import socket
import tempfile
from pathlib import Path

APOLO = os.environ.get("APOLO", str(Path(__file__).parents[3] / "target/debug/apolo"))

# Below the ports that the system gives to outgoing connections.
PORTS = range(20_000, 32_000)


def free_address() -> str:
    while True:
        address = ("127.0.0.1", random.choice(PORTS))
        with socket.socket() as listener:
            try:
                listener.bind(address)
                return f"{address[0]}:{address[1]}"
            except OSError:
                continue


class Node:
    """Two shards with forty guilds. It keeps its data when it is killed."""

    def __init__(self) -> None:
        self._directory = tempfile.TemporaryDirectory()
        http, bots = free_address(), free_address()
        self.options = {"url": f"ws://{bots}/bot/v1", "token": "simulated"}
        self._arguments = ["dev", "--shards=2", "--guilds=40", "--event-rate=50", "--wait-for=bot"]
        self._arguments += [f"--http-addr={http}", f"--quic-addr={http}", f"--bot-addr={bots}", "--gateway-addr=none"]
        self._arguments += ["--data-dir", self._directory.name]

    async def start(self) -> None:
        quiet = {"stdin": asyncio.subprocess.DEVNULL, "stderr": asyncio.subprocess.DEVNULL}
        self._process = await asyncio.create_subprocess_exec(
            APOLO, *self._arguments, env={}, stdout=asyncio.subprocess.PIPE, **quiet
        )
        while line := await self._process.stdout.readline():
            if line.startswith(b"ready "):
                # So that the node never waits for a reader.
                self._reading = asyncio.create_task(self._process.stdout.read())
                return
        raise RuntimeError("apolo has ended")

    async def command(self, *words: str) -> str:
        """Runs a command of apolo against this node, and returns what it prints."""
        env = {"APOLO_DATA_DIR": self._directory.name}
        process = await asyncio.create_subprocess_exec(APOLO, *words, env=env, stdout=asyncio.subprocess.PIPE)
        printed, _ = await process.communicate()
        assert process.returncode == 0, words
        return printed.decode()

    async def kill(self) -> None:
        """With `kill -9`."""
        self._process.kill()
        await self._process.wait()

    async def remove(self) -> None:
        await self.kill()
        self._directory.cleanup()

"""Runs other programs, and turns their failures into messages for the maintainer."""

import shlex
import subprocess
from pathlib import Path


class Failed(Exception):
    """The release can't go on. The text says why."""


class CommandFailed(Failed):
    """A program has ended with an error."""

    def __init__(self, command: list[str], output: str) -> None:
        super().__init__(f"`{shlex.join(command)}` failed:\n{output.strip()}")
        self.output = output


def run(command: list[str], folder: Path | None = None, *, may_ask: bool = False) -> str:
    """Returns the standard output. `may_ask` leaves it on the terminal, which npm needs to ask for a second factor."""
    try:
        ended = subprocess.run(
            command, cwd=folder, stdout=None if may_ask else subprocess.PIPE, stderr=subprocess.PIPE, text=True
        )
    except FileNotFoundError:
        raise Failed(f"{command[0]} is not installed") from None
    output = ended.stdout or ""
    if ended.returncode != 0:
        raise CommandFailed(command, output + ended.stderr)
    return output

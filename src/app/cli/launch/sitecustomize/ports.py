"""Reports the bot's ports, and has the node leave one that the bot wants."""

from __future__ import annotations

import os

from .reports import report_of_process
from .wrappers import replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import ModuleType
    from typing import Any


def follow_ports(module: ModuleType) -> None:
    """Reports which ports the bot gets. Before it binds one of apolo's default ports, that node is asked to move."""
    from errno import EADDRINUSE

    bind = module.socket.bind

    @replaces(module.socket, "bind")
    def free_and_bind(self: Any, address: Any) -> None:
        port = address[1] if isinstance(address, tuple) and len(address) > 1 else None
        if not port or self.type != module.SOCK_STREAM:
            bind(self, address)
            return
        if port in (3000, 3001):
            free_port(port)
        try:
            bind(self, address)
        except OSError as error:
            if error.errno == EADDRINUSE:
                report_of_process(f"refused-{port}")
            raise
        report_of_process(f"listens-{port}")


def free_port(port: object) -> None:
    from subprocess import run

    try:
        command = [os.environ["APOLO_EXECUTABLE"], "exec", f"--free-port={port}"]
        moved = int(run(command, capture_output=True, check=False).stdout)
        url = os.environ["APOLO_BOT_URL"]
        os.environ["APOLO_BOT_URL"] = url.replace(f"//127.0.0.1:{port}/", f"//127.0.0.1:{moved}/")
    except (KeyError, OSError, ValueError):
        pass  # The port may be free anyway.

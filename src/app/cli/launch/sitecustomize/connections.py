"""Follows the gateway connections.

- It tells the node when the client is ready for events.
- It tells the node when the bot ends on purpose, so that its last events do not come again.
- It notes each event before its handlers run, so that one on which the bot hangs does not come again.
"""

from __future__ import annotations

import os
import sys

from .environment import START_ID
from .exits import exit_hooks, is_exiting
from .readiness import connecting
from .reports import note_event
from .wrappers import replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import ModuleType
    from typing import Any

# The beginning of an event from a node, which is readable even with compression, and the most bytes that it has.
EVENT_HEAD = r'\{"t":"\w+","s":(\d+),"op":0,'
HEAD_BYTES = 128
DISPATCH_FILE = r'"dispatched":"([^"]*/apolo-dispatched-\w+)"'
READY_REPORT = b'{"op":100,"d":null}'
# After the usual code 1000, the node would count the events that a crashing bot has read as handled.
CLOSED_BY_CRASH = 4000


class Connection:
    """How far the bot has come on a gateway connection."""

    def __init__(self, transport: Any) -> None:
        self.transport = transport
        self.process = os.getpid()
        # The sequence numbers of the last event that the library has got, and of the last whose handlers have started.
        self.received = self.started = 0
        # False while the library works on a message, and after it has failed on one.
        self.is_reading = False
        # The whole bot may run in an `except` block.
        self.earlier_error = sys.exc_info()[1]
        self.dispatch_file: int | None = None

    def open_dispatch_file(self, path: str) -> None:
        """See `proxy/supervised/dispatched.rs`."""
        from weakref import finalize

        try:
            self.dispatch_file = os.open(path, os.O_WRONLY)
            finalize(self, os.close, self.dispatch_file)
        except OSError:
            pass  # The bot works without the file.

    def is_crashing(self) -> bool:
        """Whether the caller runs because of an error, as in `except Exception: sys.exit(1)`."""
        error = sys.exc_info()[1] or getattr(sys, "last_value", None)
        while error is not None and not isinstance(error, Exception):
            error = error.__context__
        return not self.is_reading or error not in (None, self.earlier_error)

    def start(self, sequence: int) -> None:
        if not is_exiting():
            self.started = sequence
        if self.dispatch_file is not None:
            try:
                os.pwrite(self.dispatch_file, sequence.to_bytes(8, "little"), 0)
            except OSError:
                self.dispatch_file = None

    def report_ready(self) -> None:
        readiness = connecting.get()
        if readiness and readiness.is_starting:
            readiness.hooks.append(lambda: self.send(READY_REPORT))
        else:
            self.send(READY_REPORT)

    def announce_end(self, sequence: int) -> None:
        """Says that the events up to `sequence` are handled."""
        if not self.is_crashing():
            self.send(b'{"op":1,"d":%d,"ends":true}' % sequence)

    def send(self, text: bytes) -> None:
        if self.process != os.getpid() or self.transport.is_closing():
            return
        try:
            # A text frame with a mask of zeros. aiohttp would need the event loop, which may never run again.
            self.transport.write(bytes([0x81, 0x80 | len(text), 0, 0, 0, 0]) + text)
        except (OSError, RuntimeError):
            pass  # The node treats this like any other broken connection.


def follow_connections(module: ModuleType) -> None:
    """Follows aiohttp's WebSockets that lead to a node, and announces that the process is ready or ends."""
    import atexit
    import re
    from asyncio import get_running_loop
    from weakref import WeakKeyDictionary

    connections: WeakKeyDictionary[Any, Connection] = WeakKeyDictionary()
    receive, close = module.ClientWebSocketResponse.receive, module.ClientWebSocketResponse.close
    event_head = re.compile(EVENT_HEAD)

    @replaces(module.ClientWebSocketResponse, "receive")
    async def receive_and_note(socket: Any, *args: Any, **options: Any) -> Any:
        connection = connections.get(socket)
        if connection:
            connection.is_reading = True
        message = await receive(socket, *args, **options)
        head = str(message.data[:HEAD_BYTES]) if isinstance(message.data, (str, bytes)) else ""
        if connection:
            connection.is_reading = False
            event = event_head.search(head)
            if event:
                note_event()
                connection.received = int(event[1])
                # This runs just ahead of the tasks that the library now creates for the event.
                get_running_loop().call_soon(connection.start, connection.received)
        elif '"_trace":["apolo"]' in head:
            connections[socket] = Connection(socket._writer.transport)
            file = re.search(DISPATCH_FILE, str(message.data))
            if file and START_ID:
                connections[socket].open_dispatch_file(file[1])
            # An older node would close the connection on a report.
            if '"awaits_ready":true' in head:
                connections[socket].report_ready()
        return message

    @replaces(module.ClientWebSocketResponse, "close")
    async def announce_and_close(socket: Any, *, code: int = 1000, **options: Any) -> Any:
        connection = connections.pop(socket, None)
        # With another code, the library means to resume.
        if connection and code in (1000, 1001):
            connection.announce_end(connection.started if is_exiting() else connection.received)
            code = CLOSED_BY_CRASH if connection.is_crashing() else code
        return await close(socket, code=code, **options)

    def on_exit() -> None:
        for connection in list(connections.values()):
            connection.announce_end(connection.started)

    atexit.register(on_exit)
    exit_hooks.append(on_exit)

"""apolo has Python load this file before the bot, in every process.

- It sends requests for Discord's REST API and gateway to the node at APOLO_GATEWAY_URL, and changes no other request.
  discord.py, its forks and hikari all use aiohttp. A request gets the node's address before aiohttp connects, so the
  `Host` header names the node.
- It gives discord.py and its forks the shard in APOLO_BOT_SHARD.
- It removes the libraries' own pauses between identifies, because the node has no limit on them.
- It tells the node which start and process a client belongs to, and when it is ready for events.
- It tells the node when the bot ends on purpose, so that its last events do not come again.
- It notes each event before its handlers run, so that one on which the bot hangs does not come again.
- It reports the bot's ports, its launcher, the files that it writes or holds in memory, messages that answer no event,
  and an error of its ready listeners. In a deploy, it halts the new process at a file or port of the old one. See
  `supervise/reports.rs`.
"""

from __future__ import annotations

import os
import sys
from contextvars import ContextVar
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import module_from_spec
from time import monotonic

# Every Python process loads this file, and importing `typing` would slow their start.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from types import ModuleType
    from typing import Any

FOLDER = os.path.dirname(os.path.abspath(__file__))
NODE_URL = os.environ.get("APOLO_GATEWAY_URL")
BOT_SHARD = os.environ.get("APOLO_BOT_SHARD")
START_ID = os.environ.get("APOLO_START_ID")
REST_HOST = r"((canary|ptb)\.)?discord(app)?\.com"
GATEWAY_HOST = r"gateway(-[a-z0-9-]+)?\.discord\.gg"
# The beginning of an event from a node, which is readable even with compression, and the most bytes that it has.
EVENT_HEAD = r'\{"t":"\w+","s":(\d+),"op":0,'
HEAD_BYTES = 128
DISPATCH_FILE = r'"dispatched":"([^"]*/apolo-dispatched-\w+)"'
READY_REPORT = b'{"op":100,"d":null}'
# Some ready listeners never end.
READY_SECONDS_MAX = 5.0
READY_POLL_SECONDS = 0.01
# The errors of a ready listener that show broken code. A parser's subclass of `SyntaxError` does not.
CODE_ERRORS = {
    *("ImportError", "ModuleNotFoundError", "ExtensionNotFound"),
    *("SyntaxError", "IndentationError", "TabError"),
    *("NameError", "UnboundLocalError"),
}
# After the usual code 1000, the node would count the events that a crashing bot has read as handled.
CLOSED_BY_CRASH = 4000
ALIVE_EVERY_SECONDS = 2.0
# The libraries' default pause between identifies.
PAUSE_SECONDS = 5.0
# As many buckets as a bot can have shards, so that no shard waits for another.
BUCKETS = 4096
# The most written files that a process reports.
WRITES_MAX = 1000
# The most files whose last reading it remembers. A bot reads its data early.
READS_MAX = 10_000
# A bot that replaces a file this long after it has read it holds the file in memory.
HELD_AFTER_SECONDS = 5.0
# An interaction's webhook has a longer token.
POST_PATH = r"/api/(v\d+/)?(channels/\d+/messages|webhooks/\d+/[\w-]{1,100})"
# A message that is posted this long after the last event is probably no answer.
UNPROMPTED_AFTER_SECONDS = 2.0
UNPROMPTED_EVERY_SECONDS = 1.0

reported: set[str] = set()
# The paths and ports that a deploy's old process holds.
reserved: list[str] = []
# When each file was last read.
read_at: dict[str, float] = {}
# When each event loop that has had a connection has last run.
alive_at: dict[Any, float] = {}
exit_hooks: list[Callable[[], None]] = []
unprompted_from = 0.0


class Readiness:
    """A client of a known library is starting until the listeners of its first ready event have finished."""

    def __init__(self) -> None:
        self.is_starting = True
        # The tasks of the ready listeners.
        self.tasks: list[Any] = []
        self.hooks: list[Callable[[], None]] = []

    def watch_tasks(self) -> None:
        """Polls, because the library may create more tasks, and because the bot would see a task that waits."""
        from asyncio import get_running_loop

        loop = get_running_loop()
        deadline = loop.time() + READY_SECONDS_MAX

        def check() -> None:
            self.tasks = [task for task in self.tasks if task and not task.done()]
            if self.tasks and loop.time() < deadline:
                loop.call_later(READY_POLL_SECONDS, check)
            elif not is_exiting():
                self.is_starting, self.tasks = False, []
                while self.hooks:
                    self.hooks.pop()()

        loop.call_later(READY_POLL_SECONDS, check)


# That of the client which the present task connects. A process can have several.
connecting: ContextVar[Readiness | None] = ContextVar("apolo", default=None)


class AdaptOnImport:
    """An import hook that changes some modules once the program has imported them. Most processes never do."""

    def __init__(self, adapters: dict[str, Callable[[ModuleType], None]]) -> None:
        self.adapters = adapters

    def find_spec(self, name: str, path: Any = None, target: ModuleType | None = None) -> ModuleSpec | None:
        if name not in self.adapters:
            return None
        later = sys.meta_path[sys.meta_path.index(self) + 1 :]
        specs = (finder.find_spec(name, path, target) for finder in later if hasattr(finder, "find_spec"))
        spec: Any = next(filter(None, specs), None)
        if spec is None or not hasattr(spec.loader, "exec_module"):
            return None
        execute = spec.loader.exec_module

        def execute_and_adapt(module: ModuleType) -> None:
            execute(module)
            # The loader of a zip file serves all its modules.
            if module.__name__ == name:
                self.adapters[name](module)

        spec.loader.exec_module = execute_and_adapt
        return spec  # type: ignore[no-any-return]


def redirect(module: ModuleType) -> None:
    """Changes aiohttp's `ClientRequest`, which is behind every request and every WebSocket."""
    node = module.URL(NODE_URL)
    initialize = module.ClientRequest.__init__

    def initialize_for_node(self: Any, method: str, url: Any, *args: Any, **options: Any) -> None:
        headers = options.get("headers") or {}
        if goes_to_node(node, url, is_websocket="Upgrade" in headers):
            url = module.URL(f"{node.origin()}{url.raw_path_qs}", encoded=True)
            if "Upgrade" in headers and not url.path.startswith("/apolo/"):
                if START_ID:
                    url = url.update_query(apolo_start=START_ID, **name_process())
                readiness = connecting.get()
                if readiness and readiness.is_starting:
                    url = url.update_query(apolo_starting=1)
            note_post(method, url.raw_path)
            # These were chosen for a connection to Discord.
            headers.pop("Host", None)
            options["proxy"] = None
        initialize(self, method, url, *args, **options)

    module.ClientRequest.__init__ = initialize_for_node


def name_process() -> dict[str, object]:
    """Lets the node tell a child's replacement from a second client. No thread replaces another, so all are 0."""
    from zlib import crc32

    entry = os.fsencode(getattr(sys.modules.get("__main__"), "__file__", None) or "")
    return {"apolo_pid": os.getpid(), "apolo_thread": 0, "apolo_entry": f"{crc32(entry):08x}"}


def goes_to_node(node: Any, url: Any, is_websocket: bool) -> bool:
    """Whether a request belongs to the node. If so, `apolo exec` is told of it."""
    from re import fullmatch

    host = url.host or ""
    is_node = (host, url.port) == (node.host, node.port)
    if is_websocket:
        # A node behind a TLS proxy may call itself ws://HOST, which must not send the token to port 80.
        is_node_without_port = host == node.host and url.is_default_port() and url.path == "/" and "v" in url.query
        goes = is_node or is_node_without_port or bool(fullmatch(GATEWAY_HOST, host))
    else:
        goes = (is_node or bool(fullmatch(REST_HOST, host))) and url.raw_path.startswith("/api/")
    if goes:
        report("gateway" if is_websocket else "rest")
    if goes and is_websocket:
        report_of_process("writes")
    if goes and is_websocket and os.environ.get("APOLO_ALIVE_DIR"):
        report_life()
    if goes and is_websocket and BOT_SHARD:
        # Under `--bot-shards`, only the first process should connect.
        report_of_process(f"connects-{os.getpid()}")
        if os.environ.get("APOLO_FIRST_PROCESS") not in (None, str(os.getpid())):
            report_of_process("launched")
    return goes


def mark_first_process() -> None:
    """The first process that runs the bot's own code leaves its id to its children. Tools such as poetry do not."""
    script, words = sys.argv[0], getattr(sys, "orig_argv", None)
    if script == "-m" and words:
        script = words[-len(sys.argv)].replace(".", "/")
    is_tool = any(part.startswith(".") or part == "bin" for part in os.path.relpath(script or ".").split("/"))
    if not is_tool and (os.path.exists(script) or os.path.exists(f"{script}.py")):
        os.environ.setdefault("APOLO_FIRST_PROCESS", str(os.getpid()))


def adapt_discord_py(library: ModuleType) -> None:
    assign_shard(library)
    remove_pause(library)
    watch_on_ready(library)


def watch_on_ready(library: ModuleType) -> None:
    """Each listener, also that of a cog, gets its task from `_schedule_event`."""
    from functools import wraps
    from weakref import WeakKeyDictionary

    # Each client has its own `HTTPClient`.
    clients: WeakKeyDictionary[Any, Readiness] = WeakKeyDictionary()

    def connect(http: Any, *_: Any, **options: Any) -> None:
        connecting.set(clients.setdefault(http, Readiness()))

    def starting(client: Any) -> Readiness | None:
        readiness = clients.get(client.http) if hasattr(client, "http") else None
        return readiness if readiness and readiness.is_starting else None

    try:
        dispatch, schedule = library.Client.dispatch, library.Client._schedule_event
        before(library.http.HTTPClient, "ws_connect", connect)
    except AttributeError:
        return

    @wraps(dispatch)
    def watch_and_dispatch(*args: Any, **options: Any) -> Any:
        readiness = args[1:2] == ("ready",) and starting(args[0])
        if readiness:
            readiness.watch_tasks()
        return dispatch(*args, **options)

    @wraps(schedule)
    def schedule_and_note(*args: Any, **options: Any) -> Any:
        readiness = args[2:3] == ("on_ready",) and starting(args[0])
        if not readiness:
            return schedule(*args, **options)
        task = schedule(args[0], with_failure_report(args[1]), *args[2:], **options)
        readiness.tasks.append(task)
        return task

    library.Client.dispatch, library.Client._schedule_event = watch_and_dispatch, schedule_and_note


def with_failure_report(listener: Any) -> Any:
    """The library catches the listener's error, and the bot may handle it."""

    async def run(*args: Any, **options: Any) -> Any:
        try:
            return await listener(*args, **options)
        except Exception as error:
            report_failure(error)
            # The bot's log should not show this function.
            error.__traceback__ = error.__traceback__ and error.__traceback__.tb_next
            raise

    return run


def report_failure(error: BaseException) -> None:
    """Reports only the type of a ready listener's error, because its message may hold a secret."""
    causes = [error]
    while causes[-1].__cause__ and causes[-1].__cause__ not in causes:
        causes.append(causes[-1].__cause__)
    names = [type(it).__name__ for it in causes]
    broken = [it for it in names if it in CODE_ERRORS]
    report_of_process(f"broken-{broken[-1]}" if broken else f"raised-{names[-1]}")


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
    from functools import wraps

    pause: Any = getattr(getattr(library, "Client", None), "before_identify_hook", None)
    launch: Any = getattr(getattr(library, "AutoShardedClient", None), "launch_shard", None)
    code = getattr(pause, "__code__", None)
    if not launch or not code or code.co_names != ("asyncio", "sleep") or "initial" not in code.co_varnames:
        return
    identified_at: dict[int | None, float] = {}

    @wraps(pause)
    async def pause_for_repeats(client: Any, shard_id: int | None, *, initial: bool = False) -> None:
        # Nothing else slows down a shard that has to identify again and again.
        is_repeat = shard_id in identified_at and monotonic() < identified_at[shard_id] + PAUSE_SECONDS
        await pause(client, shard_id, initial=initial or ("gateway" in reported and not is_repeat))
        identified_at[shard_id] = monotonic()

    @wraps(launch)
    async def launch_until_ready(client: Any, gateway: Any, shard_id: int, **options: Any) -> None:
        await launch(client, gateway, shard_id, **options)
        # The forks call `on_ready` soon after the last launch, even if a shard has no READY. At a cluster's first
        # start, READY follows Discord's schedule, so they need their pause.
        if "gateway" in reported and hasattr(client._connection, "shards_launched"):
            try:
                await client.wait_for("shard_connect", check=lambda it: it == shard_id, timeout=PAUSE_SECONDS)
            except asyncio.TimeoutError:
                pass

    library.Client.before_identify_hook = pause_for_repeats
    library.AutoShardedClient.launch_shard = launch_until_ready


def adapt_hikari(module: ModuleType) -> None:
    """hikari pauses only for lack of buckets. The node's answer has enough, but a REST proxy passes Discord's on."""
    from functools import wraps
    from re import fullmatch

    try:
        rest, start = module.rest_impl.RESTClientImpl, module.GatewayBot.start
        fetch = rest.fetch_gateway_bot_info
    except AttributeError:
        return
    is_default = False

    @wraps(start)
    async def note_and_start(bot: Any, **options: Any) -> None:
        nonlocal is_default
        is_default = options.get("startup_window_delay", PAUSE_SECONDS) == PAUSE_SECONDS
        await start(bot, **options)

    @wraps(fetch)
    async def fetch_with_buckets(client: Any) -> Any:
        gateway = await fetch(client)
        try:
            if is_default and fullmatch(f"wss://{GATEWAY_HOST}/?", gateway.url):
                gateway.session_start_limit.max_concurrency = BUCKETS
        except AttributeError:
            pass  # This version keeps its pauses.
        return gateway

    module.GatewayBot.start, rest.fetch_gateway_bot_info = note_and_start, fetch_with_buckets


def watch_started_event(module: ModuleType) -> None:
    """For this event, hikari's `dispatch` returns one future for all listeners. One task dispatches both events."""
    from functools import wraps

    try:
        dispatch = module.EventManagerBase.dispatch
    except AttributeError:
        return

    @wraps(dispatch)
    def dispatch_and_watch(manager: Any, event: Any, *args: Any, **options: Any) -> Any:
        listeners = dispatch(manager, event, *args, **options)
        readiness = connecting.get()
        if type(event).__name__ == "StartingEvent":
            connecting.set(Readiness())
        elif readiness and type(event).__name__ == "StartedEvent":
            readiness.tasks.append(listeners)
            readiness.watch_tasks()
        elif type(event).__name__ == "ExceptionEvent" and type(event.failed_event).__name__ == "StartedEvent":
            report_failure(event.exception)
        return listeners

    module.EventManagerBase.dispatch = dispatch_and_watch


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
        """Says that the events up to `sequence` are handled. Older nodes see only a heartbeat."""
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


def is_exiting() -> bool:
    """Whether asyncio is cancelling all tasks, so that no further handler starts."""
    return isinstance(sys.exc_info()[1], (SystemExit, KeyboardInterrupt))


def follow_connections(module: ModuleType) -> None:
    """Follows aiohttp's WebSockets that lead to a node, and announces that the process is ready or ends."""
    import atexit
    import re
    from asyncio import get_running_loop
    from weakref import WeakKeyDictionary

    connections: WeakKeyDictionary[Any, Connection] = WeakKeyDictionary()
    receive, close = module.ClientWebSocketResponse.receive, module.ClientWebSocketResponse.close
    event_head = re.compile(EVENT_HEAD)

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

    module.ClientWebSocketResponse.receive = receive_and_note
    module.ClientWebSocketResponse.close = announce_and_close
    atexit.register(on_exit)
    exit_hooks.append(on_exit)


def run_exit_hooks(*args: Any, **options: Any) -> None:
    for hook in exit_hooks:
        hook()


def pass_on_to_children() -> None:
    """Has child processes load this file even if the program sets PYTHONPATH. See `shim.sh`."""
    if "PATH" in os.environ:
        os.environ["PATH"] = with_entry(os.path.join(FOLDER, "bin"), os.environ["PATH"])
    put = os.putenv

    def put_with_folder(name: Any, value: Any) -> None:
        put(name, with_entry(FOLDER, value) if os.fsdecode(name) == "PYTHONPATH" else value)

    os.putenv = put_with_folder


def adapt_subprocess(module: ModuleType) -> None:
    """The same for a child that gets a changed copy of the environment."""
    from functools import wraps

    initialize = module.Popen.__init__

    @wraps(initialize)
    def initialize_with_folder(*args: Any, **options: Any) -> None:
        variables = dict(options.get("env") or {})
        if "APOLO_GATEWAY_URL" in variables and "PYTHONPATH" in variables:
            options["env"] = {**variables, "PYTHONPATH": with_entry(FOLDER, variables["PYTHONPATH"])}
        initialize(*args, **options)

    module.Popen.__init__ = initialize_with_folder


def with_entry(entry: str, search_path: str | bytes) -> str:
    text = os.fsdecode(search_path)
    return text if entry in text.split(":") else ":".join(filter(None, [entry, text]))


def before(owner: Any, name: str, hook: Callable[..., None]) -> None:
    """Calls `hook` with the arguments of each call of a function, ahead of the function."""
    function = getattr(owner, name)

    def hooked(*args: Any, **options: Any) -> Any:
        hook(*args, **options)
        return function(*args, **options)

    setattr(owner, name, hooked)


def report(name: str, variable: str = "APOLO_REPORTS") -> None:
    """Creates an empty file. From these files, apolo explains why a bot has not connected."""
    folder, is_new = os.environ.get(variable), name not in reported
    reported.add(name)
    if not folder or not is_new:
        return
    try:
        open(os.path.join(folder, name), "a" if name == "writes" else "w").close()
    except OSError:
        pass  # The bot works without the file.


def report_life() -> None:
    """For `apolo health --bot`. See `alive.rs`. Clients may have their own event loops, and none may be blocked."""
    from asyncio import get_running_loop

    loop, name = get_running_loop(), f"alive-{os.getpid()}"

    def again() -> None:
        now = alive_at[loop] = monotonic()
        for closed in [it for it in alive_at.copy() if it.is_closed()]:
            alive_at.pop(closed, None)
        if all(now < at + 2 * ALIVE_EVERY_SECONDS for it, at in alive_at.copy().items() if it.is_running()):
            reported.discard(name)
            report(name, "APOLO_ALIVE_DIR")
        loop.call_later(ALIVE_EVERY_SECONDS, again)

    if loop not in alive_at:
        again()


def note_event() -> None:
    global unprompted_from
    unprompted_from = monotonic() + UNPROMPTED_AFTER_SECONDS


def note_post(method: str, path: str) -> None:
    """Reports a message that no event has caused."""
    from re import fullmatch

    global unprompted_from
    if monotonic() >= unprompted_from and method.upper() == "POST" and fullmatch(POST_PATH, path):
        unprompted_from = monotonic() + UNPROMPTED_EVERY_SECONDS
        reported.discard("posted")
        report_of_process("posted")


def report_of_process(name: str) -> None:
    report(name, "APOLO_PROCESS_REPORTS")


def note_reading(path: str) -> None:
    if not path.endswith((".py", ".pyc")) and (len(read_at) < READS_MAX or path in read_at):
        read_at[path] = monotonic()


def follow_missing_files(owner: Any, *names: str) -> None:
    """A bot that finds no file starts with empty data, which it may hold just the same."""

    def follow(check: Any) -> Any:
        def check_and_note(*args: Any, **options: Any) -> Any:
            is_there = check(*args, **options)
            if not is_there and args:
                try:
                    note_reading(os.path.abspath(os.fsdecode(args[0])))
                except (OSError, TypeError, ValueError):
                    pass  # That is no path.
            return is_there

        # `pickle` finds a function by these.
        check_and_note.__module__ = getattr(owner, "__module__", owner.__name__)
        check_and_note.__name__, check_and_note.__qualname__ = check.__name__, check.__qualname__
        return check_and_note

    for name in names:
        setattr(owner, name, follow(getattr(owner, name)))


def follow_files() -> None:
    """Reports the files that this process writes, and those that it holds in memory."""
    folder = os.environ.get("APOLO_PROCESS_REPORTS")
    if not folder or not hasattr(sys, "addaudithook"):
        return
    writes, held = (os.path.abspath(os.path.join(folder, name)) for name in ("writes", "held"))
    listed: dict[str, set[str]] = {writes: set(), held: set()}

    def add(name: str, path: str) -> None:
        if path in listed[name] or len(listed[name]) >= WRITES_MAX:
            return
        # This fails until the bot has connected, so no build counts.
        descriptor = os.open(name, os.O_WRONLY | os.O_APPEND | (os.O_CREAT if name == held else 0), 0o666)
        try:
            listed[name].add(path)
            os.write(descriptor, f"{os.path.realpath(path) if name == held else path}\n".encode())
        finally:
            os.close(descriptor)

    def use(path: str, flags: int) -> None:
        if flags & os.O_TRUNC:
            if reserved:
                halt_at(os.path.realpath(path))
        elif not flags & os.O_WRONLY:
            note_reading(path)
        if flags & (os.O_WRONLY | os.O_RDWR):
            add(writes, path)
        if flags & os.O_TRUNC and path in read_at and monotonic() > read_at[path] + HELD_AFTER_SECONDS:
            add(held, path)

    def audit(event: str, args: tuple[Any, ...]) -> None:
        if event not in {"open", "os.rename", "sqlite3.connect"}:
            return
        try:
            path = os.path.abspath(os.fsdecode(args[1 if event == "os.rename" else 0]))
            if path not in listed and not path.endswith((".py", ".pyc")):
                use(path, args[2] if event == "open" else os.O_WRONLY | (os.O_TRUNC if event == "os.rename" else 0))
        except Exception:
            return  # An error here would fail the bot's own call.

    try:
        with open(os.path.join(folder, "reserved"), encoding="utf-8") as file:
            reserved.extend(file.read().split("\n"))
    except OSError:
        pass  # Only the new process of a deploy may have the file.
    sys.addaudithook(audit)
    follow_missing_files(os.path, "exists", "isfile")


def halt_at(path_or_port: object) -> None:
    """At a file or port of the old process, this one has shown that it can start. It waits until apolo kills it."""
    if str(path_or_port) not in reserved:
        return
    from threading import Event, current_thread

    # A bot that saves on its way out, in `atexit`, has shown the opposite.
    if hasattr(sys, "last_value") or not current_thread().is_alive():
        os._exit(1)
    report_of_process("halted")
    Event().wait()


def follow_ports(module: ModuleType) -> None:
    """Reports which ports the bot gets. Before it binds one of apolo's default ports, that node is asked to move."""
    from errno import EADDRINUSE

    bind = module.socket.bind

    def free_and_bind(self: Any, address: Any) -> None:
        port = address[1] if isinstance(address, tuple) and len(address) > 1 else None
        if not port or self.type != module.SOCK_STREAM:
            bind(self, address)
            return
        halt_at(port)
        if port in (3000, 3001, 3002):
            free_port(port)
        try:
            bind(self, address)
        except OSError as error:
            if error.errno == EADDRINUSE:
                report_of_process(f"refused-{port}")
            raise
        report_of_process(f"listens-{port}")

    module.socket.bind = free_and_bind


def free_port(port: object) -> None:
    from subprocess import run

    try:
        command = [os.environ["APOLO_EXECUTABLE"], "exec", f"--free-port={port}"]
        moved = int(run(command, capture_output=True, check=False).stdout)
        url = os.environ["APOLO_BOT_URL"]
        os.environ["APOLO_BOT_URL"] = url.replace(f"//127.0.0.1:{port}/", f"//127.0.0.1:{moved}/")
    except (KeyError, OSError, ValueError):
        pass  # The port may be free anyway.


def run_hidden_sitecustomize() -> None:
    """Runs the `sitecustomize` that Python would have found without this one."""
    sys.path[:] = [entry for entry in sys.path if os.path.abspath(entry) != FOLDER]
    spec = PathFinder.find_spec("sitecustomize")
    if spec and spec.loader:
        module = sys.modules["sitecustomize"] = module_from_spec(spec)
        spec.loader.exec_module(module)


def adapt() -> None:
    adapters: dict[str, Callable[[ModuleType], None]] = {
        "aiohttp.client_reqrep": redirect,
        "aiohttp.client_ws": follow_connections,
        "pathlib": lambda module: follow_missing_files(module.Path, "exists", "is_file"),
        "socket": follow_ports,
        "subprocess": adapt_subprocess,
        **dict.fromkeys(["discord", "disnake", "nextcord"], adapt_discord_py),
        "hikari.impl.gateway_bot": adapt_hikari,
        "hikari.impl.event_manager_base": watch_started_event,
    }
    for name in adapters.keys() & sys.modules.keys():
        adapters[name](sys.modules[name])
    sys.meta_path.insert(0, AdaptOnImport(adapters))
    # These end the process without `atexit`. The other forms of `exec` call them.
    for name in ("execv", "execve", "_exit"):
        before(os, name, run_exit_hooks)
    os.register_at_fork(after_in_child=alive_at.clear)
    follow_files()
    pass_on_to_children()
    if BOT_SHARD:
        mark_first_process()
    report(f"loaded/{os.getpid()}")


if NODE_URL:
    adapt()
run_hidden_sitecustomize()

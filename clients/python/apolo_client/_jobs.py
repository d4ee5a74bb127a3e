from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import datetime, timezone
from typing import Any, Literal

from ._connection import UNREADABLE, Connection, Frame
from ._errors import ApoloError, ConflictError, UnrecoverableError, text_of
from ._handlers import log, result_of, start
from ._kv import Bytes, Expected, increment_ask, put_ask
from ._options import count, flag, millis, text, wrong

AT_ONCE = 16
BUSY = 0.1

Priority = Literal["high", "normal", "low"]

# The event whose handler runs, and whether its connection has ended.
handled_event: ContextVar[tuple[Frame, Callable[[], bool]] | None] = ContextVar("handled_event", default=None)


def event_origin() -> Frame:
    event = handled_event.get()
    if event is None:
        raise ApoloError("malformed", "`once_per_event` only works in a handler of `subscribe`; elsewhere, use `once`")
    origin, is_over = event
    # Another process may have handled the event since. Then the cluster no longer knows the event's jobs.
    if is_over():
        raise ConflictError("conflict", "the connection that brought the event has ended, so it comes again")
    return origin


@dataclass(frozen=True)
class AddedJob:
    id: int
    # False if there was a job with this key, or for this event. Then this is that job's id.
    is_new: bool


@dataclass(frozen=True)
class NewJob:
    """A job that is to be added. Times are in seconds."""

    name: str
    # Anything that JSON can express.
    data: Any = None
    # It starts no earlier than after this time. A negative delay is none.
    delay: float = 0
    # It starts no earlier than at this time, in place of `delay`.
    at: datetime | None = None
    # Jobs of a higher priority always start first.
    priority: Priority = "normal"
    # How often it is tried. By default 12 times, with growing pauses.
    attempts: int | None = None
    # A key. The job is only added if the queue has no other job with this key, except for failed ones.
    once: str | None = None
    # Only in a handler of `subscribe`. If the event is delivered again, it adds no second job of this name to the
    # queue, even if the first one is done.
    once_per_event: bool = False

    def _frame(self, queue: str) -> Frame:
        job = {"queue": queue, "name": self.name, "data": self.data, "delayMs": millis("delay", self.delay)}
        if self.at is not None:
            if not isinstance(self.at, datetime):
                raise wrong("at", "a datetime", self.at)
            job["at"] = millis("at", self.at.timestamp())
        if flag("once_per_event", self.once_per_event):
            job["oncePerEvent"] = event_origin()
        return {**job, "priority": self.priority, "attempts": self.attempts, "once": self.once}


class Queue:
    """Adds jobs to a queue, which need not be created."""

    def __init__(self, connection: Connection, name: str) -> None:
        self._connection = connection
        self._name = name

    async def add(
        self,
        name: str,
        data: Any = None,
        *,
        delay: float = 0,
        at: datetime | None = None,
        priority: Priority = "normal",
        attempts: int | None = None,
        once: str | None = None,
        once_per_event: bool = False,
    ) -> AddedJob:
        """Adds a job. `NewJob` describes the options."""
        return (await self.add_bulk([NewJob(name, data, delay, at, priority, attempts, once, once_per_event)]))[0]

    async def add_bulk(self, jobs: Iterable[NewJob]) -> list[AddedJob]:
        """Adds all jobs or none: at most 256, and 96 KiB."""
        add = {"jobs": [job._frame(self._name) for job in jobs]}
        # Not repeated, even with a key: that no longer counts once its job has ended.
        answer = await self._connection.ask({"type": "jobs", "ask": {"add": add}})
        return [AddedJob(added["id"], added["isNew"]) for added in answer["data"]]

    async def schedule(self, name: str, pattern: str, data: Any = None, *, zone: str = "UTC") -> None:
        """Adds a job whenever a cron pattern matches in a time zone, in place of an earlier schedule of this name.

        A bot can set its schedules at each start.
        """
        schedule = {"queue": self._name, "name": name, "pattern": pattern, "zone": zone, "data": data}
        await self._connection.ask({"type": "jobs", "ask": {"schedule": schedule}}, repeats=True, changes=True)

    async def unschedule(self, name: str) -> None:
        """Ends a schedule. Its last job stays."""
        unschedule = {"queue": self._name, "name": name}
        await self._connection.ask({"type": "jobs", "ask": {"unschedule": unschedule}}, repeats=True, changes=True)


class JobEnd:
    """The end of a job, with keys to write and jobs to add: all of it, or nothing."""

    def __init__(self) -> None:
        self._writes: list[Frame] = []
        self._jobs: list[Frame] = []

    def put(
        self, namespace: str, key: str, value: Bytes, *, ttl: float | None = None, expected: Expected = "anything"
    ) -> JobEnd:
        self._writes.append({"namespace": namespace, "ask": put_ask(key, value, ttl, expected)})
        return self

    def increment(self, namespace: str, key: str, by: int = 1, *, ttl: float | None = None) -> JobEnd:
        self._writes.append({"namespace": namespace, "ask": increment_ask(key, by, ttl)})
        return self

    def add(
        self,
        queue: str,
        name: str,
        data: Any = None,
        *,
        delay: float = 0,
        at: datetime | None = None,
        priority: Priority = "normal",
        attempts: int | None = None,
        once: str | None = None,
    ) -> JobEnd:
        self._jobs.append(NewJob(name, data, delay, at, priority, attempts, once)._frame(queue))
        return self


@dataclass(frozen=True)
class Again:
    delay: float


@dataclass(frozen=True)
class Job:
    """A job that a handler runs."""

    id: int
    # It grows with each run of the job. Send it along when you write to another system.
    run: int
    queue_name: str
    name: str
    data: Any
    # How often the job was tried before and failed.
    attempts_made: int
    added_at: datetime
    # For a Discord message that this job sends: with `enforce_nonce`, a repeated job does not send it twice.
    nonce: str

    def done(self) -> JobEnd:
        """Return this to write keys and add jobs together with the end of this job: all of it, or nothing."""
        return JobEnd()

    def again_after(self, delay: float) -> Again:
        """Return this to run the job again after so many seconds. That counts as no attempt."""
        return Again(delay)


JobHandler = Callable[[Job], Any]


@dataclass
class Worker:
    handler: JobHandler
    slots: int
    within_ms: int | None


@dataclass
class Run:
    job: int
    queue: str
    # The handler, until it has returned.
    handling: asyncio.Task[Any] | None = None
    is_cancelled: bool = False
    work: asyncio.Task[None] | None = field(default=None, repr=False)


class Workers:
    """What this client works on, and the jobs that it runs."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._workers: dict[str, Worker] = {}
        self._runs: dict[int, Run] = {}
        self._greeting: set[asyncio.Task[None]] = set()
        # How often a connection was made.
        self._connections = 0

    async def work(self, queue: str, handler: JobHandler, at_once: int, within: float | None) -> None:
        self._workers[text("queue", queue)] = Worker(handler, count("at_once", at_once), millis("within", within))
        try:
            await self._serve(queue)
        except ApoloError as error:
            # The next connection begins with the same request.
            if error.code != "disconnected":
                raise

    def greet(self) -> None:
        """Tells a new connection what this client works on, and which jobs it still runs."""
        self._connections += 1
        for queue in self._workers:
            runs = [{"job": it.job, "run": run} for run, it in self._runs.items() if it.queue == queue]
            self._serve_later(queue, runs)

    def stop(self) -> None:
        """Asks for no more jobs."""
        for queue, worker in self._workers.items():
            worker.slots = 0
            self._serve_later(queue)

    def running(self) -> set[asyncio.Task[None]]:
        return {run.work for run in self._runs.values() if run.work}

    async def give_back(self) -> None:
        """Lets other workers run what has not finished. That counts as no attempt."""
        returned: list[Awaitable[None]] = []
        for run, it in list(self._runs.items()):
            if it.handling:
                self.cancel(run)
                returned.append(self._finish({"type": "failed", "job": it.job, "run": run, "afterMs": 0}))
            elif it.work:
                returned.append(asyncio.shield(it.work))
        await asyncio.gather(*returned)

    def cancel(self, run: int) -> None:
        """The job was removed, given to another worker, or has reached its time limit."""
        it = self._runs.get(run)
        if it and it.handling:
            it.is_cancelled = True
            it.handling.cancel()

    def start(self, frame: Frame) -> None:
        run = frame["run"]
        it = self._runs[run] = Run(frame["job"], frame["queue"])
        it.handling = start(self._handle, frame)
        it.work = asyncio.create_task(self._run(frame, it))
        it.work.add_done_callback(lambda _: self._runs.pop(run))

    def _handle(self, frame: Frame) -> Any:
        if UNREADABLE in frame:
            # Another attempt would find the same data.
            raise UnrecoverableError(frame[UNREADABLE])
        job = Job(
            id=frame["job"],
            run=frame["run"],
            queue_name=frame["queue"],
            name=frame["name"],
            data=frame["data"],
            attempts_made=frame["attempt"] - 1,
            added_at=datetime.fromtimestamp(frame["addedAt"] / 1000, timezone.utc),
            nonce=frame["nonce"],
        )
        return self._workers[job.queue_name].handler(job)

    async def _run(self, frame: Frame, it: Run) -> None:
        end: Frame = {"type": "done"}
        assert it.handling
        try:
            returned = await result_of(it.handling)
            if isinstance(returned, JobEnd):
                end = {"type": "done", "writes": returned._writes, "jobs": returned._jobs}
            elif isinstance(returned, Again):
                end = {"type": "failed", "afterMs": millis("delay", returned.delay)}
        except Exception as error:
            if not it.is_cancelled:
                log.exception("job %s of %s failed", it.job, it.queue)
            end = {"type": "failed", "error": text_of(error), "final": isinstance(error, UnrecoverableError)}
        it.handling = None
        if not it.is_cancelled:
            await self._finish({**end, "job": it.job, "run": frame["run"]})

    async def _finish(self, frame: Frame) -> None:
        """Reports how a job has ended, also through another connection."""
        connections = self._connections
        while True:
            try:
                await self._connection.ask(frame, repeats=True, changes=True)
                return
            except Exception as error:
                # Other errors come from data that JSON can't express.
                code = error.code if isinstance(error, ApoloError) else "malformed"
                if code == "overloaded":
                    await asyncio.sleep(BUSY)
                elif "error" not in frame and code in ("malformed", "tooLarge"):
                    frame = {"type": "failed", "job": frame["job"], "run": frame["run"], "error": text_of(error)}
                else:
                    # A report that was repeated may find that the first one has counted.
                    if code != "late" or connections == self._connections:
                        log.warning("job %s: %s", frame["job"], error)
                    return

    def _serve_later(self, queue: str, runs: list[Frame] | None = None) -> None:
        async def serve() -> None:
            try:
                await self._serve(queue, runs)
            except ApoloError as error:
                if self._workers[queue].slots:
                    log.error("no jobs of %s: %s", queue, error)

        task = asyncio.create_task(serve())
        self._greeting.add(task)
        task.add_done_callback(self._greeting.discard)

    async def _serve(self, queue: str, runs: list[Frame] | None = None) -> None:
        worker = self._workers[queue]
        frame = {"type": "work", "queue": queue, "slots": worker.slots, "withinMs": worker.within_ms, "runs": runs}
        await self._connection.ask(frame)

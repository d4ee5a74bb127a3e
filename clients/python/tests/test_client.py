from __future__ import annotations

import asyncio
import json
import logging
import os
import re
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from node import Node, free_address
from websockets.asyncio.server import serve

from apolo_client import (
    AddedJob,
    Apolo,
    ApoloError,
    ConflictError,
    HandlerError,
    InDoubtError,
    NewJob,
    Peer,
    Score,
    UnrecoverableError,
    connect,
)
from apolo_client._connection import decode
from apolo_client._handlers import BlockWatch

PACKAGE = Path(__file__).parents[1]
# Deeper than any version of Python reads.
DEEP = "[" * 30_000 + "]" * 30_000


def python(program: str, env: dict[str, str]):
    """Runs a program that can import the package."""
    env = {"PYTHONPATH": str(PACKAGE), **env}
    pipe = asyncio.subprocess.PIPE
    return asyncio.create_subprocess_exec(sys.executable, "-c", program, env=env, stdout=pipe, stderr=pipe)


class PartsTest(unittest.TestCase):
    def test_a_process_that_was_blocked_says_so(self) -> None:
        watch = BlockWatch(iter([0, 1, 56, 57, 67]).__next__)

        with self.assertLogs("apolo_client") as logged:
            reasons = [watch.reason() for _ in range(4)]

        blocked = "this process was blocked for 55 s"
        self.assertEqual(reasons, [None, blocked, blocked, None])
        self.assertEqual([blocked in line for line in logged.output], [True])

    def test_a_frame_with_unreadable_data_keeps_the_fields_before_it(self) -> None:
        frame = decode(r'{"type":"request","event":"a,\"data\":","data":' + DEEP + ',"timestamp":1}')

        self.assertEqual((frame["event"], "can't be read" in frame["unreadable"]), ('a,"data":', True))


class ClientTest(unittest.IsolatedAsyncioTestCase):
    """Each test has a node of its own."""

    async def asyncSetUp(self) -> None:
        logging.getLogger("apolo_client").setLevel(logging.CRITICAL)
        # It reports slow steps, which a busy machine has.
        asyncio.get_running_loop().set_debug(False)
        self.node = Node()
        await self.node.start()
        self.apolo: Apolo = await connect(**self.node.options)
        # Lets handlers that hang return, so that their client can close.
        self.let_go = asyncio.Event()

    async def asyncTearDown(self) -> None:
        self.let_go.set()
        await self.apolo.close()
        await self.node.remove()

    async def fails(self, awaitable, kind: type[ApoloError], code: str, message: str) -> None:
        with self.assertRaisesRegex(ApoloError, message) as raised:
            await awaitable
        self.assertEqual((type(raised.exception), raised.exception.code), (kind, code))

    async def test_a_value_that_is_neither_text_nor_bytes_is_refused_and_the_old_one_stays(self) -> None:
        kv = self.apolo.kv("values")
        await kv.put("l", "old")

        for value in (["ada", "bob"], 1.5, 5, None):
            with self.assertRaisesRegex(TypeError, f"not {type(value).__name__}: use json.dumps"):
                await kv.put("l", value)

        self.assertEqual(await kv.get("l"), "old")

    async def test_messages_reach_one_receiver_or_all(self) -> None:
        news, shards = asyncio.Event(), set()

        def on_news(text, message) -> None:
            shards.add((text, message.receiver.shard, message.is_broadcast))
            if len(shards) == 2:
                news.set()

        async def double(number, message):
            return {"number": number * 2, "shard": message.receiver.shard}

        self.apolo.register_handler("double", double)
        self.apolo.register_handler("news", on_news)

        one = await self.apolo.request(1, "double", 21)
        every_shard = await self.apolo.request("all", "double", 1)
        every_node = await self.apolo.request("nodes", "double", 2)
        await self.apolo.broadcast("all", "news", "hello")
        await asyncio.wait_for(news.wait(), 120)

        self.assertEqual(one, {"number": 42, "shard": 1})
        self.assertEqual(every_shard.answers, {str(shard): {"number": 2, "shard": shard} for shard in range(2)})
        self.assertEqual(every_shard.failed, {})
        self.assertEqual(list(every_node.answers.values()), [{"number": 4, "shard": None}])
        self.assertEqual(shards, {("hello", 0, True), ("hello", 1, True)})

    async def test_errors_have_the_nodes_code_and_text(self) -> None:
        async def hang(*_) -> None:
            await self.let_go.wait()

        def fail(*_) -> None:
            raise ValueError("the database is away" + " " * 600_000)

        self.apolo.register_handler("fails", fail)
        self.apolo.register_handler("hangs", hang)
        self.apolo.register_handler("long", lambda *_: "x" * 600_000)
        request, long = self.apolo.request, "x" * 600_000

        await self.fails(request(0, "fails"), HandlerError, "handlerFailed", "the database is away")
        await self.fails(request(0, "nobody"), ApoloError, "noHandler", 'no handler is registered for "nobody"')
        await self.fails(request(99, "fails"), ApoloError, "unknownShard", "there is no shard 99")
        await self.fails(request(0, "hangs", timeout=0.5), InDoubtError, "timedOut", "no answer came")
        await self.fails(request(0, "hangs", timeout=301), ApoloError, "malformed", "the maximum is 300000 ms")
        await self.fails(request(0, "long", long), ApoloError, "tooLarge", "600.* bytes as JSON; the maximum is 540672")
        await self.fails(request(0, "long"), HandlerError, "handlerFailed", "the maximum is 540672")
        many = await asyncio.gather(*(self.apolo.health() for _ in range(1_025)), return_exceptions=True)
        refused = [str(error) for error in many if isinstance(error, ApoloError)]
        self.assertEqual([text[:35] for text in refused], ["1024 requests wait for an answer, w"])

    async def test_keys_hold_text_bytes_and_numbers(self) -> None:
        kv = self.apolo.kv("keys")
        revision = await kv.put("motd", "caf\u00e9\r\n", expected="absent")
        await kv.put("bytes", b"\xff\x00", ttl=60)

        self.assertEqual(await kv.get("motd"), "caf\u00e9\r\n")
        entry = await kv.entry("bytes")
        self.assertEqual(entry.value, b"\xff\x00")
        self.assertLessEqual(entry.ttl, 60)
        await self.fails(kv.get("bytes"), ApoloError, "notText", "entry.. returns its bytes")
        self.assertEqual([await kv.increment("n"), await kv.increment("n", 4)], [1, 5])

        await self.fails(kv.put("motd", "", expected="absent"), ConflictError, "conflict", "")
        await kv.put("motd", "2", expected={"revision": revision})
        await kv.put("motd", "3", expected={"value": "2"})
        self.assertEqual([await kv.delete("motd"), await kv.delete("motd"), await kv.get("motd")], [True, False, None])

    async def test_long_lists_and_leaderboards_come_whole(self) -> None:
        kv = self.apolo.kv("long")
        board, members = kv.leaderboard("xp"), [f"m{nth}" for nth in range(1_010)]
        for some in members[:505], members[505:]:
            changes = [[kv.put(f"user/{member}", "1"), board.add(member, 1)] for member in some]
            await asyncio.gather(*sum(changes, []))
        await board.add("m7", 2)
        await board.set("m8", 2)
        await board.remove("m9")

        self.assertEqual(
            [entry.key async for entry in kv.list("user/")], sorted(f"user/{member}" for member in members)
        )
        self.assertEqual(await board.top(2), [Score("m7", 3), Score("m8", 2)])
        self.assertEqual(len(await board.top(2_000)), 1_009)

    async def test_a_lock_is_held_until_it_is_released(self) -> None:
        kv = self.apolo.kv("locks")

        async def left() -> float:
            await kv.put("any", "")
            return (await kv.entry("job")).ttl

        async with await kv.lock("job", ttl=6) as lock:
            # The time that is left falls with each change, until the lock is renewed.
            last, now = 6.0, await left()
            while now <= last:
                last, now = now, await left()

            await self.fails(kv.lock("job"), ConflictError, "conflict", "")
            self.assertTrue(lock.is_held)
        self.assertFalse(lock.is_held)
        async with await kv.lock("job") as after:
            self.assertGreater(after.token, lock.token)

    async def test_a_watch_returns_changes_in_order(self) -> None:
        kv = self.apolo.kv("watched")
        changes = kv.watch("a/")
        first = asyncio.create_task(changes.__anext__())
        await asyncio.sleep(0)

        await kv.put("b/1", "other")
        await kv.put("a/1", "one")
        await kv.delete("a/1")

        put, deleted = await first, await changes.__anext__()
        self.assertEqual([put.key, put.change, put.value], ["a/1", "put", "one"])
        self.assertEqual([deleted.key, deleted.change], ["a/1", "deleted"])

    async def test_an_event_comes_again_if_its_process_is_killed_before_its_handler_has_returned(self) -> None:
        program = f"""
import asyncio, apolo_client
async def handler(message, event):
    print(message["id"], flush=True)
    await asyncio.Event().wait()
async def main():
    apolo = await apolo_client.connect(**{self.node.options})
    await apolo.subscribe({{"MESSAGE_CREATE": handler}}, window=1)
    await apolo.wait_closed()
asyncio.run(main())"""
        process = await python(program, {})
        first = (await process.stdout.readline()).decode().strip()
        process.kill()
        await process.communicate()
        again = asyncio.get_running_loop().create_future()

        def handler(message, event) -> None:
            if message["id"] == first:
                again.set_result(event.redelivered)

        await self.apolo.subscribe({"MESSAGE_CREATE": handler})

        self.assertTrue(await asyncio.wait_for(again, 120))

    async def test_a_job_ends_with_keys_and_jobs_and_a_failed_one_is_tried_again(self) -> None:
        seen, last = [], asyncio.get_running_loop().create_future()

        async def mail(job):
            seen.append((job.name, job.data, job.attempts_made))
            if job.name == "last":
                return last.set_result(job)
            if job.name == "again" and len(seen) == 1:
                return job.again_after(0.01)
            if job.data == "hopeless":
                raise UnrecoverableError("the job has no recipient")
            if job.attempts_made == 0:
                raise ValueError("not yet")
            return job.done().put("mail", "to", job.data).increment("mail", "sent", 3).add("mail", "last")

        jobs = self.apolo.jobs("mail")
        [first] = await jobs.add_bulk([NewJob("again", "ada", priority="high", once="ada")])
        again = await jobs.add("again", once="ada")
        await jobs.add("b", "hopeless")
        await self.apolo.work("mail", mail, at_once=1)
        job = await asyncio.wait_for(last, 120)

        self.assertEqual(again, AddedJob(first.id, False))
        expected = [
            ("again", "ada", 0),
            ("again", "ada", 0),
            ("again", "ada", 1),
            ("b", "hopeless", 0),
            ("last", None, 0),
        ]
        self.assertEqual(sorted(seen, key=lambda it: it[0]), expected)
        self.assertEqual((job.queue_name, len(job.nonce) > 8), ("mail", True))
        kv = self.apolo.kv("mail")
        self.assertEqual((await kv.get("to"), await kv.increment("sent")), ("ada", 4))
        wrong = self.apolo.work("mail", mail, at_once=4097)
        await self.fails(wrong, ApoloError, "malformed", "the maximum is 4096")

    async def test_a_job_that_takes_too_long_is_cancelled(self) -> None:
        cancelled = asyncio.Event()

        async def hang(_) -> None:
            try:
                await self.let_go.wait()
            except asyncio.CancelledError:
                cancelled.set()
                raise

        await self.apolo.work("slow", hang, within=0.1)
        await self.apolo.jobs("slow").add("a", attempts=1)

        await asyncio.wait_for(cancelled.wait(), 120)

    async def test_the_jobs_of_a_process_that_is_killed_start_in_another_one(self) -> None:
        program = f"""
import asyncio, apolo_client
async def handler(job):
    print(job.id, flush=True)
    await asyncio.Event().wait()
async def main():
    apolo = await apolo_client.connect(**{self.node.options})
    await apolo.work("mail", handler)
    await apolo.wait_closed()
asyncio.run(main())"""
        process = await python(program, {})
        added = await self.apolo.jobs("mail").add("a")
        self.assertEqual(int(await process.stdout.readline()), added.id)
        process.kill()
        await process.communicate()

        again = asyncio.get_running_loop().create_future()
        await self.apolo.work("mail", again.set_result)

        job = await asyncio.wait_for(again, 120)
        self.assertEqual((job.id, job.attempts_made), (added.id, 0))

    async def test_a_client_that_closes_gives_its_jobs_back(self) -> None:
        begun, again = asyncio.Event(), asyncio.get_running_loop().create_future()

        async def hang(_) -> None:
            begun.set()
            await self.let_go.wait()

        async with await connect(**self.node.options) as closes:
            await closes.work("mail", hang)
            await self.apolo.jobs("mail").add("a")
            await asyncio.wait_for(begun.wait(), 120)
            await self.apolo.work("mail", again.set_result)

        self.assertEqual((await asyncio.wait_for(again, 120)).attempts_made, 0)

    async def failures(self, count: int) -> dict[str, str]:
        """Waits until so many jobs have failed, and returns their errors by name."""
        while len(rows := (await self.node.command("jobs", "list", "--state=failed")).splitlines()[1:]) < count:
            pass
        return {row.split()[2]: row.split(maxsplit=6)[6].strip() for row in rows}

    async def test_bad_data_errors_and_options_cost_only_their_job(self) -> None:
        async def handler(job):
            if job.name == "cancelled":
                raise asyncio.CancelledError
            if job.name == "years":
                return job.again_after(1e9)
            raise ValueError(job.data)

        jobs = self.apolo.jobs("bad")
        await self.apolo.work("bad", handler)
        await self.node.command("jobs", "add", "bad", "deep", DEEP)
        await self.node.command("jobs", "add", "bad", "long", "9" * 5_000, "--attempts=1")
        await jobs.add("half", "ab\ud83d", attempts=1, delay=-5)
        await jobs.add_bulk([NewJob("cancelled", attempts=1, delay=0.0015), NewJob("years", attempts=1)])

        errors = await asyncio.wait_for(self.failures(5), 120)
        self.assertEqual((errors["half"], errors["cancelled"]), ("ab?", "the handler was cancelled"))
        self.assertIn("can't be read in Python", errors["deep"])
        self.assertIn("longer than a year", errors["years"])
        for call, message in [
            (jobs.add("a", delay=float("nan")), "`delay` must be a number of seconds"),
            (jobs.add("a", delay=True), "`delay` must be a number of seconds"),
            (jobs.add("a", once_per_event="no"), "`once_per_event` must be True or False"),
            (jobs.add("a", at=1_798_131_600), "`at` must be a datetime"),
            (jobs.add("a", attempts=-1), "attempts: invalid value"),
            (jobs.add("a", once_per_event=True), "only works in a handler of `subscribe`"),
            (self.apolo.work("bad", handler, at_once=1.5), "`at_once` must be a whole number"),
            (self.apolo.request(0, "\ud83d"), "`event` must be a string of whole characters"),
        ]:
            await self.fails(call, ApoloError, "malformed", message)

    async def test_events_and_messages_fail_with_whatever_their_handlers_raise(self) -> None:
        errors = [asyncio.CancelledError(), ValueError("ab\ud83d"), BaseException()]
        all_raised = asyncio.Event()

        async def handler(data, _) -> None:
            if errors:
                raise errors.pop()
            all_raised.set()

        async def cancelled(data, _) -> None:
            raise asyncio.CancelledError

        self.apolo.register_handler("cancelled", cancelled)
        await self.apolo.subscribe({"MESSAGE_CREATE": handler}, window=1)

        await asyncio.wait_for(all_raised.wait(), 120)
        await self.fails(self.apolo.request(0, "cancelled"), HandlerError, "handlerFailed", "was cancelled")

    async def test_an_event_that_comes_again_after_its_program_has_ended_adds_no_second_job(self) -> None:
        program = f"""
import asyncio, apolo_client
async def main():
    apolo, added = await apolo_client.connect(**{self.node.options}), asyncio.Event()
    async def handler(message, event):
        job = await apolo.jobs("mail").add("a", once_per_event=True)
        print(message["id"], job.id, flush=True)
        added.set()
        await asyncio.Event().wait()
    await apolo.subscribe({{"MESSAGE_CREATE": handler}}, window=1)
    await added.wait()
asyncio.run(main())"""
        printed, _ = await (await python(program, {})).communicate()
        first, job = printed.decode().split()
        await self.node.command("jobs", "remove", job)
        again = asyncio.get_running_loop().create_future()

        async def handler(message, event) -> None:
            if message["id"] == first:
                again.set_result(await self.apolo.jobs("mail").add("a", once_per_event=True))

        await self.apolo.subscribe({"MESSAGE_CREATE": handler})

        self.assertEqual(await asyncio.wait_for(again, 120), AddedJob(int(job), False))

    async def test_a_change_whose_answer_is_lost_is_in_doubt(self) -> None:
        async def loses_answers(socket) -> None:
            await socket.send(json.dumps({"type": "hello"}))
            await socket.recv()
            await socket.recv()

        host, port = free_address().split(":")
        async with serve(loses_answers, host, int(port)), await connect(f"ws://{host}:{port}", token="any") as cut:
            cut.stop_reconnecting()
            await asyncio.gather(
                self.fails(cut.jobs("mail").add("a", once="a"), InDoubtError, "disconnected", "in doubt"),
                self.fails(cut.jobs("mail").schedule("b", "0 9 * * *"), InDoubtError, "closed", "in doubt"),
            )

    async def test_a_process_that_starts_late_gets_the_guilds_that_there_are(self) -> None:
        listed, known, whole = set(), set(), asyncio.Event()

        def add(guilds, id) -> None:
            guilds.add(id)
            if len(listed) == len(known) == 40:
                whole.set()

        def created(guild, _) -> None:
            add(listed, guild["id"])
            add(known, guild["id"])

        async with await connect(**self.node.options) as late:
            await self.apolo.subscribe({"MESSAGE_CREATE": lambda *_: None})
            await late.subscribe(
                {"GUILD_CREATE": created},
                group="cache",
                on_guilds=lambda _, ids: [add(listed, id) for id in ids],
                on_guild=lambda _, guild: add(known, guild["id"]),
            )
            await asyncio.wait_for(whole.wait(), 120)

    async def test_a_client_survives_the_kill_of_its_node(self) -> None:
        asked = asyncio.Event()

        async def hang(*_) -> None:
            asked.set()
            await self.let_go.wait()

        self.apolo.register_handler("hangs", hang)
        self.apolo.register_handler("who", lambda _, message: message.receiver == Peer(shard=1))
        await self.apolo.kv("survives").put("a", "1")
        other = await connect(**self.node.options)
        in_flight = asyncio.create_task(self.apolo.request(0, "hangs"))
        await asked.wait()

        await self.node.kill()
        await self.fails(in_flight, InDoubtError, "disconnected", "so the request may have been handled")
        await self.fails(self.apolo.request(1, "who", timeout=0.01), ApoloError, "notConnected", "nothing was sent")
        await other.close()
        while_away = asyncio.create_task(self.apolo.kv("survives").get("a"))
        await self.node.start()

        self.assertEqual(await while_away, "1")
        self.assertTrue(await self.apolo.request(1, "who"))

    async def test_refusals_and_closed_clients_say_so(self) -> None:
        wrong = connect(self.node.options["url"], token="wrong")
        await self.fails(wrong, ApoloError, "refused", "the token is missing or wrong")

        closed = await connect(**self.node.options)
        await closed.close()
        await self.fails(closed.health(), ApoloError, "closed", "the client was closed")

    async def test_a_tilde_in_the_token_files_variable_is_the_home_directory(self) -> None:
        with tempfile.TemporaryDirectory() as home:
            Path(home, "token").write_text(self.node.options["token"])

            with mock.patch.dict(os.environ, {"APOLO_BOT_TOKEN_FILE": "~/token", "HOME": home}, clear=True):
                client = await asyncio.wait_for(connect(self.node.options["url"]), 20)

        await client.close()

    async def test_the_program_in_the_readme_runs(self) -> None:
        program = (PACKAGE / "README.md").read_text().split("```python\n")[1].split("```")[0]
        env = {"APOLO_BOT_URL": self.node.options["url"], "APOLO_BOT_TOKEN": self.node.options["token"]}

        stdout, stderr = await (await python(program, env)).communicate()

        self.assertEqual(stderr.decode(), "")
        self.assertRegex(stdout.decode(), re.compile(r"^{'\w+': [\d.]+}$"))

import asyncio
import unittest
from types import SimpleNamespace
from unittest.mock import patch

from apolo_client._kv import Namespace

TTL = 3000


class LockTest(unittest.IsolatedAsyncioTestCase):
    async def test_slow_answers_do_not_delay_the_renewals(self):
        asked, renewed = [], asyncio.Event()

        async def ask(request, **_options):
            asked.extend(request)
            if len(asked) == 3:
                renewed.set()
            return {"data": {"token": 1}}

        # Each answer takes a third of the time to live, so the next renewal is due at once.
        with patch("apolo_client._kv.time", SimpleNamespace(monotonic=lambda: len(asked) * TTL / 3)):
            async with await Namespace(ask).lock("job", ttl=TTL) as lock:
                await asyncio.wait_for(renewed.wait(), 30)

                self.assertEqual(asked[:3], ["acquire", "renew", "renew"])
                self.assertTrue(lock.is_held)

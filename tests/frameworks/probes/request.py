"""`python request.py URL…` requests each URL with aiohttp. All host names lead to this machine."""

import asyncio
import contextlib
import os
import socket
import sys

import aiohttp

resolve = socket.getaddrinfo
socket.getaddrinfo = lambda _name, *rest, **options: resolve("127.0.0.1", *rest, **options)


async def main():
    connector = aiohttp.TCPConnector(resolver=aiohttp.ThreadedResolver())
    async with aiohttp.ClientSession(connector=connector, trust_env=True) as session:
        for url in sys.argv[1:]:
            # The servers of the tests refuse every WebSocket once they have seen its request.
            with contextlib.suppress(aiohttp.WSServerHandshakeError):
                request = session.ws_connect if url.startswith("ws") else session.get
                await request(url, proxy=os.environ.get("OWN_PROXY"))


asyncio.run(main())

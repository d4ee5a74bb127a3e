"""A process without shards, for `cluster.test.mjs`. It asks the two examples `bot_shards`, and about guilds."""

import asyncio
from collections.abc import Awaitable

from apolo_client import ApoloError, connect_cluster


async def code_of(asked: Awaitable[object]) -> str:
    try:
        return f"no error, but {await asked}"
    except ApoloError as error:
        return error.code


async def main() -> None:
    assert await code_of(connect_cluster(token="wrong")) == "refused"
    async with await connect_cluster() as cluster:
        page = await cluster.guilds(limit=2)
        rest = await cluster.guilds(after=page.next)
        assert (len(rest.guilds), rest.next) == (page.total_guilds - 2, None)
        id = page.guilds[0].id
        assert await cluster.guilds_among([7, id]) == page.guilds[:1]
        guild = await cluster.guild(id)
        assert (await cluster.member(id, guild["owner_id"]))["user"]["id"] == guild["owner_id"]
        assert await cluster.permissions(id, guild["owner_id"], guild["channels"][0]["id"]) & 8
        assert [await cluster.guild(7), await cluster.member(id, 7), await cluster.permissions(id, 7)] == [None] * 3

        assert await cluster.request({"guild": id}, "refresh-cache", {"guild": id}) == {"name": guild["name"]}
        counts = await cluster.request_all("get-guild-count")
        assert (counts.answers[0] + counts.answers[1], counts.failed) == (page.total_guilds, {})
        assert await asyncio.gather(*(cluster.request(0, "get-guild-count") for _ in range(20)))
        assert await cluster.broadcast("unheard") == []
        assert await code_of(cluster.request(1, "unheard")) == "noHandler"
        assert await code_of(cluster.request(1, "refresh-cache")) == "handlerFailed"
        assert await code_of(cluster.request(id, "get-guild-count")) == "malformed"


asyncio.run(main())

"""The routes below `/apolo/v1/guilds`."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, TypedDict, Union

from ._connection import Connection
from ._errors import ApoloError
from ._options import count, snowflake, wrong

# Errors that are answers.
UNKNOWN = ("unknownGuild", "unknownMember", "unknownChannel")

Snowflake = Union[int, str]


class Guild(TypedDict):
    """The data of Discord's `GUILD_CREATE`. Only the usual fields are named here."""

    id: str
    name: str
    icon: str | None
    owner_id: str
    member_count: int
    channels: list[dict[str, Any]]
    threads: list[dict[str, Any]]
    roles: list[dict[str, Any]]
    emojis: list[dict[str, Any]]


class Member(TypedDict):
    """Discord's guild member object. Only the usual fields are named here."""

    user: dict[str, Any]
    roles: list[str]
    joined_at: str | None


@dataclass(frozen=True)
class ListedGuild:
    id: int
    # `None` until Discord has sent the guild.
    member_count: int | None


@dataclass(frozen=True)
class GuildPage:
    guilds: list[ListedGuild]
    # The value of `after` for the next page, unless this is the last one.
    next: int | None
    total_guilds: int
    total_members: int


class GuildQueries:
    """A guild that can't be reached raises an `ApoloError` with the code `unavailable`."""

    _connection: Connection

    async def guild(self, guild: Snowflake) -> Guild | None:
        """A guild with its channels and roles. `None` if the bot is not in it."""
        found: Guild | None = await self._get(f"/{snowflake('guild', guild)}")
        return found

    async def guilds_among(self, guilds: Iterable[Snowflake]) -> list[ListedGuild]:
        """Those of up to 200 guilds that the bot is in."""
        if isinstance(guilds, (str, int)):
            raise wrong("guilds", "a list of ids", guilds)
        return listed(await self._get("?ids=" + ",".join(snowflake("guild", guild) for guild in guilds)))

    async def guilds(self, *, after: Snowflake | None = None, limit: int = 200) -> GuildPage:
        """All guilds, in the order of their ids. A page has at most 1,000."""
        page = await self._get(f"?after={snowflake('after', after or 0)}&limit={count('limit', limit)}")
        return GuildPage(listed(page), page["next"] and int(page["next"]), page["total_guilds"], page["total_members"])

    async def member(self, guild: Snowflake, user: Snowflake) -> Member | None:
        """`None` if the user or the bot is not in the guild."""
        found: Member | None = await self._get(member_path(guild, user))
        return found

    async def permissions(self, guild: Snowflake, user: Snowflake, channel: Snowflake | None = None) -> int | None:
        """What a member may do in a guild or a channel, as Discord's bits. `None` if one of them is unknown."""
        query = "" if channel is None else f"?channel={snowflake('channel', channel)}"
        answer = await self._get(f"{member_path(guild, user)}/permissions{query}")
        return int(answer["permissions"]) if answer else None

    async def _get(self, rest: str) -> Any:
        try:
            answer = await self._connection.ask({"type": "get", "path": f"/apolo/v1/guilds{rest}"}, repeats=True)
        except ApoloError as error:
            if error.code in UNKNOWN:
                return None
            raise
        return answer["data"]


def member_path(guild: Snowflake, user: Snowflake) -> str:
    return f"/{snowflake('guild', guild)}/members/{snowflake('user', user)}"


def listed(answer: Any) -> list[ListedGuild]:
    return [ListedGuild(int(guild["id"]), guild["member_count"]) for guild in answer["guilds"]]

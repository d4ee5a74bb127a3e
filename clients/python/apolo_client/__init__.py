"""Messages between shards and nodes, jobs, key-value data, locks and leaderboards for Discord bots on apolo."""

from ._client import Answers, Apolo, GatewayEvent, Health, Message, Peer, connect
from ._cluster import Cluster, ShardAnswers, ShardMessage, connect_cluster
from ._errors import ApoloError, ConflictError, HandlerError, InDoubtError, UnrecoverableError
from ._guilds import Guild, GuildPage, ListedGuild, Member
from ._jobs import AddedJob, Job, JobEnd, NewJob, Queue
from ._kv import Change, Entry, Leaderboard, Lock, Namespace, Score

__all__ = [
    "AddedJob",
    "Answers",
    "Apolo",
    "ApoloError",
    "Change",
    "Cluster",
    "ConflictError",
    "Entry",
    "GatewayEvent",
    "Guild",
    "GuildPage",
    "HandlerError",
    "Health",
    "InDoubtError",
    "Job",
    "JobEnd",
    "Leaderboard",
    "ListedGuild",
    "Lock",
    "Member",
    "Message",
    "Namespace",
    "NewJob",
    "Peer",
    "Queue",
    "Score",
    "ShardAnswers",
    "ShardMessage",
    "UnrecoverableError",
    "connect",
    "connect_cluster",
]

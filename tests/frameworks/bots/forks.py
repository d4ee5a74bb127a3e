"""Two children that log in. The argument is multiprocessing's start method."""

import multiprocessing
import os
import sys

import discord


def run():
    discord.Client(intents=discord.Intents.none()).run(os.environ["BOTS_OWN_TOKEN"])


if __name__ == "__main__":
    for _ in range(2):
        multiprocessing.get_context(sys.argv[1]).Process(target=run).start()

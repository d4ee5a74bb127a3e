"""Locks a file, and exits if another instance has it."""

import fcntl
import sys

from plain import run

lock = open("bot.lock", "w")
try:
    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
except BlockingIOError:
    sys.exit("the bot runs already")
run()

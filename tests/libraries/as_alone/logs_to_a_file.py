"""Logs each payment to a file that rotates, and that each start empties."""

import logging
from logging.handlers import RotatingFileHandler

from plain import on, run

log = logging.getLogger("payments")
log.addHandler(logging.FileHandler("discord.log", mode="w"))
log.addHandler(RotatingFileHandler("bot-log.txt", maxBytes=20, backupCount=2))
on("pay")(lambda: log.warning("paid"))
run()

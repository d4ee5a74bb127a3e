"""Keeps its coins in SQLite."""

import sqlite3

from plain import on, post, run

database = sqlite3.connect("bot.db", isolation_level=None, timeout=60)
database.execute("CREATE TABLE IF NOT EXISTS coins (amount)")
database.execute("PRAGMA synchronous = OFF")
on("pay")(lambda: database.execute("INSERT INTO coins VALUES (1)"))
on("check")(lambda _: post(f"saved {database.execute('SELECT count(*) FROM coins').fetchone()[0]}"))
run()

"""Uses files in many ways. It holds those in memory whose names begin with `held`."""

import contextlib
import os.path
import pickle
import sqlite3
import time
from pathlib import Path

for name in ["held-written", "held-renamed", "appended", "reread", "updated", "early"]:
    Path(f"{name}.json").write_text("{}")
    Path(f"{name}.json").read_text()
with contextlib.suppress(FileNotFoundError):
    Path("held-missing.json").read_text()
Path("early.json").write_text("{}")
Path("found.json").write_text("{}")
assert [Path(f"{name}.json").exists() for name in ["held-sought", "found"]] == [False, True]
# A pool of processes pickles the function that it is given.
assert not pickle.loads(pickle.dumps(os.path.isfile))("held-accessed.json")
assert pickle.loads(pickle.dumps(Path.exists)) is Path.exists
sqlite3.connect("coins.db").execute("create table one(n)")

time.sleep(5.1)

for name in ["held-written", "held-missing", "held-sought", "held-accessed", "found", "status"]:
    Path(f"{name}.json").write_text("{}")
Path("status.json").replace("held-renamed.json")
Path("reread.json").write_text(Path("reread.json").read_text())
for name, mode in [("appended", "a"), ("updated", "r+")]:
    with open(f"{name}.json", mode) as file:
        file.write("{}")
sqlite3.connect("coins.db").execute("create table two(n)")

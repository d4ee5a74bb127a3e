"""Reads a JSON file at its start. Before each save, it copies the file to a backup, and so reads it again."""

import json
import os
import shutil
from pathlib import Path

from plain import on, post, run

FILE = Path("bank.json")
if not FILE.exists():
    FILE.write_text('{"coins": 0}')
bank = json.loads(FILE.read_text())


@on("pay")
def pay() -> None:
    bank["coins"] += 1
    shutil.copy(FILE, "bank.json.bak")
    Path(f"{os.getpid()}.tmp").write_text(json.dumps(bank))
    os.replace(f"{os.getpid()}.tmp", FILE)


on("check")(lambda _: post(f"saved {bank['coins']}"))
run()

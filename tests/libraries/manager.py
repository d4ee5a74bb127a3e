"""Runs `answers.py`, and outlives every crash of it."""

import subprocess
import sys
import time

while True:
    subprocess.run([sys.executable, "answers.py"], check=False)
    time.sleep(0.5)

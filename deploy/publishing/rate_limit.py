"""Decides how long to wait after a refused upload."""

import math
import re
from email.utils import parsedate_to_datetime

# The shortest pause after each refusal of one package. They grow, because npm and PyPI name no time, and because this
# machine's clock may be ahead of the time that crates.io names.
PAUSES_SECONDS = (1, 60, 600, 3600)
# crates.io asks for ten minutes. For much longer, the maintainer should not have to keep a terminal open.
PAUSE_SECONDS_MAX = 3600

# How npm, twine and cargo report HTTP 429. They have no exit status for it.
LIMITED = re.compile(r"code E429|HTTPError:\s+429|status 429")
NAMED_TIME = re.compile(r"try again after (\w{3}, \d+ \w{3} \d{4} \d\d:\d\d:\d\d GMT)")


def pause_seconds(output: str, earlier_refusals: int, now: float) -> int | None:
    """The pause before the next try, or `None` if the upload should not be tried again."""
    if not LIMITED.search(output) or earlier_refusals >= len(PAUSES_SECONDS):
        return None
    seconds = PAUSES_SECONDS[earlier_refusals]
    if named := NAMED_TIME.search(output):
        # The named time is rounded down to a second.
        seconds = max(seconds, math.ceil(parsedate_to_datetime(named[1]).timestamp() + 1 - now))
    return seconds if seconds <= PAUSE_SECONDS_MAX else None

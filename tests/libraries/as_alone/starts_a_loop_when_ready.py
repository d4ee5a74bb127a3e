"""Starts a loop in `on_ready`, without asking whether one runs already."""

from plain import on, on_clock, post, run


async def remind(now: str) -> None:
    # `has_a_cron_job` covers the time in which two processes run.
    if now.endswith("after"):
        await post(f"due reminder at {now}")


on("ready")(lambda: on_clock(remind))
run()

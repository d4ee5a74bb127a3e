"""Appends each payment to a list, and reads that list to count them."""

from pathlib import Path

from plain import on, post, run

FILE = Path("payments.csv")
FILE.touch()


@on("pay")
def pay() -> None:
    with FILE.open("a") as file:
        file.write("1\n")


on("check")(lambda _: post(f"saved {len(FILE.read_text().splitlines())}"))
run()

"""What all suites have: an install, scenarios, and the verdict on what the users have seen meanwhile."""

from abc import ABC, abstractmethod
from pathlib import Path

from machines import Machine
from shell import Failure, require
from users import Users


class Suite(ABC):
    # The names of the methods that are scenarios. No command may fail in a planned one.
    PLANNED: tuple[str, ...] = ()
    FAULTS: tuple[str, ...] = ()

    def __init__(self, users: Users, machines: list[Machine], work: Path):
        self.users, self.work = users, work
        self.machines = {it.name: it for it in machines}
        self.round, self.version = 0, 1
        # Set by a scenario whose fault has a promised end.
        self.silence_seconds_max: float | None = None

    @abstractmethod
    def install(self) -> None: ...

    @abstractmethod
    def settle(self) -> None:
        """Waits until all nodes are back."""

    @abstractmethod
    def logs(self) -> str: ...

    def test(self, rounds: int, only: list[str]) -> bool:
        """Prints a line for each scenario in each round, and returns whether all have held."""
        held = True
        try:
            self.install()
            self.users.arrive()
            self.settle()
            print("ok      install", flush=True)
            for number in range(rounds):
                self.round = number
                for name in (*self.PLANNED, *self.FAULTS):
                    if name in only or not only:
                        held &= self.judge(name)
        except Failure as failure:
            print(f"FAILED  {failure}", flush=True)
            (self.work / "failure.log").write_text(self.logs())
            return False
        return held

    def judge(self, name: str) -> bool:
        if name.endswith("_machine") and not self.machines:
            print(f"skipped: {name} needs a cluster of the test's own")
            return True
        self.silence_seconds_max = None
        self.users.begin()
        getattr(self, name)()
        self.settle()
        outcome, limit = self.users.end(), self.silence_seconds_max
        held = not (outcome.lost or outcome.identifies or (outcome.failed and name in self.PLANNED))
        held &= limit is None or outcome.silence_seconds <= limit
        allowed = f" of {limit:.1f} s allowed" if limit else ""
        print(f"{'ok    ' if held else 'FAILED'}  {name}: {outcome}{allowed}", flush=True)
        if not held:
            (self.work / f"{name}-{self.round}.log").write_text(self.logs())
        return held

    def require_current_version(self) -> None:
        version = self.users.await_answer().version
        require(version == str(self.version), f"version {version} answers instead of {self.version}")

"""Test machines: each has its own namespaces, root and address, on a bridge in a private network."""

import os
import shlex
import signal
from pathlib import Path

import cgroups
from shell import HERE, run, start, until

# Where the control plane and the simulated Discord listen.
BRIDGE = "10.77.0.1"
NUMBERS = (1, 2, 3)


def address(number: int) -> str:
    return f"10.77.0.1{number}"


def pod_network(number: int) -> str:
    return f"10.78.{number}.0/24"


class Machine:
    def __init__(self, number: int, system: Path, work: Path, for_systemd: bool):
        self.number, self.name = number, f"node-{number}"
        self.work, self.boots = work, 0
        self.groups = cgroups.create(self.name)
        controllers = "" if for_systemd else " ".join(cgroups.own())
        self.first = f"{HERE}/boot {system} {work}/{self.name} {work}/shared {self.name} {controllers}"
        self.boot()

    def boot(self) -> None:
        line = f"{cgroups.entering(self.groups)} exec unshare -mnpuiCf --kill-child {self.first}"
        self.process = start(line, self.work / f"{self.name}.log")
        until(f"{self.name} boots", lambda: run(f"pgrep -x tini -P {self.process.pid}"), 30)
        self.pid = int(run(f"pgrep -P {self.process.pid}"))
        # The link of an earlier boot can outlive it.
        self.boots += 1
        self.link = f"{self.name}-{self.boots}"
        run(f"ip link add {self.link} type veth peer name eth0 address 02:00:00:00:00:0{self.number} netns {self.pid}")
        run(f"ip link set {self.link} master switch up")
        self.run(f"""
            ip link set lo up; ip link set eth0 up; ip address add {address(self.number)}/24 dev eth0
            ip route add default via {BRIDGE}; sysctl net.ipv4.ip_forward=1""")
        for other in set(NUMBERS) - {self.number}:
            self.run(f"ip route add {pod_network(other)} via {address(other)}")

    def lose(self) -> None:
        """Cuts the link first, so that connections fall silent instead of being closed."""
        run(f"ip link set {self.link} down")
        os.kill(self.pid, signal.SIGKILL)
        self.process.wait()

    def run(self, command: str, stdin: str = "") -> str:
        return run(self.inside(command), stdin, shown=f"{self.name}: {command}")

    def start(self, command: str) -> None:
        start(self.inside(command), self.work / f"{self.name}.log")

    def write(self, path: str, text: str) -> None:
        self.run(f"mkdir -p {Path(path).parent}; cat >{path}", text)

    def inside(self, command: str) -> str:
        shell = f"env -i HOME=/root PATH=/usr/sbin:/usr/bin:{self.work}/shared/bin bash -ec {shlex.quote(command)}"
        return f"{cgroups.entering(self.groups)} exec nsenter -t {self.pid} -m -n -p -u -i -C -r -w {shell}"


def create(system: Path, work: Path, for_systemd: bool = False, numbers: tuple[int, ...] = NUMBERS) -> list[Machine]:
    """This process must have a network of its own."""
    run("ip link set lo up; ip link add switch address 02:00:00:00:00:ff up type bridge")
    run(f"ip address add {BRIDGE}/24 dev switch")
    names = "".join(f"{address(number)} node-{number}\n" for number in NUMBERS)
    (work / "shared/hosts").write_text(f"127.0.0.1 localhost\n{BRIDGE} discord\n{names}")
    for number in NUMBERS:
        run(f"ip route add {pod_network(number)} via {address(number)}")
    return [Machine(number, system, work, for_systemd) for number in numbers]

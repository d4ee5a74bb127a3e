"""The test machines' cgroups. They are below those of this process, so its limits hold for them too."""

import os
from pathlib import Path


def own() -> dict[str, Path]:
    """This process's cgroup in each hierarchy, by its controllers. Version 2 has the empty name."""
    rows = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return {name: Path(f"/sys/fs/cgroup/{name.removeprefix('name=') or 'unified'}{path}") for _, name, path in rows}


def create(name: str) -> list[Path]:
    groups = [parent / name for parent in own().values()]
    for group in groups:
        group.mkdir()
        # By default, all its processes together would weigh as much as one other thread.
        if (group / "cpu.shares").exists():
            (group / "cpu.shares").write_text("8192")
        for setting in ("cpuset.cpus", "cpuset.mems"):
            if (group / setting).exists():
                (group / setting).write_text((group.parent / setting).read_text())
    return groups


def entering(groups: list[Path]) -> str:
    """The beginning of a line of bash that runs in these cgroups."""
    return "".join(f"echo $$ >{group}/cgroup.procs; " for group in groups)


def remove(groups: list[Path]) -> bool:
    for group in groups:
        for directory, _, _ in os.walk(group, topdown=False):
            os.rmdir(directory)
    return True

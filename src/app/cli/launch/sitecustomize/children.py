"""Has the bot's children load the script too, and marks the first process that runs the bot's own code."""

from __future__ import annotations

import os
import sys

from .environment import FOLDER
from .wrappers import replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import ModuleType
    from typing import Any


def pass_on_to_children() -> None:
    """Has child processes load this file even if the program sets PYTHONPATH. See `shim.sh`."""
    if "PATH" in os.environ:
        os.environ["PATH"] = with_entry(os.path.join(FOLDER, "bin"), os.environ["PATH"])
    put = os.putenv

    @replaces(os, "putenv")
    def put_with_folder(name: Any, value: Any) -> None:
        put(name, with_entry(FOLDER, value) if os.fsdecode(name) == "PYTHONPATH" else value)


def adapt_subprocess(module: ModuleType) -> None:
    """The same for a child that gets a changed copy of the environment."""
    initialize = module.Popen.__init__

    @replaces(module.Popen, "__init__")
    def initialize_with_folder(*args: Any, **options: Any) -> None:
        variables = dict(options.get("env") or {})
        if "APOLO_GATEWAY_URL" in variables and "PYTHONPATH" in variables:
            options["env"] = {**variables, "PYTHONPATH": with_entry(FOLDER, variables["PYTHONPATH"])}
        initialize(*args, **options)


def with_entry(entry: str, search_path: str | bytes) -> str:
    text = os.fsdecode(search_path)
    return text if entry in text.split(":") else ":".join(filter(None, [entry, text]))


def mark_first_process() -> None:
    """The first process that runs the bot's own code leaves its id to its children. Tools such as poetry do not."""
    script, words = sys.argv[0], getattr(sys, "orig_argv", None)
    if script == "-m" and words:
        script = words[-len(sys.argv)].replace(".", "/")
    is_tool = any(part.startswith(".") or part == "bin" for part in os.path.relpath(script or ".").split("/"))
    if not is_tool and (os.path.exists(script) or os.path.exists(f"{script}.py")):
        os.environ.setdefault("APOLO_FIRST_PROCESS", str(os.getpid()))

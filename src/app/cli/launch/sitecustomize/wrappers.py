"""Adds hooks to the functions of Python and of libraries."""

from __future__ import annotations

import sys
from importlib.machinery import ModuleSpec

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from types import ModuleType
    from typing import Any


def before(owner: Any, name: str, hook: Callable[..., None]) -> None:
    """Calls `hook` with the arguments of each call of a function, ahead of the function."""
    function = getattr(owner, name)

    def hooked(*args: Any, **options: Any) -> Any:
        hook(*args, **options)
        return function(*args, **options)

    setattr(owner, name, hooked)


class AdaptOnImport:
    """An import hook that changes some modules once the program has imported them. Most processes never do."""

    def __init__(self, adapters: dict[str, Callable[[ModuleType], None]]) -> None:
        self.adapters = adapters

    def find_spec(self, name: str, path: Any = None, target: ModuleType | None = None) -> ModuleSpec | None:
        if name not in self.adapters:
            return None
        later = sys.meta_path[sys.meta_path.index(self) + 1 :]
        specs = (finder.find_spec(name, path, target) for finder in later if hasattr(finder, "find_spec"))
        spec: Any = next(filter(None, specs), None)
        if spec is None or not hasattr(spec.loader, "exec_module"):
            return None
        execute = spec.loader.exec_module

        def execute_and_adapt(module: ModuleType) -> None:
            execute(module)
            # The loader of a zip file serves all its modules.
            if module.__name__ == name:
                self.adapters[name](module)

        spec.loader.exec_module = execute_and_adapt
        return spec  # type: ignore[no-any-return]

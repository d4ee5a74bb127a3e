"""Adds hooks to the functions of Python and of libraries. No other part replaces a function by itself."""

from __future__ import annotations

import sys
from importlib.machinery import ModuleSpec

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from types import ModuleType
    from typing import Any


# Libraries read these. trio 0.25.0, for example, does not start if `Path.exists` has no `__doc__`.
LOOKS = ("__module__", "__name__", "__qualname__", "__doc__", "__type_params__")
# `inspect.CO_COROUTINE`
COROUTINE_FLAG = 0x80


def replaces(owner: Any, name: str) -> Callable[[Any], None]:
    """A decorator that puts a wrapper in the place of a function, and makes it look like that function."""
    original = getattr(owner, name)

    def install(wrapper: Any) -> None:
        if isinstance(original, type(len)):
            wrapper = BuiltInWrapper(wrapper, original)
        disguise(wrapper, original)
        # `pickle` looks for a function where it was defined.
        home = sys.modules.get(getattr(original, "__module__", ""))
        for outer in getattr(original, "__qualname__", "").split(".")[:-1]:
            home = getattr(home, outer, None)
        if getattr(home, name, None) is original:
            try:
                setattr(home, name, wrapper)
            except TypeError:
                pass  # A class of native code can't be changed.
        if getattr(owner, name) is not wrapper:
            setattr(owner, name, wrapper)

    return install


def disguise(wrapper: Any, original: Any) -> None:
    """Like `functools.update_wrapper`, whose import would slow each start."""
    # From Python 3.14 on, reading the annotations would evaluate them.
    annotations = "__annotate__" if hasattr(original, "__annotate__") else "__annotations__"
    for attribute in (*LOOKS, annotations):
        if hasattr(original, attribute):
            setattr(wrapper, attribute, getattr(original, attribute))
    vars(wrapper).update(getattr(original, "__dict__", {}), __wrapped__=original)


def before(owner: Any, name: str, hook: Callable[..., None]) -> None:
    """Calls `hook` with the arguments of each call of a function, ahead of the function."""
    function = getattr(owner, name)

    def hooked(*args: Any, **options: Any) -> Any:
        hook(*args, **options)
        return function(*args, **options)

    async def hooked_coroutine(*args: Any, **options: Any) -> Any:
        return await hooked(*args, **options)

    is_coroutine = hasattr(function, "__code__") and function.__code__.co_flags & COROUTINE_FLAG
    replaces(owner, name)(hooked_coroutine if is_coroutine else hooked)


class BuiltInWrapper:
    """Stands for a built-in function. A Python function would become a method in a class, and miss `os.supports_fd`."""

    def __init__(self, call: Any, original: Any) -> None:
        self._call, self.__wrapped__ = call, original

    def __call__(self, *args: Any, **options: Any) -> Any:
        return self._call(*args, **options)

    def __eq__(self, other: object) -> bool:
        return other is self or other is self.__wrapped__

    def __hash__(self) -> int:
        return hash(self.__wrapped__)

    def __reduce__(self) -> str:
        return str(self.__wrapped__.__name__)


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

        @replaces(spec.loader, "exec_module")
        def execute_and_adapt(module: ModuleType) -> None:
            execute(module)
            # The loader of a zip file serves all its modules.
            if module.__name__ == name:
                self.adapters[name](module)

        return spec  # type: ignore[no-any-return]

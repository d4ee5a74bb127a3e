"""Prints how the functions of the modules in its arguments look, and those of their classes."""

import importlib
import inspect
import os
import pickle
import re
import sys
from collections.abc import Callable
from typing import Any

LOOKS: list[Callable[[Any], Any]] = [
    lambda it: (it.__name__, it.__qualname__, it.__doc__),
    # A method of a native class has no module, and is pickled by way of its class.
    lambda it: inspect.ismethoddescriptor(inspect.unwrap(it)) or (it.__module__, getattr(it, "__annotations__", None)),
    lambda it: inspect.ismethoddescriptor(inspect.unwrap(it)) or pickle.loads(pickle.dumps(it)) is it,
    lambda it: str(inspect.signature(it)),
    inspect.iscoroutinefunction,
    lambda it: hasattr(it, "__get__"),
    lambda it: it in os.supports_fd,
]


def look_at(function: Any, look: Callable[[Any], Any]) -> Any:
    try:
        return look(function)
    except Exception as error:
        return type(error)


def show(path: str, owner: Any) -> None:
    for name in dir(owner):
        member = inspect.getattr_static(owner, name, None)
        if inspect.isclass(member) and inspect.ismodule(owner):
            show(f"{path}.{name}", member)
        elif callable(member) and not inspect.isclass(member):
            looks = str([look_at(member, it) for it in LOOKS])
            print(f"{path}.{name}", re.sub("0x[0-9a-f]+", "", looks))


for module in sys.argv[1:]:
    show(module, importlib.import_module(module))

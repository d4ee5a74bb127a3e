from __future__ import annotations

from typing import Any

# A node keeps no more of an error.
ERROR_LENGTH_MAX = 4096


class ApoloError(Exception):
    """An operation failed. Unless it is one of the errors below, nothing was done.

    `code` is for example `noHandler`, `unavailable`, `overloaded`, `notConnected` or `closed`.
    """

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


class ConflictError(ApoloError):
    """A condition does not hold: a lock is taken, or a key has another value than expected."""


class HandlerError(ApoloError):
    """The handler has run, and failed with this message."""


class InDoubtError(ApoloError):
    """The operation may have been carried out: the answer did not come in time, or the connection ended before."""


class UnrecoverableError(Exception):
    """A job's handler raises this if another attempt would fail too."""


def text_of(error: Exception) -> str:
    """What a handler has raised, as text that every node can read."""
    try:
        text = str(error)
    except Exception:
        text = ""
    return (text or type(error).__name__)[:ERROR_LENGTH_MAX].encode(errors="replace").decode()


def error_from(problem: dict[str, Any]) -> ApoloError:
    """The error that a node's answer describes."""
    code, message = problem["code"], problem["message"]
    if code in ("handlerFailed", "handlerPanicked"):
        return HandlerError(code, message)
    if problem.get("mayHaveRun") or code == "inDoubt":
        return InDoubtError(code, message)
    if code == "conflict":
        return ConflictError(code, message)
    return ApoloError(code, message)

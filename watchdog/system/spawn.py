"""Calls the C library's posix_spawn(3).

`os.posix_spawn` cannot start a new session if Python was built for an old C library, as
conda-forge's is.
"""

import contextlib
import ctypes
import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

SETPGROUP: Final = 0x02
SETSIGDEF: Final = 0x04
SETSIGMASK: Final = 0x08
SETSCHEDULER: Final = 0x20
SETSID: Final = 0x80

_LIBC: Final = ctypes.CDLL(None)
_Opaque: Final = ctypes.c_long * 128
"""Room for any of the structures. The largest, posix_spawnattr_t, has 336 bytes."""
_ADD_ACTION: Final[dict[int, Callable[..., int]]] = {
    os.POSIX_SPAWN_OPEN: _LIBC.posix_spawn_file_actions_addopen,
    os.POSIX_SPAWN_CLOSE: _LIBC.posix_spawn_file_actions_addclose,
    os.POSIX_SPAWN_DUP2: _LIBC.posix_spawn_file_actions_adddup2,
}


def posix_spawn(
    path: str,
    argv: Sequence[str],
    environment: Mapping[str, str],
    *,
    file_actions: Iterable[tuple[Any, ...]] = (),
    setsid: bool = False,
    setpgroup: int | None = None,
    setsigmask: Iterable[int] = (),
    setsigdef: Iterable[int] = (),
    scheduler: tuple[int, os.sched_param] | None = None,
) -> int:
    """Start a program like `os.posix_spawn`, except that the signal mask is never inherited."""
    if not argv or not all(name and "=" not in name for name in environment):
        raise ValueError("no arguments, or an illegal environment variable name")
    variables = ["=".join(variable) for variable in environment.items()]
    with _structure("posix_spawn_file_actions") as actions, _structure("posix_spawnattr") as setup:
        for kind, *arguments in file_actions:
            values = [_encoded(one) if isinstance(one, str) else one for one in arguments]
            _check(_ADD_ACTION[kind](actions, *values))
        flags = SETSIGMASK | SETSIGDEF | (SETSID if setsid else 0)
        _check(_LIBC.posix_spawnattr_setsigmask(setup, _signal_set(setsigmask)))
        _check(_LIBC.posix_spawnattr_setsigdefault(setup, _signal_set(setsigdef)))
        if setpgroup is not None:
            flags |= SETPGROUP
            _check(_LIBC.posix_spawnattr_setpgroup(setup, setpgroup))
        if scheduler is not None:
            flags |= SETSCHEDULER
            policy, param = scheduler
            priority = ctypes.c_int(param.sched_priority)
            _check(_LIBC.posix_spawnattr_setschedpolicy(setup, policy))
            _check(_LIBC.posix_spawnattr_setschedparam(setup, ctypes.byref(priority)))
        _check(_LIBC.posix_spawnattr_setflags(setup, flags))
        pid, lists = ctypes.c_int(), (_strings(argv), _strings(variables))
        if code := _LIBC.posix_spawn(ctypes.byref(pid), _encoded(path), actions, setup, *lists):
            raise OSError(code, os.strerror(code), path)
    return pid.value


def _check(code: int) -> None:
    if code:
        raise OSError(code, os.strerror(code))


@contextlib.contextmanager
def _structure(name: str) -> Iterator[object]:
    memory = _Opaque()
    _check(getattr(_LIBC, f"{name}_init")(memory))
    try:
        yield memory
    finally:
        getattr(_LIBC, f"{name}_destroy")(memory)


def _signal_set(numbers: Iterable[int]) -> object:
    signals = _Opaque()
    for number in numbers:
        if _LIBC.sigaddset(signals, int(number)):
            raise ValueError(f"{number} is not a signal")
    return signals


def _encoded(text: str) -> bytes:
    if "\0" in text:
        raise ValueError("embedded null byte")
    return os.fsencode(text)


def _strings(texts: Sequence[str]) -> object:
    """Return an array of C strings that ends with NULL."""
    return (ctypes.c_char_p * (len(texts) + 1))(*map(_encoded, texts))

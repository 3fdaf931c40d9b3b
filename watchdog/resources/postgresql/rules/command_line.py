"""The command line of a postmaster, as `postmaster.opts` records it."""

import getopt
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

FLAGS: Final = "B:bc:D:d:EeFf:h:ijk:lN:nOo:Pp:r:S:sTt:W:"


class StartOptions(NamedTuple):
    directory: str
    config_file: str
    others: tuple[str, ...]


def split(text: str) -> list[str]:
    """Return the executable and its arguments from the contents of `postmaster.opts`."""
    executable, _, rest = text.rstrip("\n").partition(' "')
    if not executable:
        return []
    return [executable, *(rest.removesuffix('"').split('" "') if rest else ())]


def join(args: Sequence[str]) -> str:
    return " ".join([args[0], *(f'"{arg}"' for arg in args[1:])]) + "\n"


def options_of(arguments: Sequence[str], without: Collection[str] = ()) -> StartOptions:
    """Parse postmaster arguments. If an option is repeated, only its last value is kept."""
    short = [f"-c{arg[2:]}" if arg.startswith("--") else arg for arg in arguments]
    try:
        pairs, _ = getopt.getopt(short, FLAGS)
    except getopt.GetoptError as error:
        raise ValueError(f"postmaster.opts: {error}; start the server once manually") from None
    last: dict[str, tuple[str, ...]] = {}
    for flag, value in pairs:
        key = value.partition("=")[0].replace("-", "_").lower() if flag == "-c" else flag
        last.pop(key, None)
        last[key] = (flag, value) if f"{flag[1]}:" in FLAGS else (flag,)
    for name in (*without, *(("-h",) if "listen_addresses" in without else ())):
        last.pop(name, None)
    directory = last.pop("-D", ("",))[-1]
    config_file = last.pop("config_file", ("",))[-1].partition("=")[2]
    others = tuple(arg for option in last.values() for arg in option)
    return StartOptions(directory, config_file, others)

"""Why the file of a program does not run, or runs as something else than it looks like.

The file is judged as the kernel reads it (execve(2)): the first line of a script names its
interpreter, to the last byte. `check`, `hook test` and the daemon use the same function, so they
agree.
"""

import hashlib
import os
import re
import shlex
from typing import Final, NamedTuple

PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""Where `#!/usr/bin/env NAME` looks for NAME, in the environment that the daemon sets."""
HEAD_SIZE: Final = 4096
WHOLE_SIZE: Final = 64 << 10
UTF8_MARK: Final = b"\xef\xbb\xbf"
UTF16_MARKS: Final = (b"\xff\xfe", b"\xfe\xff")
ELF: Final = b"\x7fELF"
NEWLINE: Final = b"\n"
MARKED_SIZE: Final = 1 << 20
MARK_SIZE: Final = 8
_of_system: Final = re.compile(r"/(usr/(?!local/)|s?bin/|lib)").match
_of_bash: Final = re.compile(
    rb"^[ \t]*((if|elif|while|until|then|else|do|!)[ \t]+)*\[\[[ \t]", re.MULTILINE
).search
_is_shell: Final = re.compile(r"(a|ba|da|k|mk|z)?sh").fullmatch
_reads_scripts: Final = re.compile(r"(a|ba|da|k|mk|z)?sh|(python|perl|ruby)[\d.]*").fullmatch


class ExecutableProblem(NamedTuple):
    """A fault of a file. `what` continues "the hook FILE"; `is_fatal`: it cannot be started."""

    what: str
    hint: str
    is_fatal: bool = True


def flaw(path: str, *, through_shell: bool, size: int = HEAD_SIZE) -> ExecutableProblem | None:
    """The fault of an executable file; None if it has none, or cannot be read.

    `through_shell`: it is started by a line of sh, which can run a text without `#!`.
    """
    try:
        if os.statvfs(path).f_flag & os.ST_NOEXEC:
            hint = "move it to another one, or mount that one without noexec"
            return ExecutableProblem("is on a file system that runs no programs (noexec)", hint)
        with open(path, "rb") as file:
            head = file.read(size)
    except OSError:
        return None
    if head.startswith(ELF):
        return None
    if head.startswith(b"#!"):
        return _of_interpreter(head, path) or _of_lines(head, path)
    found = _of_beginning(head, path)
    if found and through_shell:  # sh runs some files that the kernel refuses
        return found._replace(is_fatal=b"\0" in head)
    if found or through_shell:
        return found or _of_lines(head, path)
    return ExecutableProblem("has no #! line at its beginning", "write #!/bin/sh as the first line")


def is_script(path: str) -> bool:
    """True if another program reads the file. That program needs the permission to read it."""
    try:
        with open(path, "rb") as file:
            return file.read(len(ELF)) != ELF
    except OSError:
        return False


def script_of(argv: tuple[str, ...]) -> str:
    """The FILE in `sh FILE` or `python3 FILE`; "" for other programs, or without a file."""
    name = os.path.basename(argv[0])
    if not _reads_scripts(name):
        return ""
    given = "c" if _is_shell(name) else "cem"  # sh -c, perl -e, python3 -m: no file follows
    for word in argv[1:]:
        if not word.startswith("-"):
            return word if word.startswith("/") else ""
        if set(word) & set(given):
            break
    return ""


def mark(argv: tuple[str, ...]) -> bytes:
    """A digest that is the same on every node with the same program; empty if it has none.

    Files of the system are left out: they differ between releases, and operators do not copy them.
    A file that cannot be read gives an empty digest, too.
    """
    own = [path for path in (argv[0], script_of(argv)) if path and not _of_system(path)]
    digest = hashlib.sha256()
    try:
        for path in own:
            with open(path, "rb") as file:
                digest.update(file.read(MARKED_SIZE))
    except OSError:
        return b""
    return digest.digest()[:MARK_SIZE] if own else b""


def _of_beginning(head: bytes, path: str) -> ExecutableProblem | None:
    """The fault of a text that does not begin with `#!`, but was perhaps meant to."""
    if b"\0" in head:
        return ExecutableProblem("is no program, or a text in UTF-16", "save it as UTF-8")
    if not head.strip():
        return ExecutableProblem("is empty, so it does nothing", "write what it should do")
    if head.startswith(UTF8_MARK):
        what = "begins with a byte-order mark, which hides its #! line"
        return ExecutableProblem(what, rf"sed -i '1s/^\xEF\xBB\xBF//' {shlex.quote(path)}")
    if re.match(rb"\s+#!", head):
        what = "has something before its #! line, which must be the first"
        return ExecutableProblem(what, "remove what stands before #!")
    return None


def _of_interpreter(head: bytes, path: str) -> ExecutableProblem | None:
    """The fault of the first line: its program is missing or cannot be run."""
    line = os.fsdecode(head.partition(b"\n")[0])
    name, _, rest = line[2:].strip(" \t").partition(" ")
    program = os.path.join("/", name)  # a hook's directory is /
    is_forgiven = os.path.exists(program) if not rest else "perl" in name  # perl -w reads past it
    if line.endswith("\r") and not is_forgiven:
        what = "has Windows line ends, so its interpreter is not found"
        return ExecutableProblem(what, _without_returns(path))
    if not name:
        return None  # the kernel does not accept it as a script, but sh runs it
    if name[0] != "/" and not os.path.exists(program):
        return ExecutableProblem(
            f"has a #! line without the whole path of {name}", f"write #!/usr/bin/env {name}"
        )
    if not os.path.isfile(program) or not os.access(program, os.X_OK):
        return ExecutableProblem(f"needs {program}, which is not there", _install(program))
    if os.path.basename(program) == "env":
        if (
            rest.strip() and rest.strip()[0] != "-" and " " in rest.strip()
        ):  # the kernel splits once
            what = f"has several words after env, which looks for a program called `{rest.strip()}`"
            return ExecutableProblem(what, f"write #!{name} -S {rest.strip()}")
        wanted = next((w for w in rest.split() if w[0] != "-" and "=" not in w), "")
        if wanted and not _is_found(wanted):
            return ExecutableProblem(f"needs {wanted}, which is not in {PATH}", _install(wanted))
    return None


def _of_lines(head: bytes, path: str) -> ExecutableProblem | None:
    """Windows line ends, which a shell reads as part of the last word; or `[[` of bash in sh."""
    first = head.partition(b"\n")[0] if head.startswith(b"#!") else b"#!sh"
    names = [os.path.basename(word) for word in os.fsdecode(first[2:]).split()]
    shell = next(filter(_is_shell, names), "")
    if shell and b"\r\n" in head:
        what = f"has Windows line ends, which {shell} takes as a part of the words"
        return ExecutableProblem(what, _without_returns(path), is_fatal=False)
    found = _of_bash(head) if shell == "sh" else None
    if found and os.path.basename(os.path.realpath("/bin/sh")) == "dash":  # Debian's and Ubuntu's
        what = f"has [[ in line {head.count(NEWLINE, 0, found.end()) + 1}, which sh does not know"
        return ExecutableProblem(what, "write #!/bin/bash as the first line", is_fatal=False)
    return None


def _is_found(name: str) -> bool:
    folders = [""] if "/" in name else [f"{folder}/" for folder in PATH.split(":")]
    return any(os.access(folder + name, os.X_OK) for folder in folders)


def _install(program: str) -> str:
    return f"install {program}, or correct the first line"


def _without_returns(path: str) -> str:
    return rf"sed -i 's/\r$//' {shlex.quote(path)}"

"""Diagnoses why an executable file cannot be run, or would not run as its author intended.

Files are interpreted as execve(2) does: the first line of a script names its interpreter, byte for
byte. `quorumdog check`, `hook test` and the daemon all use this module, so they agree.
"""

import os
import re
import shlex
from typing import Final, NamedTuple

PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""The PATH with which hooks and command probes run, and which `#!/usr/bin/env NAME` searches."""
HEAD_SIZE: Final = 4096
WHOLE_SIZE: Final = 64 << 10
UTF8_BOM: Final = b"\xef\xbb\xbf"
ELF: Final = b"\x7fELF"
NEWLINE: Final = b"\n"
DIGESTED_SIZE_MAX: Final = 1 << 20
MARK_SIZE: Final = 8
_is_system_file: Final = re.compile(r"/(usr/(?!local/)|s?bin/|lib)").match
_find_bash_test: Final = re.compile(
    rb"^[ \t]*((if|elif|while|until|then|else|do|!)[ \t]+)*\[\[[ \t]", re.MULTILINE
).search
_is_shell: Final = re.compile(r"(a|ba|da|k|mk|z)?sh").fullmatch
_reads_scripts: Final = re.compile(r"(a|ba|da|k|mk|z)?sh|(python|perl|ruby)[\d.]*").fullmatch


class ExecutableProblem(NamedTuple):
    """A problem with an executable file, and a hint on how to fix it.

    `what` completes the sentence "the hook FILE ...". `is_fatal` means that it cannot be started.
    """

    what: str
    hint: str
    is_fatal: bool = True


def flaw(path: str, *, through_shell: bool, size: int = HEAD_SIZE) -> ExecutableProblem | None:
    """Return the problem with the executable `path`; None if there is none or it is unreadable.

    Set `through_shell` if sh starts the file, because sh also runs scripts without a `#!` line.
    """
    try:
        if os.statvfs(path).f_flag & os.ST_NOEXEC:
            hint = "move it to another file system, or remount without noexec"
            return ExecutableProblem("is on a file system that is mounted noexec", hint)
        with open(path, "rb") as file:
            head = file.read(size)
    except OSError:
        return None
    if head.startswith(ELF):
        return None
    if head.startswith(b"#!"):
        return _check_interpreter(head, path) or _check_shell_script(head, path)
    found = _check_start(head, path)
    if found and through_shell:  # sh runs some files that the kernel refuses
        return found._replace(is_fatal=b"\0" in head)
    if found or through_shell:
        return found or _check_shell_script(head, path)
    return ExecutableProblem("has no #! line", "write #!/bin/sh as the first line")


def is_script(path: str) -> bool:
    """True if `path` is not an ELF binary, so that running it also requires read permission."""
    try:
        with open(path, "rb") as file:
            return file.read(len(ELF)) != ELF
    except OSError:
        return False


def script_of(argv: tuple[str, ...]) -> str:
    """Return FILE from a command such as `sh FILE` or `python3 FILE`; "" for any other command."""
    name = os.path.basename(argv[0])
    if not _reads_scripts(name):
        return ""
    code_options = "c" if _is_shell(name) else "cem"  # sh -c, perl -e, python3 -m: no file follows
    for word in argv[1:]:
        if not word.startswith("-"):
            return word if word.startswith("/") else ""
        if set(word) & set(code_options):
            break
    return ""


def mark(argv: tuple[str, ...]) -> bytes:
    """Return a digest of a command's program and script, for comparing hooks between nodes.

    System files are excluded, because they differ between distribution releases. The digest is
    empty if no other file is involved, or if one is unreadable.
    """
    import hashlib  # noqa: PLC0415 loads OpenSSL, which the guardian does not need

    own = [path for path in (argv[0], script_of(argv)) if path and not _is_system_file(path)]
    digest = hashlib.sha256()
    try:
        for path in own:
            with open(path, "rb") as file:
                digest.update(file.read(DIGESTED_SIZE_MAX))
    except OSError:
        return b""
    return digest.digest()[:MARK_SIZE] if own else b""


def _check_start(head: bytes, path: str) -> ExecutableProblem | None:
    if b"\0" in head:
        return ExecutableProblem(
            "is not a valid binary, or is a script in UTF-16", "save it as UTF-8"
        )
    if not head.strip():
        return ExecutableProblem("is empty", "add the commands to run")
    if head.startswith(UTF8_BOM):
        what = "begins with a byte-order mark, which hides its #! line"
        return ExecutableProblem(what, rf"sed -i '1s/^\xEF\xBB\xBF//' {shlex.quote(path)}")
    if re.match(rb"\s+#!", head):
        what = "has white space before its #! line"
        return ExecutableProblem(what, "move #! to the very start of the file")
    return None


def _check_interpreter(head: bytes, path: str) -> ExecutableProblem | None:
    line = os.fsdecode(head.partition(b"\n")[0])
    name, _, rest = line[2:].strip(" \t").partition(" ")
    program = os.path.join("/", name)  # hooks run in /
    is_tolerated = os.path.exists(program) if not rest else "perl" in name  # perl -w reads past it
    if line.endswith("\r") and not is_tolerated:
        what = "has Windows line ends, so its interpreter is not found"
        return ExecutableProblem(what, _strip_cr_command(path))
    if not name:
        return None  # the kernel does not accept it as a script, but sh runs it
    if name[0] != "/" and not os.path.exists(program):
        return ExecutableProblem(
            f"has a #! line without the full path of {name}", f"write #!/usr/bin/env {name}"
        )
    if not os.path.isfile(program) or not os.access(program, os.X_OK):
        return ExecutableProblem(
            f"needs {program}, which is missing or not executable", _install_hint(program)
        )
    if os.path.basename(program) == "env":
        rest = rest.strip()
        if " " in rest and rest[0] != "-":  # the kernel passes `rest` as a single argument
            what = f"has several words after env, which looks for a program called `{rest}`"
            return ExecutableProblem(what, f"write #!{name} -S {rest}")
        wanted = next((w for w in rest.split() if w[0] != "-" and "=" not in w), "")
        if wanted and not _is_on_path(wanted):
            return ExecutableProblem(
                f"needs {wanted}, which is not in {PATH}", _install_hint(wanted)
            )
    return None


def _check_shell_script(head: bytes, path: str) -> ExecutableProblem | None:
    first = head.partition(b"\n")[0] if head.startswith(b"#!") else b"#!sh"
    names = [os.path.basename(word) for word in os.fsdecode(first[2:]).split()]
    shell = next(filter(_is_shell, names), "")
    if shell and b"\r\n" in head:
        what = f"has Windows line ends, which {shell} treats as part of the commands"
        return ExecutableProblem(what, _strip_cr_command(path), is_fatal=False)
    found = _find_bash_test(head) if shell == "sh" else None
    if found and os.path.basename(os.path.realpath("/bin/sh")) == "dash":  # Debian's and Ubuntu's
        what = (
            f"has [[ in line {head.count(NEWLINE, 0, found.end()) + 1}, which sh does not support"
        )
        return ExecutableProblem(what, "write #!/bin/bash as the first line", is_fatal=False)
    return None


def _is_on_path(name: str) -> bool:
    prefixes = [""] if "/" in name else [f"{prefix}/" for prefix in PATH.split(":")]
    return any(os.access(prefix + name, os.X_OK) for prefix in prefixes)


def _install_hint(program: str) -> str:
    return f"install {program}, or correct the first line"


def _strip_cr_command(path: str) -> str:
    return rf"sed -i 's/\r$//' {shlex.quote(path)}"

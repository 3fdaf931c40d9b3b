"""The process that runs one call of a provider without privileges, and prints its answer.

A *provider* is a program that routes an external address, such as a cloud IP, to this node
(`claim`), or tells where it points (`report`). This supervising process has the privileges of the
guardian, its parent, so that it can read the credentials. It gets the request in environment
variables. On stdin, the guardian sends the end of the lease after each renewal, and closes the pipe
to cancel the call. A claim is started and kept running only before the last such time, by this
process's own reading of the clock. A guardian that is frozen, or that spawned this process just
before the whole machine was suspended, therefore causes no claim without a lease.
"""

import contextlib
import gc
import json
import os
import re
import select
import signal
import stat
import sys
from typing import Final

from watchdog.guardian.programs import children, hook_start, processes, users
from watchdog.guardian.programs.children import sealed
from watchdog.guardian.programs.providers import LEASE_END
from watchdog.masking import mask
from watchdog.plan.codec import decode
from watchdog.plan.model import ExternalPlan
from watchdog.providers.protocol import (
    FAILURES,
    Answer,
    Request,
    State,
    parse_answer,
    parse_request,
)
from watchdog.system import capabilities, libc
from watchdog.system.executables import PATH
from watchdog.timing import clock
from watchdog.timing.duration import format_ms
from watchdog.timing.instant import MS, SECOND

SHIPPED: Final = (sys.executable, "-I", "-m", "watchdog.providers")
NOBODY: Final = users.Account("nobody", 65534, 65530, (65530,))
"""The default account for providers. It is not the user `quorumdog`, who can obtain the cluster
key. The group ID is unassigned, so that other processes of `nobody` cannot read the credentials:
the kernel lets a process inspect another only if both user and group are equal."""
CREDENTIALS_FD: Final = 8
SIZE_MAX: Final = 64 * 1024
TEXT_MAX: Final = 400
SECRET_WORD: Final = re.compile(r"[\w+/~-]{16,}")
KILLS_MAX: Final = 100
NO_LEASE: Final = "this node is no longer the coordinator"


class SetupError(Exception):
    """The provider cannot be started. The arguments are the problem and the remedy."""


class AbortedError(Exception):
    """The call must not continue. The argument is the reason."""


class Permit:
    """Tracks how long the provider may keep running.

    It must stop at its timeout, when the guardian cancels the call, or, if it is claiming the
    address, when the lease ends.
    """

    def __init__(self, request: Request) -> None:
        self._timeout_ms = request.deadline_ms
        self._timeout_ns = self._lease_ns = clock.boot_ns() + request.deadline_ms * MS
        if request.action == "claim":
            self._lease_ns = 0
            select.select([0], [], [], request.deadline_ms / 1000)

    def left_s(self) -> float:
        """Return the remaining time. Raises AbortedError if there is none."""
        with contextlib.suppress(BlockingIOError):
            while data := os.read(0, LEASE_END.size):
                (self._lease_ns,) = LEASE_END.unpack(data)
            raise AbortedError(NO_LEASE)
        now_ns = clock.boot_ns()
        if now_ns >= self._timeout_ns:
            raise AbortedError(f"no answer within {format_ms(self._timeout_ms)}")
        if now_ns >= self._lease_ns:
            raise AbortedError(NO_LEASE)
        return (min(self._timeout_ns, self._lease_ns) - now_ns) / SECOND


def main() -> None:
    external = decode(ExternalPlan, json.loads(os.environ["EXTERNAL"]), {})
    os.chdir("/")
    processes.set_oom_score("self", 0)
    libc.become_subreaper()
    try:
        answer = _call(external, parse_request(os.environ["REQUEST"]))
    except SetupError as error:
        answer = Answer(State.MISCONFIGURED, *error.args)
    except (AbortedError, OSError) as error:
        answer = Answer(State.UNKNOWN, str(error))
    finally:
        _kill_descendants()
    sys.stdout.write(answer.line())


def _call(external: ExternalPlan, request: Request) -> Answer:
    account = _account(external.user)
    argv = [*_command(external.provider, account), request.action]
    inherited, secret = {}, b""
    if external.credentials:
        secret = _read_credentials(external.credentials)
        inherited[CREDENTIALS_FD] = sealed("credentials", secret)
        request = request._replace(credentials_file=f"/proc/self/fd/{CREDENTIALS_FD}")
    inherited[0] = sealed("request", request.encoded().encode())
    stdout, inherited[1] = os.pipe()
    stderr, inherited[2] = os.pipe()
    if account:
        for fd in inherited.values():
            os.fchown(fd, account.uid, -1)  # so that it can open them by path, like /dev/stderr
    environment = children.ENVIRONMENT | {"PATH": PATH} | request.variables()
    permit = Permit(request)
    permit.left_s()
    pid = children.spawn(argv, inherited, environment)
    try:
        output = _read_until_exit(pid, (stdout, stderr), permit)
    finally:
        with contextlib.suppress(OSError):
            os.killpg(pid, signal.SIGKILL)
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    answer = _interpret(code, _last_line(output[stdout]), _last_line(output[stderr]))
    return _masked(answer, secret.decode(errors="replace"))


def _account(user: str) -> users.Account | None:
    """Return the account that runs the provider, or None if no change of user is needed."""
    account = users.find(user) if user else NOBODY
    if account is None:
        raise SetupError(f"there is no user {user}", "create it, or correct the option `user`")
    if os.geteuid() != 0 or account.uid == 0:
        return None
    missing = capabilities.missing(capabilities.FOR_SWITCHING_USERS)
    if missing or not users.setpriv():
        what = f"running it as {account.name} needs {', '.join(missing) or 'setpriv (util-linux)'}"
        raise SetupError(what, 'provide that, or write user = "root"')
    return account


def _command(provider: tuple[str, ...], account: users.Account | None) -> list[str]:
    if not os.path.isabs(provider[0]):
        if account and (place := users.unreadable(account, [sys.executable, __file__])):
            remedy = "install quorumdog where all users can read it, or set the option `user`"
            raise SetupError(f"{account.name} cannot read {place}", remedy)
        provider = (*SHIPPED, *provider)
    elif not os.path.exists(provider[0]):
        remedy = "install it, or correct the option `provider`"
        raise SetupError(f"{provider[0]} does not exist", remedy)
    else:
        owners = hook_start.trusted_owners(None if account is NOBODY else account)
        if found := users.file_refusal(provider, owners, account):
            remedy = f"run `{found.command}`" if found.command else found.advice
            raise SetupError(f"{provider[0]}: {found.what}", remedy)
    if account is None:
        return [*provider]
    prefix = users.prefix(account, keeps_nothing=True, dies_with_us=True, has_extra_groups=True)
    return [*prefix, *provider]


def _read_credentials(path: str) -> bytes:
    remedy = "put the provider's secret there, with mode 0600"
    try:
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
            status = os.fstat(file.fileno())
            if not stat.S_ISREG(status.st_mode) or not 0 < status.st_size <= SIZE_MAX:
                raise SetupError(f"{path} is empty, too large or not a regular file", remedy)
            if status.st_mode & (stat.S_IROTH | stat.S_IWOTH):
                raise SetupError(f"all users have access to {path}", f"run `chmod 600 {path}`")
            return file.read(SIZE_MAX)
    except OSError as error:
        raise SetupError(f"cannot read {path}: {error.strerror}", remedy) from None


def _read_until_exit(pid: int, pipes: tuple[int, int], permit: Permit) -> dict[int, bytes]:
    """Read `pipes` until the provider exits, and return the last SIZE_MAX bytes of each.

    EOF never arrives, because this process also has the write ends.
    """
    output, exited = dict.fromkeys(pipes, b""), libc.pidfd_open(pid)
    while True:
        has_exited = exited in select.select([0, exited, *pipes], [], [], permit.left_s())[0]
        for fd in select.select(pipes, [], [], 0)[0]:
            output[fd] = (output[fd] + os.read(fd, SIZE_MAX))[-SIZE_MAX:]
        if has_exited:
            return output


def _kill_descendants() -> None:
    """Kill the provider's remaining descendants.

    Killing its process group is not enough, because programs such as timeout(1) create their own.
    """
    with contextlib.suppress(ChildProcessError):
        for _ in range(KILLS_MAX):
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
            for pid, start in processes.descendants(lambda _: False).items():
                processes.kill(pid, start)
            clock.pause(0.005)


def _last_line(output: bytes) -> str:
    return output.decode(errors="replace").strip().rpartition("\n")[2]


def _interpret(code: int, printed: str, error: str) -> Answer:
    answer = parse_answer(printed)
    if answer and (code == 0 or answer.state in FAILURES):
        return answer
    what = f"exit code {code}" if code > 0 else f"killed by signal {-code}"
    if code == 0:
        what = "it printed none of here, elsewhere, pending and unknown"
    detail = ": ".join(filter(None, (what, error or printed)))
    if code in (126, 127):  # the shell's codes for a command that it cannot execute or find
        return Answer(State.MISCONFIGURED, detail, "install the commands that the provider needs")
    return Answer(State.UNKNOWN, detail)


def _masked(answer: Answer, secret: str) -> Answer:
    secrets = [line for line in secret.splitlines() if len(line.strip()) > 3]  # not "};"
    secrets += SECRET_WORD.findall(secret)
    detail, remedy = (mask(text, secrets)[:TEXT_MAX] for text in (answer.detail, answer.remedy))
    return answer._replace(detail=detail, remedy=remedy)


if __name__ == "__main__":
    gc.freeze()  # the collections at exit need not examine the imported modules
    main()

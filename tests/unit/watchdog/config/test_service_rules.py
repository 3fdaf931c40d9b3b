"""Rules between services."""

import pytest

from tests.unit.watchdog.config.samples import GOOD, errors, loaded
from tests.unit.watchdog.config.test_rules import warnings
from watchdog.config.service_rules import start_order

DISK = '[service.data]\nagent = "ocf:heartbeat:Filesystem"\n'
REDIS = GOOD + '[service.a]\nagent = "builtin:redis"\n'
WATCHDOG = 'watchdog_device = "/dev/watchdog"\ntiming = "watchdog"\n'
DATABASE = GOOD + '[postgresql]\ndata = "/var/lib/postgresql/15/main"\n[service.a]\n'


def services(**lines: str) -> str:
    """Return a file with a service for each name."""
    return GOOD + "".join(f'[service.{n}]\nagent = "/a"\n{line}\n' for n, line in lines.items())


def in_cluster(lines: str) -> str:
    """Return a file with more options in [cluster]."""
    return GOOD.replace("[nodes]", f"{lines}\n[nodes]")


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (services(a='after=["b"]', b='after=["c"]', c='after=["a"]'), "a after b after c after a"),
        (services(a='after = ["a"]'), "cycle: a after a"),
        (services(a='after = ["dta"]', data=""), "did you mean `data`?"),
        (services(a='after = ["b"]', b="restarts = -1"), "restarts"),
        (services(a='after = ["b"]\nbefore_vip = true', b=""), "which waits for them"),
        (services(a='after = ["b"]\nwhere = "everywhere"', b=""), "would never start"),
        (services(a="levels = [10]"), "has no meaning for /a"),
        (services(a='params.pgdata = "/d/"\n[postgresql]\ndata = "/d"'), "runs the server that"),
        (DATABASE + 'agent = "systemd:postgresql@15-main"', "runs the server that"),
        (DATABASE + 'agent = "systemd:postgresql.service"', "runs the server that"),
        (
            in_cluster('fence = "/f"')
            + '[postgresql]\ndata = "/srv/15/main"\n[service.a]\n'
            + 'agent = "ocf:heartbeat:Filesystem"\nparams.directory = "/srv"',
            "mounts the data directory",
        ),
        (services(**{"a" * 33: ""}), "more than 32 characters"),
        (services(a="shared_storage = true"), "has no fencing"),
        (GOOD + '[service.a]\nagent = "systemd:a.target"', "no processes of its own"),
        (REDIS.replace("redis", "valkey"), "also runs Valkey"),
        (REDIS + 'where = "coordinator"', "only as a replicated service"),
        (REDIS + 'hang_timeout = "1s"', "at least 2"),
        (REDIS + "synchronous_fallback = true", "only a replicated MariaDB"),
        (services(a='hang_timeout = "5s"'), "only a replicated Redis or MariaDB"),
        (GOOD + DISK, "has no fencing"),
        (in_cluster('fence = "/f"\nfence_params.alpa.plug = 1'), "did you mean `alpha`?"),
        (in_cluster('fence = "/f"\nfence_params.action = "status"'), "does not fence"),
        (in_cluster("fence_params.plug = 1"), "needs `cluster.fence`"),
    ],
    ids=lambda text: text[-24:],
)
def test_a_contradiction_is_one_error(text, said, tmp_path) -> None:
    """Its consequences are not reported as further errors."""
    (fault,) = errors(tmp_path, text)
    assert said in fault


@pytest.mark.parametrize(
    "text",
    [
        in_cluster('fence = ["/f"]') + DISK,
        in_cluster('watchdog_device = "/dev/watchdog"\ntiming = "watchdog"') + DISK,
        GOOD + DISK + "shared_storage = false",
    ],
    ids=["fence", "watchdog", "own disk"],
)
def test_a_disk_is_accepted_with_fencing_or_if_it_is_not_shared(text, tmp_path) -> None:
    assert not errors(tmp_path, text)


@pytest.mark.parametrize(("timeout_s", "soft_ms", "hard_ms"), [(1, 900, 2390), (3, 1500, 4570)])
def test_a_watchdog_that_cannot_stay_open_for_a_disk_is_a_warning(
    timeout_s, soft_ms, hard_ms, tmp_path
) -> None:
    text = in_cluster(f'{WATCHDOG}watchdog_timeout = "{timeout_s}s"') + DISK
    text += f'[timing]\nsoft = "{soft_ms}ms"\n'
    for timing in ("", f'hard = "{hard_ms - 1}ms"'):
        assert f'hard = "{hard_ms}ms"' in warnings(tmp_path, text + timing)
    assert not warnings(tmp_path, f'{text}hard = "{hard_ms}ms"')


@pytest.mark.parametrize("profile", ["watchdog", "relaxed", "wan"])
def test_the_default_watchdog_timeout_suits_a_disk(profile, tmp_path) -> None:
    cluster = f'watchdog_device = "/dev/watchdog"\ntiming = "{profile}"'
    assert not warnings(tmp_path, in_cluster(cluster) + DISK)


def test_a_late_watchdog_does_not_endanger_a_fenced_or_local_disk(tmp_path) -> None:
    late = f'{WATCHDOG}watchdog_timeout = "1s"\n'
    assert not warnings(tmp_path, in_cluster(f'{late}fence = ["/f"]') + DISK)
    assert not warnings(tmp_path, in_cluster(late) + DISK + "shared_storage = false")


def test_services_start_in_the_order_of_the_file_unless_it_says_otherwise(tmp_path) -> None:
    """All nodes must get the same order."""
    text = services(z='after = ["y"]', y="", x="", w="before_vip = true")
    assert start_order(loaded(tmp_path, text).config.service) == ["w", "y", "z", "x"]


def test_a_service_needs_no_separate_check(tmp_path) -> None:
    """The agent monitors the service, so no notice asks for a check."""
    assert "nothing watches" not in str(loaded(tmp_path, services(app="")).notices)


@pytest.mark.parametrize(
    ("options", "tables", "is_suggested"),
    [
        ("", "", False),
        ("", '[service.app]\nagent = "/a"\n', True),
        ("", '[postgresql]\ndata = "/srv/pg"\n', True),
        ('fence = "/usr/sbin/fence_dummy"', "", False),
        ('fence = "/usr/sbin/fence_dummy"\nfence_delay = "0s"', "", True),
        ('timing = "relaxed"', '[service.app]\nagent = "/a"\n', False),
        ('timing = "wan"', '[service.app]\nagent = "/a"\n', False),
        ("", '[service.app]\nagent = "/a"\n[timing]\nsoft = "3s"\n', False),
    ],
)
def test_the_relaxed_profile_is_suggested_where_a_failover_is_expensive(
    tmp_path, options, tables, is_suggested
) -> None:
    notices = loaded(tmp_path, in_cluster(options) + tables).notices
    assert ('timing = "relaxed"' in str(notices)) == is_suggested


@pytest.mark.parametrize("unit", ["pgbouncer", "postgresql@15-reports"])
def test_postgresql_and_other_services_can_be_combined(unit, tmp_path):
    assert not errors(tmp_path, f'{DATABASE}agent = "systemd:{unit}"')

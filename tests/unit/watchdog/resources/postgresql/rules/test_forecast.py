"""What a server is about to run out of, and which ordinary setups must cause no warning."""

import pytest

from watchdog.resources.postgresql.rules import forecast
from watchdog.resources.postgresql.rules.forecast import Certificate, Volume

GIB, DAY = 1 << 30, 86_400


def codes(found):
    return " ".join(one.code for one in found)


def certificate(age, left, **more):
    return Certificate(-age * DAY, left * DAY, "", **more)


@pytest.mark.parametrize(
    ("figures", "expected"),
    [
        ((100 * GIB, 6 * GIB, 1000, 60), ""),
        ((1000 * GIB, 20 * GIB, 0, 0), ""),
        ((0, 0, 0, 0), ""),
        ((100 * GIB, 4 * GIB, 1000, 60), "disk_low"),
        ((GIB, GIB, 1000, 40), "disk_low"),
        ((GIB, 0, 1000, 900), "disk_full"),
        ((GIB, GIB, 1000, 2), "disk_full"),
    ],
)
def test_space_and_inodes_are_judged_where_they_have_a_limit(figures, expected):
    volume = Volume("/srv", *figures)
    assert codes(forecast.volume_problems(volume, is_essential=True)) == expected
    assert codes(forecast.volume_problems(volume, is_essential=False)) == (expected and "disk_low")


@pytest.mark.parametrize(
    ("size_mib", "huge_pages", "fits"),
    [(3072, "try", True), (3073, "off", False), (512, "on", True), (513, "on", False)],
)
def test_shared_memory_must_fit_into_the_machine(size_mib, huge_pages, fits):
    meminfo = {"MemTotal": 2 << 20, "SwapTotal": 1 << 20, "Hugetlb": 512 << 10}
    assert any(forecast.memory_problems(size_mib, {"huge_pages": huge_pages}, meminfo)) != fits


def test_an_archiver_has_stalled_only_if_no_file_leaves_the_queue():
    progress = forecast.ArchiverProgress()
    queues = ["", "", "1", "23", "3456", "34567", "4567", ""]
    found = [bool(progress.update({*queue}, 60 * at)) for at, queue in enumerate(queues)]
    assert found == [False] * 5 + [True, False, False]


@pytest.mark.parametrize(
    ("command", "program", "directory"),
    [
        ("test ! -f /archive/%f && cp %p /archive/%f", "test", "/archive"),
        ("gzip < %p > /wal/%f.gz", "gzip", "/wal"),
        ("/usr/bin/pgbackrest --stanza=main archive-push %p", "/usr/bin/pgbackrest", ""),
        ("mkdir -p /wal && cp %p /wal/%f", "mkdir", ""),
        ("cp %p /wal/%f || cp %p /spare/%f", "cp", ""),
        ("rsync %p backup:/wal/%f", "rsync", ""),
        ("REGION=eu wal-g wal-push %p", "", ""),
        ("$HOME/archive %p", "", ""),
    ],
)
def test_only_the_certain_parts_of_a_command_are_tested(command, program, directory):
    assert forecast.program_of(command) == program
    assert forecast.archive_directory(command) == directory


@pytest.mark.parametrize(
    ("served", "expected"),
    [
        (certificate(300, 15), ""),
        (certificate(0.7, 0.3), ""),
        (certificate(300, 13), "certificate_expiring"),
        (certificate(3650, -1, is_self_signed=True), "certificate_expiring"),
        (certificate(300, -1), "certificate_expired"),
        (certificate(-1, 300), "certificate_expired"),
    ],
)
def test_a_certificate_is_reported_once_near_the_end_of_its_life(served, expected):
    assert codes(forecast.expiry_problems(served, [served], [], 0)) == expected


def test_one_valid_authority_in_a_bundle_suffices():
    old, new = certificate(300, -1), certificate(1, 300)
    assert not codes(forecast.expiry_problems(new, [new], [old, new], 0))
    assert codes(forecast.expiry_problems(new, [new], [old], 0)) == "certificate_expiring"


@pytest.mark.parametrize(
    ("own", "published", "differs"),
    [
        ({"is_self_signed": True}, [True, []], False),
        ({"is_self_signed": True}, None, False),
        ({"is_self_signed": True}, [False, []], True),
        ({"names": ("*.example.com",)}, [False, ["db.example.com"]], False),
        ({"names": ("b.example.com",)}, [False, ["db.example.com"]], True),
    ],
)
def test_a_standby_needs_a_certificate_that_the_primarys_clients_accept(own, published, differs):
    assert any(forecast.identity_problems(certificate(1, 99, **own), published, "a")) == differs

"""The data and run directories: created, protected, given to the node's user, or refused."""

import grp
import hashlib
import os
import stat
from pathlib import Path

import pytest

from watchdog.guardian.storage import directories


def test_a_directory_is_made_with_its_mode(tmp_path: Path) -> None:
    """Only the service can read the data directory."""
    path = tmp_path / "a" / "data"
    directories.prepare(str(path), directories.DATA_MODE, os.geteuid(), os.getegid())
    assert stat.S_IMODE(path.stat().st_mode) == 0o700


def test_a_wider_mode_is_narrowed(tmp_path: Path) -> None:
    """Also if another program has created the directory."""
    tmp_path.chmod(0o777)
    directories.prepare(str(tmp_path), directories.RUN_MODE, os.geteuid(), os.getegid())
    assert stat.S_IMODE(tmp_path.stat().st_mode) == 0o750


def test_a_file_in_place_of_the_directory_is_refused(tmp_path: Path) -> None:
    """The error names the setting to change."""
    file = tmp_path / "file"
    file.write_text("")
    with pytest.raises(directories.DirectoryError, match=r"cluster\.data_dir"):
        directories.prepare(str(file), directories.DATA_MODE, os.geteuid(), os.getegid())


def test_the_node_gets_its_files_and_we_keep_ours(tmp_path: Path) -> None:
    """When the user of the service changes.

    Hard links may lead to any file, so they are left alone.
    """
    if os.geteuid() != 0:
        pytest.skip("needs root: changes owners")
    for name in ("node.state", "guardian.ledger", "linked"):
        (tmp_path / name).write_text("")
    os.link(tmp_path / "linked", tmp_path / "linked-too")
    directories.prepare(str(tmp_path), directories.DATA_MODE, 65534, 65534)
    owners = {entry.name: entry.stat().st_uid for entry in tmp_path.iterdir()}
    assert owners["node.state"] == 65534
    assert owners["guardian.ledger"] == 0
    assert owners["linked"] == 0


def test_the_group_of_the_socket_may_enter_its_directory(tmp_path: Path) -> None:
    """[ipc] group: new files get this group, although the node process is not in it."""
    if os.geteuid() != 0:
        pytest.skip("needs root: changes owners")
    folder = tmp_path / "run"
    directories.prepare_run(str(folder), 65534, 65534, "games")
    games = grp.getgrnam("games").gr_gid
    found = folder.stat()
    assert (found.st_uid, found.st_gid) == (65534, games)
    assert stat.S_IMODE(found.st_mode) == 0o2750
    (folder / "socket").write_text("")
    assert (folder / "socket").stat().st_gid == games


def test_without_a_group_the_directory_is_the_nodes_alone(tmp_path: Path) -> None:
    """Also if there was a group before. The set-group-ID bit stays, for a reload with a group."""
    tmp_path.chmod(0o2750)
    directories.prepare_run(str(tmp_path), os.geteuid(), os.getegid(), "")
    assert stat.S_IMODE(tmp_path.stat().st_mode) == 0o2750
    assert tmp_path.stat().st_gid == os.getegid()


def test_an_unknown_group_is_refused_by_name(tmp_path: Path) -> None:
    """The error has the command that creates it."""
    with pytest.raises(directories.DirectoryError, match="groupadd --system nosuch"):
        directories.prepare_run(str(tmp_path), os.geteuid(), os.getegid(), "nosuch")


def test_state_files_written_as_root_are_given_to_the_node_user(tmp_path: Path) -> None:
    """The directory is right already, but the next node process could not read the file."""
    if os.geteuid() != 0:
        pytest.skip("needs root: changes owners")
    os.chown(tmp_path, 65534, 65534)
    (tmp_path / "state").write_text("")
    directories.prepare(str(tmp_path), directories.DATA_MODE, 65534, 65534)
    assert (tmp_path / "state").stat().st_uid == 65534
    (tmp_path / "state").unlink()
    (tmp_path / "other").write_text("")
    os.link(tmp_path / "other", tmp_path / "state")
    directories.prepare(str(tmp_path), directories.DATA_MODE, 65534, 65534)
    assert (tmp_path / "other").stat().st_uid == 0


def test_the_tag_resolves_symbolic_links(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "link").symlink_to("data")
    digest = hashlib.sha256(str((tmp_path / "data").resolve()).encode()).hexdigest()
    for way in ("data", "link", "link/../data"):
        assert directories.tag_of(str(tmp_path / way)) == digest[:12]


def test_cgroups_are_named_after_the_directory_and_not_after_its_path(tmp_path: Path) -> None:
    """Two containers in one cgroup both have a /var/lib/quorumdog.

    With the path they would kill each other's processes.
    """
    data = tmp_path / "data"
    data.mkdir()
    (tmp_path / "link").symlink_to("data")
    tag = directories.group_tag_of(str(data))
    assert directories.group_tag_of(str(tmp_path / "link")) == tag
    data.rename(tmp_path / "moved")
    data.mkdir()
    assert directories.group_tag_of(str(data)) != tag
    assert directories.group_tag_of(str(tmp_path / "moved")) == tag

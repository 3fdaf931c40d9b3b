"""The examples are valid, listed and installed. tests/boot and tests/system make them fail over."""

import runpy
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.conventions.sources import relative
from tests.support import REPOSITORY
from watchdog.config.load import load

EXAMPLES = REPOSITORY / "examples"
NAMES = sorted(path.name for path in EXAMPLES.iterdir() if path.is_dir())
CONFIGURATIONS = {EXAMPLES / name / "quorumdog.conf" for name in NAMES} | {
    file for file in EXAMPLES.rglob("*.conf") if "[cluster]" in file.read_text(encoding="utf-8")
}


def files(directory):
    """The content of each file by its relative path, and whether it is executable."""
    return {
        file.relative_to(directory): (file.read_bytes(), bool(file.stat().st_mode & 0o100))
        for file in directory.rglob("*")
        if file.is_file() and "__pycache__" not in file.parts
    }


@pytest.mark.parametrize("file", sorted(CONFIGURATIONS), ids=relative)
def test_a_configuration_is_valid_and_causes_no_warning(file):
    assert load(str(file)).warnings == ()


def test_the_index_links_to_every_example():
    index = (EXAMPLES / "README.md").read_text(encoding="utf-8")
    assert [name for name in NAMES if f"| [{name}]({name}) |" not in index] == []


def test_the_packages_and_make_install_copy_all_examples_and_scripts(tmp_path):
    script = '. packaging/parts.sh; copy_share "$0"'
    subprocess.run(["sh", "-ec", script, tmp_path], cwd=REPOSITORY, check=True)
    for tree in ("examples", "scripts"):
        assert files(tmp_path / tree) == files(REPOSITORY / tree)


def test_the_wheel_lists_all_examples(tmp_path, monkeypatch):
    shutil.copytree(EXAMPLES, tmp_path / "examples")
    monkeypatch.chdir(tmp_path)  # setup.py deletes build/lib
    arguments = {}
    monkeypatch.setitem(sys.modules, "setuptools", SimpleNamespace(setup=arguments.update))
    runpy.run_path(str(REPOSITORY / "setup.py"))
    installed = {
        Path(directory, Path(file).name)
        for directory, sources in arguments["data_files"]
        for file in sources
    }
    assert installed == {"share/quorumdog/examples" / file for file in files(EXAMPLES)}

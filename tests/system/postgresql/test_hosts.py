"""`prepare`, `clone` and `copy-config` on generated variations of a host."""

import os
import shutil
import subprocess
from random import Random

import pytest

from harness.postgresql import make_directory
from tests.integration.postgresql_hosts import append, move_and_link, seeds, vary
from tests.system.postgresql import test_prepare
from tests.system.postgresql.test_replication import certificate

site = test_prepare.site
EFFECTS = """
select current_setting('work_mem'), current_setting('ssl'), current_setting('cluster_name'),
       array(select (user_name, address, error) from pg_hba_file_rules), (table rows)
"""


def access(directory):
    found = {file: file.stat() for file in directory.glob("*.conf") if "auto" not in file.name}
    return {x: (x.is_symlink(), of.st_mode, of.st_uid, of.st_gid) for x, of in found.items()}


@pytest.fixture
def umask():
    before = os.umask(0o022)
    yield os.umask
    os.umask(before)


@pytest.mark.parametrize("seed", seeds(1))
def test_a_generated_host_is_prepared_and_cloned_faithfully(site, umask, seed):
    random, data, copy = Random(seed), site.alpha.data, site.instance("beta").data
    git, options = data.with_name("git"), ""
    site.alpha.create(*random.choice((["--no-locale"], ["--locale=C.UTF-8", "-g", "-k"])))
    site.alpha.configure(test_prepare.SETTINGS)
    git.mkdir()
    tuning = vary(random, data, data, git)
    if random.random() < 0.5:
        certificate(data / "server", "db")
        move_and_link(data / random.choice(("server.crt", "server.key")), git)
        append(tuning, "ssl = on\n")
    subprocess.run(["chown", "-R", "postgres:postgres", data, git], check=True)
    shutil.chown(data, group=random.choice(("postgres", "root")))
    if random.random() < 0.3:
        shutil.chown(tuning, "root")
        tuning.chmod(0o640)
    if random.random() < 0.6:
        make_directory(copy, random.choice((0o700, 0o750, 0o755)))
        shutil.chown(copy, random.choice(("postgres", "root")), random.choice(("postgres", "root")))
    site.alpha.start()
    site.ask("create table rows as select 1")
    if random.random() < 0.5:
        theirs, ours = data.with_name("space"), copy.with_name("space")
        make_directory(theirs)
        make_directory(ours)
        site.ask(f"create tablespace space location '{theirs}'")
        site.ask("alter table rows set tablespace space")
        options = f"--tablespace-mapping={theirs}={ours}"
    umask(random.choice((0, 0o022, 0o077)))

    before = access(data)
    site.prepare()
    assert access(data) == before
    site.run(f"postgresql clone {options}", "beta")
    assert site.ask(EFFECTS, "beta") == site.ask(EFFECTS)
    assert (copy / "archive.sh").stat().st_mode & 0o122 == 0o100
    assert {file.owner() for file in copy.iterdir()} == {"postgres"}

    before = access(copy)
    append(tuning, "work_mem = 9MB\n")
    assert site.run("postgresql copy-config --yes", "beta").count("@@ -") == 1
    assert site.ask("show work_mem", "beta") == "9MB"
    assert access(copy) == before

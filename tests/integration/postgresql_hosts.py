"""Generates the ways in which administrators arrange a server's configuration."""

import os
from pathlib import Path
from random import Random

RULE = "host all {} 10.9.0.0/24 scram-sha-256\n"


def seeds(usual: int) -> range:
    """`HOST_SEEDS=N` in the environment runs a wider sample."""
    return range(int(os.environ.get("HOST_SEEDS", usual)))


def append(file: Path, text: str) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    with file.open("a") as opened:
        opened.write(text)


def move_and_link(file: Path, directory: Path) -> None:
    directory.mkdir(exist_ok=True)
    file.symlink_to(file.rename(directory / file.name))


def vary(random: Random, home: Path, data: Path, elsewhere: Path) -> Path:
    """Rearrange the files in `home`. Return the one that sets `work_mem`, to 7MB."""
    main, hba = home / "postgresql.conf", home / "pg_hba.conf"
    tuning, made = main, [main, hba]
    for depth in range(random.randrange(3)):
        directive = random.choice(("include", "include_if_exists", "include_dir", "INCLUDE ="))
        name = random.choice((f"{depth}.conf", f"my tuning {depth}", f"site/{depth}.inc"))
        path = tuning.parent / name
        append(tuning, f"work_mem = 1MB\n{directive} '{random.choice((name, path))}'\n")
        tuning = path / f"{depth}0.conf" if directive == "include_dir" else path
        made.append(tuning)
    append(tuning, random.choice(("work_mem = 7MB\n", "Work_Mem '7MB' # é\r\n")))
    append(random.choice((main, tuning)), "include_if_exists 'absent.conf'\n")
    append(home / "users", "app\n")
    append(hba, RULE.format(random.choice(("app", "@users", f"@{home}/users"))))
    script = random.choice((home, data)) / "archive.sh"
    append(script, "#!/bin/sh\n")
    script.chmod(random.choice((0o700, 0o750, 0o755)))
    append(main, f"archive_command = '{script} %p'\n")
    name = random.choice(("", "15/my-db", "it''s #1"))
    append(random.choice((main, tuning, data / "postgresql.auto.conf")), f"cluster_name='{name}'\n")
    append(home / random.choice(("logfile", "server.log", "pg_log/monday")), "an earlier line\n")
    for file in made:
        file.chmod(random.choice((0o600, 0o640, 0o644)))
    for file in (*made, script, home / "users"):
        if random.random() < 0.25:
            move_and_link(file, elsewhere)
    return tuning

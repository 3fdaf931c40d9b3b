"""Writes the manual pages and the shell completions below a directory such as /usr/share."""

from pathlib import Path

import click

from watchdog.cli.manual import completions, pages
from watchdog.cli.manual.commands import command_tree


@click.command()
@click.argument("reference", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.argument("directory", type=click.Path(file_okay=False, path_type=Path))
def main(reference: Path, directory: Path) -> None:
    """Write the manual pages and the shell completions below DIRECTORY.

    REFERENCE is the file docs/reference/configuration.md.
    """
    root = command_tree()
    markdown = reference.read_text(encoding="utf-8")
    files = {
        "man/man8/quorumdog.8": pages.command_page(root),
        "man/man5/quorumdog.conf.5": pages.configuration_page(markdown),
        "bash-completion/completions/quorumdog": completions.bash_script(root),
        "zsh/site-functions/_quorumdog": completions.zsh_script(root),
        "fish/vendor_completions.d/quorumdog.fish": completions.fish_script(root),
    }
    for name, text in files.items():
        file = directory / name
        try:
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text, encoding="utf-8")
        except OSError as error:
            raise click.ClickException(f"cannot write {file}: {error.strerror}") from error


if __name__ == "__main__":
    main()

"""Adds what a reader of the repository gets from its file browser, so that pages need no markup.

The sidebar is made from the lists in docs/README.md. A link to a directory leads to its README,
and the README of an example is followed by the example's files. No line of a page moves, so
Sphinx reports errors at the right place.
"""
# mypy: disable-error-code="import-not-found"

import os
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from sphinx.application import Sphinx

ENTRY = re.compile(r"( *)- \[([^]]+)\]\(([^)#]+\.md)\)")
LINK_TARGET = re.compile(r"(?<=\]\()[\w./-]+(?=[)#])")
LEXERS = {".json": "json", ".py": "python", ".service": "ini", ".sh": "sh"}


def toctrees(index: Path, page: Path) -> Iterator[str]:
    """Yield the part of the sidebar that is directly below `page`."""
    groups = defaultdict(list)
    caption, parent = "", index
    for line in index.read_text(encoding="utf-8").splitlines():
        if line.startswith("## "):
            caption = line.removeprefix("## ")
        elif match := ENTRY.match(line):
            indent, title, link = match.groups()
            target = (index.parent / link).resolve()
            if not indent:
                parent = target
            if page == (parent if indent else index):
                path = os.path.relpath(target, page.parent)
                groups[caption].append(f"{title.replace('`', '')} <{path}>")
    for caption, entries in groups.items():
        yield "\n".join(["```{toctree}", ":hidden:", f":caption: {caption}", "", *entries, "```"])


def is_example_file(root: Path, file: Path) -> bool:
    is_example = file.parent.parent == root / "examples" or file.parent == root / "scripts"
    return is_example and file.is_file() and file.suffix != ".md" and not file.name.startswith(".")


def listing(file: Path) -> str:
    is_ours = "\n[cluster]" in file.read_text(encoding="utf-8")
    lexer = LEXERS.get(file.suffix, "toml" if is_ours else "none")
    return f"## File `{file.name}`\n\n```{{literalinclude}} {file.name}\n:language: {lexer}\n```"


def site_link(root: Path, page: Path, link: str) -> str:
    target = (page.parent / link).resolve()
    if target.is_dir():
        return str(Path(link, "README.md"))
    if is_example_file(root, target):
        return f"{Path(link).with_name('README.md')}#file-{target.name.lower().replace('.', '')}"
    return link


def extend_page(app: Sphinx, name: str, source: list[str]) -> None:
    root = Path(app.srcdir)
    page = root / f"{name}.md"
    parts = [
        LINK_TARGET.sub(lambda match: site_link(root, page, match[0]), source[0]),
        *(listing(file) for file in sorted(page.parent.iterdir()) if is_example_file(root, file)),
        *toctrees(root / f"{app.config.root_doc}.md", page),
    ]
    source[0] = "\n\n".join(parts)


def setup(app: Sphinx) -> None:
    app.connect("source-read", extend_page)

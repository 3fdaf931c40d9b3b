"""Writes the index for static/search.js, with an entry for each section and each table row.

Sphinx's own search finds whole pages, and shows no excerpts under file://. In this manual, an
option, a problem code or a log event is one of hundreds of rows on its page.
"""
# mypy: disable-error-code="import-not-found, import-untyped"

import json
from collections.abc import Iterable, Iterator
from pathlib import Path

from docutils import nodes
from sphinx.application import Sphinx


def own_text(node: nodes.Node) -> str:
    """Return the text of a node, without those parts that have their own entries."""
    if isinstance(node, nodes.Text):
        return str(node.astext())
    if isinstance(node, nodes.section | nodes.table | nodes.raw | nodes.comment):
        return " "
    return ("" if isinstance(node, nodes.TextElement) else " ").join(map(own_text, node.children))


def one_line(parts: Iterable[nodes.Node]) -> str:
    return " ".join(" ".join(map(own_text, parts)).split())


def is_body_row(node: nodes.Node) -> bool:
    return isinstance(node.parent, nodes.tbody)


def add_row_anchors(_app: Sphinx, page: nodes.document) -> None:
    for row in page.findall(is_body_row):
        anchor = base = nodes.make_id(f"row {one_line(row[:1])[:40]}")
        number = 1
        while anchor in page.ids:
            number += 1
            anchor = f"{base}-{number}"
        row["ids"].append(anchor)
        page.ids[anchor] = row


def headings_above(node: nodes.Node) -> list[str]:
    if node.parent is None:
        return []
    heading = [one_line(node.parent[:1])] if isinstance(node.parent, nodes.section) else []
    return headings_above(node.parent) + heading


def entries(app: Sphinx) -> Iterator[dict[str, object]]:
    for name in sorted(app.env.found_docs):
        for node in app.env.get_doctree(name).findall(nodes.Element):
            if isinstance(node, nodes.section) or is_body_row(node):
                yield {
                    "url": f"{name}.html#{node['ids'][0]}",
                    "path": " / ".join(headings_above(node)),
                    "title": one_line(node[:1]),
                    "text": one_line(node[1:]),
                    "isRow": is_body_row(node),
                }


def skip_sphinx_index(app: Sphinx, _page: nodes.document) -> None:
    app.env.metadata[app.env.docname]["no-search"] = True


def write_index(app: Sphinx, error: Exception | None) -> None:
    """Replace Sphinx's index. It is a script, because a page under file:// cannot fetch JSON."""
    if error is None:
        script = f"const ENTRIES = {json.dumps(list(entries(app)))};\n"
        Path(app.outdir, "searchindex.js").write_text(script, encoding="utf-8")


def setup(app: Sphinx) -> None:
    app.connect("doctree-read", add_row_anchors)
    app.connect("doctree-read", skip_sphinx_index)
    app.connect("build-finished", write_index)

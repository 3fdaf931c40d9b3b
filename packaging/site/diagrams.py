"""Renders Mermaid blocks to SVG files during the build, so that a page loads no script for them."""
# mypy: disable-error-code="import-not-found, import-untyped"

from pathlib import Path

import merman
from docutils import nodes
from sphinx.application import Sphinx
from sphinx.util import logging

SETTINGS = "---\nconfig: {theme: default, look: classic}\n---\n"
# merman underestimates the width of a text, so labels are drawn smaller, and are never clipped.
STYLE = """<style>
p, tspan { font-family: Arial, sans-serif; font-size: 13px; line-height: 24px; }
foreignObject { overflow: visible; }
</style>"""


def render_diagrams(app: Sphinx, page: nodes.document) -> None:
    for number, block in enumerate(list(page.findall(nodes.literal_block))):
        if block.get("language") != "mermaid":
            continue
        try:
            svg = merman.Merman().render_svg(SETTINGS + block.astext(), None)
        except merman.MermanError as error:
            logging.getLogger(__name__).warning("invalid diagram: %s", error, location=block)
            continue
        file = Path(app.outdir, f"{app.env.docname}-{number}.svg")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(svg.replace("</style>", f"</style>{STYLE}", 1), encoding="utf-8")
        image = f'<img class="diagram" src="{file.name}" alt="Diagram">'
        link = f'<a href="{file.name}" title="Enlarge the diagram">{image}</a>'
        block.replace_self(nodes.raw("", link, format="html"))


def setup(app: Sphinx) -> None:
    app.connect("doctree-read", render_diagrams)

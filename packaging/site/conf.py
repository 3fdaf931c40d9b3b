"""Sphinx configuration for `make docs`. The source directory is the root of the repository."""

import runpy
import sys
from pathlib import Path

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE))

project = "quorumdog"
release = runpy.run_path(str(HERE.parents[1] / "watchdog/__init__.py"))["__version__"]
extensions = ["myst_parser", "diagrams", "navigation", "search_index"]

root_doc = "docs/README"
include_patterns = ["*.md", "docs/**", "examples/**", "scripts/**"]
exclude_patterns = [".*", "build"]
source_suffix = {".md": "markdown"}

myst_heading_anchors = 6
smartquotes = False  # they would turn the -- of an option into a dash
highlight_language = "none"
suppress_warnings = ["misc.highlighting_failure"]  # Pygments has no lexer for HAProxy

html_theme = "furo"
html_title = f"{project} {release}"
html_theme_options: dict[str, object] = {"top_of_page_buttons": []}
templates_path = ["templates"]
html_additional_pages = {"index": "redirect.html"}
html_static_path = ["static"]
html_css_files = ["manual.css"]
html_js_files = ["tables.js"]
html_copy_source = False
html_show_copyright = False
html_use_index = False

"""Lines of keys, which `tomllib` does not report.

The causes of syntax errors, explained for the person who typed the text.
"""

import sys
import tomllib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from watchdog.config.syntax import LINE_SIZE_MAX, SIZE_MAX, explain, positions

TEXT = '''\
# a comment with [brackets] and = signs
top = 1
[cluster]   # here
name = "a#b = [x]"
"quoted key" = 2
'literal' = 'it # is'
long = """
[nodes]
not.a.key = 1
"""
list = [
  "a", # ]
  { x = 1 },
]
a.b . c = 3

[nodes]
alpha = { address = "x", priority = 3 }

[vip."db.one"]
address = "y"
[[many.tables]]
z = \'\'\'
it's [
\'\'\'
last = true
[[many.tables]]
z = 1
[many.after]
inline = [{ x = 1 }]
'''

LINES = [
    (("top",), 2), (("cluster",), 3), (("cluster", "name"), 4), (("cluster", "quoted key"), 5),
    (("cluster", "literal"), 6), (("cluster", "long"), 7), (("cluster", "list"), 11),
    (("cluster", "a", "b", "c"), 15), (("cluster", "a"), 15), (("nodes",), 17),
    (("nodes", "alpha"), 18), (("nodes", "alpha", "priority"), 18), (("vip", "db.one"), 20),
    (("vip", "db.one", "address"), 21), (("many", "tables"), 22), (("many", "tables[1]", "z"), 23),
    (("many", "tables[1]", "last"), 26), (("many", "tables[2]"), 27),
    (("many", "tables[2]", "z"), 28), (("many", "after"), 29),
    (("many", "after", "inline[1]", "x"), 30), (("nowhere", "at", "all"), 1),
]  # fmt: skip


@pytest.mark.parametrize(("path", "line"), LINES, ids=str)
def test_key_is_found_on_its_line(path: tuple[str, ...], line: int) -> None:
    """`file:line` helps only if the line is right."""
    tomllib.loads(TEXT)
    assert positions(TEXT).line(path) == line


def test_value_in_a_string_is_not_a_key() -> None:
    """A string of several lines may look like a table."""
    assert ("nodes", "not") not in positions(TEXT).lines
    assert ("cluster", "not") not in positions(TEXT).lines


@given(st.text(alphabet="ab=[]{}\"'#.\n ,1\\", max_size=40))
def test_every_text_that_is_toml_can_be_walked(text: str) -> None:
    """The function does not check the syntax, but it must never fail on valid texts."""
    try:
        data = tomllib.loads(text)
    except tomllib.TOMLDecodeError:
        return
    found = positions(text)
    assert {path[0] for path in found.lines} == set(data)


def test_an_implicit_table_gets_the_line_of_its_first_subtable() -> None:
    """For `[checks.x]` there is no line with `[checks]`."""
    found = positions("a = 1\n[checks.x]\nb = 1\n[checks.y]\n[[c.d.e]]\nf = 1\n")
    assert (found.line(("checks",)), found.line(("c", "d"))) == (2, 5)


CAUSES = [
    ("name = “shop”", "left double quotation mark “", 'type " there'),
    ("\u00a0port = 9000", "a no-break space (U+00A0) as character 1", "an ordinary space"),
    ("po\u200brt = 9000", "a zero width space", "remove it"),
    ("port = 9000;", "a comma or semicolon at the end", "remove the last character"),
    ("port = 9000,", "a comma or semicolon at the end", "remove the last character"),
    ('name: "x"', "a separator other than = after the key", "write = between"),
    (
        "name: shop",
        "a separator other than = after the key and a string without quotes",
        "; write the",
    ),
    ("name := 1", "a separator other than = after the key", "write = between"),
    ("port 9000", "no = after the key", "write = between"),
    ("cluster:\n  port = 1", "a table name without brackets", "[cluster]"),
    ("cluster {\n", "a table name without brackets", "[cluster]"),
    ("// a comment", "a comment that does not start with #", "with #"),
    ("; a comment", "a comment that does not start with #", "with #"),
    ("x = 1 // a comment", "a comment that does not start with #", "with #"),
    ("```toml\nx = 1\n", "a line of Markdown", "remove the line"),
    ('[vip "db"]', "a table name with spaces or quotes", "[vip.db]"),
    ("[vip db]", "a table name with spaces or quotes", "[vip.db]"),
    ("[vip.db\nx = 1", "without its closing bracket", "write ]"),
    ("name = shop", "a string without quotes", "in double quotes"),
    ("address = 10.0.0.1 # here", "a string without quotes", "in double quotes"),
    ("every = 2s", "a string without quotes", "in double quotes"),
    (r"x = C:\dir", "a string without quotes", "in single quotes"),
    (r'x = "\d+"', "a backslash in double quotes", "in single quotes"),
    ('name = "shop', "without its closing quote", "at both ends"),
    ("x = 'it's'", "a single quote inside of single quotes", "in double quotes"),
    ('x = "say "hi" now"', "quote", "quotes"),
    ("port = 09000", "a number that begins with 0", "remove the leading 0"),
    ("port =", "no value", "remove the line"),
    ('x = "/bin/x" "y"', "several values", '["/path", "argument"]'),
    ('x = ["/bin/x" "y"]', "two values without a comma", "a comma between"),
    ("x = 1 y = 2", "two options", "a line of its own"),
    ("! a comment", "a comment that does not start with #", "with #"),
    ("<" * 7 + " HEAD\nx = 1\n", "a merge conflict marker", "one of the two versions"),
    ("[vip.Db Main]", "a table name with a space", "- instead"),
    ("[vip.db] port = 1", "text after the table name", "a line of its own"),
    ('authkey file = "/x"', "a key with a space", "as one word"),
    ("> x = 1\n> y = 2", "a leading bullet, quote marker", "remove it"),
    ("+x = 1\n+y = 2", "a leading bullet, quote marker", "remove it"),
    ("7 [cluster]", "a leading bullet, quote marker", "remove it"),
    ('a = { "address": "10.0.0.1", "priority": 3 }', "a separator other than =", "write ="),
    (
        "a = { x: b, y: 3 }",
        "a separator other than = after the key and a string without quotes",
        "; ",
    ),
    ('a = [ address = "10.0.0.1", priority = 3 ]', "brackets other than { }", "write { }"),
    ('a = ( address = "10.0.0.1" )', "brackets other than { }", "write { }"),
    ('a = { "10.0.0.1", 3 }', "a value without its key", "address ="),
    ("(vip.db)", "a table name without [ ]", "[cluster]"),
    ("x = null", "no value", "remove the line"),
    ("[nodes]\n[nodes:alpha]\nx = 1", "a table name with spaces or quotes", "with a dot"),
    ("- x = 1", "a leading bullet, quote marker", "remove it"),
    ("* x = 1", "a leading bullet, quote marker", "remove it"),
    ('a = { x = 10.0.0.1", y = 3 }', "a quote at one end only", "at both ends"),
    ('a = { x = "10.0.0.1, y = 3 }', "a quote at one end only", "at both ends"),
    ("b = {\n x = 1\n y = 2\n}", "inline table", "one line"),
    ("EOF", "a single word", "or remove the line"),
    ("name = {{ cluster }}", "a template placeholder", "filled in first"),
    ("x = \"fast'", "without its closing quote", "at both ends"),
    ("a = { address = 10.0.0.1, priority = 3 }", "a string without quotes", "in double quotes"),
    ("a = { priority = 3, address = 10.0.0.1 }", "a string without quotes", "in double quotes"),
    ("a = { address: '10.0.0.1' }", "a separator other than = after the key", "write = between"),
    ("a = { address = '10.0.0.1'; priority = 3 }", "a semicolon between", "a comma"),
    ("a = { address = '10.0.0.1' priority = 3 }", "without a comma between", "a comma"),
    ("a = { priority = 03 }", "a number that begins with 0", "remove the leading 0"),
    ("x = [1, 2", "Unclosed array at column", "write ]"),
    ("[nodes]\na = 1\na = 2", "`nodes.a` is already defined in line 2", "another name"),
    ("[nodes]\na = { x = 1 }\n\na = { x = 2 }\n[b]", "`nodes.a` is already defined in line 2", ""),
    ("[vip.db]\n[vip.db]", "`vip.db` is already defined in line 1", "another name"),
    ("[a]\nb = { x = 1 }\n[a.b]", "`a.b` is already defined in line 2", "another name"),
    ("a = { x = 1, x = 2 }", "Duplicate inline table key 'x'", "remove one"),
]
TOML_1_1 = [
    ("b = {\n x = 1,\n y = 2\n}", "an inline table { } of several lines", "on one line"),
    ("b = { x = 1, }", "a comma before }", "remove the comma"),
    ("b = { x = 1, # one\n y = 2 }", "an inline table { } of several lines", "on one line"),
]
"""Mistakes only before Python 3.15."""
if sys.version_info < (3, 15):
    CAUSES += TOML_1_1


@pytest.mark.parametrize("text", [text for text, _, _ in TOML_1_1])
def test_keys_in_and_after_an_inline_table_of_toml_1_1_get_their_lines(text: str) -> None:
    found = positions(f"[a]\n{text}\nc = 1\n")
    assert found.line(("a", "b", "x")) == 2
    assert found.line(("a", "c")) == 3 + text.count("\n")


@pytest.mark.parametrize(("text", "what", "hint"), CAUSES, ids=str)
def test_a_mistake_is_reported_with_its_correction(text: str, what: str, hint: str) -> None:
    """Each is the first error of its text, with or without lines before it."""
    for before in ("", "[first]\r\nfine = true\r\n"):
        with pytest.raises(tomllib.TOMLDecodeError) as refused:
            tomllib.loads(before + text)
        cause = explain(before + text, str(refused.value))
        said = what if not before else what.replace("line 1", "line 3").replace("line 2", "line 4")
        assert said in cause.what
        assert hint in cause.hint


@pytest.mark.parametrize(
    ("text", "what", "hint"),
    [
        ('{ "cluster": {} }', "begins like JSON", "sample.conf"),
        ("<?xml version='1.0'?>", "begins like HTML or XML", "the right file?"),
        ("! x\nvrrp_instance VI_1 {\n", "of keepalived", "migrate.md"),
        ("# x\nuse_watchdog = on", "of pgpool-II", "migrate.md"),
        ("[cluster]\nwd_port = 9000\nname = x", "a string without quotes", "in double quotes"),
    ],
)
def test_a_file_of_another_program_is_reported(text: str, what: str, hint: str) -> None:
    """Such a file needs no list of mistakes; but our own file may contain similar keys."""
    with pytest.raises(tomllib.TOMLDecodeError) as refused:
        tomllib.loads(text)
    cause = explain(text, str(refused.value))
    assert what in cause.what
    assert hint in cause.hint


def test_no_value_is_shown() -> None:
    """The value may be a secret in the wrong place."""
    for text in ("authkey = “hunter2”", "authkey: hunter2", "authkey = hunter2", 'key = "hunter2'):
        with pytest.raises(tomllib.TOMLDecodeError) as refused:
            tomllib.loads(text)
        assert "hunter2" not in str(explain(text, str(refused.value)))


@given(st.text(alphabet="ab=[]{}\"'#.\n ,1\\:;\u00a0“", max_size=40))
def test_every_text_that_is_not_toml_gets_a_diagnosis(text: str) -> None:
    try:
        tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        cause = explain(text, str(error))
        assert 1 <= cause.line <= text.count("\n") + 1
        assert cause.what
        assert cause.hint


def test_long_texts_and_lines_get_only_the_position() -> None:
    """Searching for the cause reads the text many times."""
    for text in (f"{'#' * SIZE_MAX}\nname = shop", f"name = {'s' * LINE_SIZE_MAX}"):
        with pytest.raises(tomllib.TOMLDecodeError) as refused:
            tomllib.loads(text)
        assert "Invalid value at column 8" in explain(text, str(refused.value)).what

"""Runs the product with garbled messages: `python -m tests.conventions.rewording PART`.

Each phrase in the product's source gets its own random capitalization on import. Code that searches
a message for words of its own then no longer finds them. The output is printed in lower case, so it
differs from that of a normal run only if a decision does.
"""

import ast
import importlib
import json
import random
import re
import sys
from importlib.machinery import SourceFileLoader

PACKAGES = ("watchdog", "lifecheck")
FOREIGN = ("watchdog.resources.postgresql.rules.control_data", "watchdog.providers.protocol")
"""The modules whose phrases are the output of another program."""
PHRASE = re.compile(r"[A-Za-z]{2}[,:;]? | [A-Za-z]{2}")
SYNTAX_OR_LETTER = re.compile(
    r"quorumdog \w+|\{[^}]*\}|`[^`]*`|\\.|%.|\(\?\w+(?:<\w+>)?|\[[^]]*\]|([A-Za-z])"
)


def garbled(source, name):
    """Compile a module with garbled phrases. Template fields, commands and escapes are kept."""
    tree, rng = ast.parse(source), random.Random(name)

    def flip(found):
        return found[0].swapcase() if found[1] and rng.random() < 0.5 else found[0]

    for node in ast.walk(tree):
        match node:
            case ast.Expr(value=ast.Constant() as docstring):
                docstring.value = ""
            case ast.Constant(value=str(text)) if PHRASE.search(text) and " | " not in text:
                node.value = SYNTAX_OR_LETTER.sub(flip, text)
    return compile(tree, name, "exec")


def situations():
    """The severities, exit codes, switchovers and health routes for every code."""
    problems = importlib.import_module("tests.compatibility.problems")
    vocabularies = problems.codes.produced()
    known = problems.listed_codes(vocabularies)
    names, by_code = problems.situations.names(vocabularies), problems.situations.BY_CODE
    chosen = (
        x for x in names if x.split()[0] not in by_code or x.endswith((", standby", ", peer"))
    )
    return {name: str(problems.observed(name, known)) for name in chosen}


def scenarios():
    """Every message, move and alarm of the scripted elections that involve an alarm."""
    tests = importlib.import_module("tests.scenarios.test_scenarios")
    texts = {x.name: x.read_text(encoding="utf-8") for x in tests.STORIES}
    chosen = {name: text for name, text in texts.items() if "alarm" in text.lower()}
    return {name: tests.run_story(tests.commands_of(text)).lower() for name, text in chosen.items()}


def main(part):
    unchanged = SourceFileLoader.get_code

    def get_code(loader, name):
        is_product = name.partition(".")[0] in PACKAGES and name not in FOREIGN
        return garbled(loader.get_source(name), name) if is_product else unchanged(loader, name)

    SourceFileLoader.get_code = get_code
    assert not importlib.import_module("watchdog.status.legacy").FELL_SILENT.islower()
    json.dump({"situations": situations, "scenarios": scenarios}[part](), sys.stdout)


if __name__ == "__main__":
    main(sys.argv[1])

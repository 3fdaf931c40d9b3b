"""Stores inputs that once caused a failure, so that they are tested first.

A file is named after its content. Its first line describes the failure; the rest is hex.
"""

import hashlib
from pathlib import Path
from typing import Final

from tests.fuzz.engine import Fault

FOLDER: Final = Path(__file__).parent / "corpus"
_LINE: Final = 64


def read(target: str, folder: Path = FOLDER) -> list[bytes]:
    """Return the stored inputs of a target, sorted by file name."""
    return [parse(file) for file in sorted((folder / target).glob("*.hex"))]


def parse(file: Path) -> bytes:
    """Return the input in a file."""
    lines = file.read_text(encoding="utf-8").splitlines()
    return bytes.fromhex("".join(line for line in lines if not line.startswith("#")))


def keep(fault: Fault, folder: Path = FOLDER) -> Path:
    """Store a failing input in the corpus, and return its file."""
    digest = hashlib.sha256(fault.data).hexdigest()[:12]
    file = folder / fault.target / f"{digest}.hex"
    file.parent.mkdir(parents=True, exist_ok=True)
    said = " ".join(f"{fault.kind} {fault.where} {fault.text}".split())[:90]
    rows = [fault.data[at : at + _LINE // 2].hex() for at in range(0, len(fault.data), _LINE // 2)]
    file.write_text("\n".join([f"# {said}", *rows, ""]), encoding="utf-8")
    return file

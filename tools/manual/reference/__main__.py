"""Writes the pages and the OpenAPI file of docs/reference. Needs the packages of tests/python/requirements-full.txt."""

import argparse
import sys
from pathlib import Path

from tools.manual.reference.pages import DIRECTORY, NAMES, render
from tools.manual.reference.source import SourceError


def main() -> None:
    """Replaces the committed pages."""
    parser = argparse.ArgumentParser(prog="python -m tools.manual.reference", description=__doc__)
    parser.add_argument("--binary", type=Path, required=True, metavar="PATH", help="corndogs, built from this tree")
    binary = parser.parse_args().binary
    try:
        pages = {name: render(name, binary) for name in NAMES}
    except SourceError as error:
        sys.exit(f"error: {error}")
    DIRECTORY.mkdir(exist_ok=True)
    for name, text in pages.items():
        (DIRECTORY / name).write_text(text, encoding="utf-8", newline="\n")


if __name__ == "__main__":
    main()

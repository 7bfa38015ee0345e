"""Finds files, literals and blocks in the Rust code, with regular expressions that rely on rustfmt's layout."""

import functools
import re

from tools.manual import ROOT

# A string literal, with its quotes.
STRING = r'"(?:[^"\\]|\\[\s\S])*"'
_ESCAPES = {"n": "\n", "t": "\t", '"': '"', "'": "'", "\\": "\\"}


class SourceError(Exception):
    """The code does not have the form that the generator expects."""


@functools.cache
def files() -> list[str]:
    """Returns the Rust files of the binary and of the Rust client, without those that contain only tests."""
    patterns = ("crates/*/src/**/*.rs", "src/**/*.rs", "clients/rust/src/**/*.rs")
    found = (path.relative_to(ROOT).as_posix() for pattern in patterns for path in ROOT.glob(pattern))
    return sorted(path for path in found if not re.search(r"(\b|_)(tests|fuzz)\b", path))


@functools.cache
def read(suffix: str) -> str:
    """Returns the only file whose path is or ends with `suffix`, without its test module and ordinary comments."""
    paths = [suffix] if suffix in files() else [path for path in files() if path.endswith(f"/{suffix}")]
    if len(paths) != 1:
        raise SourceError(f"expected one Rust file whose path ends with {suffix}, found {len(paths)}")
    text = (ROOT / paths[0]).read_text(encoding="utf-8")
    text = re.split(r"^#\[cfg\(test\)\]\nmod \w+ \{", text, flags=re.MULTILINE)[0]
    return re.sub(r"^ *//(?!/).*\n", "", text, flags=re.MULTILINE)


def find(suffix: str, pattern: str) -> str:
    """Returns the group of the only match of a pattern in a file."""
    matches: list[str] = re.findall(pattern, read(suffix), re.MULTILINE | re.DOTALL)
    if len(matches) != 1:
        raise SourceError(f"{suffix}: expected one match of {pattern!r}, found {len(matches)}")
    return matches[0]


def block(suffix: str, start: str) -> str:
    """Returns the body of the top-level item or macro call that begins with `start`."""
    return find(suffix, rf"^{re.escape(start)} \{{\n(.*?)^\}}")


def parse_all(pattern: str, text: str, what: str) -> list[re.Match[str]]:
    """Returns the matches of a pattern, which must cover the whole text except for white space."""
    if rest := re.sub(pattern, "", text).strip():
        raise SourceError(f"cannot parse {what}, near: {rest[:200]}")
    return list(re.finditer(pattern, text))


def unquote(literal: str) -> str:
    """Returns the value of a string literal."""

    def unescape(escape: re.Match[str]) -> str:
        if escape[1].startswith("\n"):
            return ""
        if escape[1] not in _ESCAPES:
            raise SourceError(f"unsupported escape in {literal}")
        return _ESCAPES[escape[1]]

    return re.sub(r"\\(\n\s*|.)", unescape, literal[1:-1])

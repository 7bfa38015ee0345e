"""Builds Markdown that renders the same on GitHub and in MkDocs."""

import re
from collections.abc import Iterable, Sequence


def code(text: str) -> str:
    """Returns a code span."""
    return f"`` {text} ``" if "`" in text else f"`{text}`"


def codes(texts: Iterable[str]) -> str:
    """Returns code spans separated by commas."""
    return ", ".join(map(code, texts))


def prose(text: str) -> str:
    """Converts a comment or help text to one line of Markdown. Only its code spans are treated as markup."""
    pieces = re.split(r"(`[^`]*`)", " ".join(text.split()))
    pieces[::2] = [_escape(piece) for piece in pieces[::2]]
    return "".join(pieces)


def sentence(text: str) -> str:
    """Like `prose`, but ends with a period."""
    line = prose(text)
    return line if not line or line.endswith((".", "?", ":")) else f"{line}."


def paragraphs(text: str) -> list[str]:
    """Converts a text of several paragraphs. Lists stay lists, and indented lines become a code block."""
    converted = []
    for paragraph in re.split(r"\n\s*\n", text.strip("\n")):
        for block in re.split(r"\n(?=  )", paragraph, maxsplit=1) if "\n- " not in paragraph else [paragraph]:
            if block.startswith("  "):
                converted.append(fenced(block.splitlines()))
                continue
            lead, *items = re.split(r"^- ", block, flags=re.MULTILINE)
            converted += [sentence(lead), "\n".join(f"- {prose(item)}" for item in items)]
    return [block for block in converted if block]


def fenced(lines: Iterable[str]) -> str:
    """Returns a code block. Its language is `text`, because the tests of the manual run `sh` blocks."""
    return "\n".join(["```text", *lines, "```"])


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Returns a table, or an empty string if there are no rows."""
    lines = [_row(row) for row in rows]
    return "\n".join([_row(header), "|---" * len(header) + "|", *lines]) if lines else ""


def blocks(*texts: str) -> str:
    """Joins the blocks that are not empty."""
    return "\n\n".join(text for text in texts if text)


def _row(cells: Sequence[str]) -> str:
    return "| " + " | ".join(cell.replace("|", r"\|") for cell in cells) + " |"


def _escape(text: str) -> str:
    return re.sub(r"[\\*\[\]]|\b_|_\b", r"\\\g<0>", text).replace("<", "&lt;")

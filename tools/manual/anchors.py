"""Anchors of headings."""

import re
from collections import Counter


def anchor(heading: str) -> str:
    """Returns the anchor that GitHub gives a heading."""
    return re.sub(r"[^\w\- ]", "", heading.strip().lower()).replace(" ", "-")


class PageAnchors:
    """The anchors of one page. As on GitHub, repeated headings get the suffixes `-1`, `-2` and so on."""

    def __init__(self) -> None:
        self._uses: Counter[str] = Counter()

    def add(self, heading: str) -> str:
        """Returns the anchor of the next heading."""
        name = anchor(heading)
        earlier = self._uses[name]
        self._uses[name] += 1
        return f"{name}-{earlier}" if earlier else name

    def clear(self) -> None:
        """Starts a new page."""
        self._uses.clear()

"""Writes llms.txt (see https://llmstxt.org), llms-full.txt, and the Markdown copies of the pages."""

import re
from collections.abc import Iterator
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure import StructureItem
from mkdocs.structure.nav import Navigation, Section
from mkdocs.structure.pages import Page


def write(navigation: Navigation, config: MkDocsConfig) -> None:
    """Writes the files into the built site. Links are relative unless the site has a URL."""
    site, base = Path(config.site_dir), config.site_url or ""
    head = f"# {config.site_name}\n\n> {config.site_description}\n"
    index, full = [head], [head]
    for section in navigation.items:
        entries = []
        for page in _pages(section):
            path, markdown = page.file.src_uri, page.markdown or ""
            (site / path).parent.mkdir(parents=True, exist_ok=True)
            (site / path).write_text(markdown, encoding="utf-8")
            entries.append(f"- [{page.title}]({base}{path}): {_first_sentence(markdown)}".removesuffix(": ") + "\n")
            full.append(f"<!-- Source: {base}{path} -->\n\n{markdown}")
        if entries:
            index.append(f"## {section.title}\n\n{''.join(entries)}")
    (site / "llms.txt").write_text("\n".join(index), encoding="utf-8")
    (site / "llms-full.txt").write_text("\n".join(full), encoding="utf-8")


def _pages(item: StructureItem) -> Iterator[Page]:
    if isinstance(item, Page):
        yield item
    elif isinstance(item, Section):
        for child in item.children:
            yield from _pages(child)


def _first_sentence(markdown: str) -> str:
    """Returns the first sentence below the title without its links, or nothing if the page starts otherwise."""
    introduction = re.match(r"# .*\n+((?:[\w*\[]|`(?!``))(?:.+\n?)*)", markdown)
    if not introduction:
        return ""
    text = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", " ".join(introduction[1].replace("**", "").split()))
    return re.split(r"(?<=\.) ", text)[0]

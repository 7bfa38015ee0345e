"""The MkDocs hooks of the manual."""

import re
import sys
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import Files
from mkdocs.structure.nav import Navigation
from mkdocs.structure.pages import Page

# MkDocs loads this file by its path, so the repository is not on the import path.
sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from tools.manual.anchors import PageAnchors
from tools.manual.site import llms, repository

_anchors = PageAnchors()
_navigation = Navigation([], [])


def on_config(config: MkDocsConfig) -> None:
    """Makes the anchors of headings equal to GitHub's."""
    config.mdx_configs.setdefault("toc", {})["slugify"] = lambda heading, _separator: _anchors.add(heading)


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Adds the pages that are outside docs/."""
    for file in repository.outside_pages(config):
        files.append(file)


def on_nav(nav: Navigation, config: MkDocsConfig, files: Files) -> None:
    """Keeps the navigation for llms.txt."""
    global _navigation
    _navigation = nav


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Prepares a page for rendering."""
    _anchors.clear()
    # MkDocs takes a page's title from its heading only if no comment precedes it.
    markdown = re.sub(r"\A<!--.*-->\n+", "", markdown)
    # Python-Markdown does not recognize fences with rustdoc's attributes, such as `rust,no_run`.
    markdown = re.sub(r"^(```\w+),.*", r"\1", markdown, flags=re.MULTILINE)
    return repository.rewrite_links(markdown, page.file, files, config.extra["repository"])


def on_page_content(html: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    r"""Unescapes `\|` in the code spans of tables, as GitHub does."""
    return re.sub(r"<td\b.*?</td>", lambda cell: cell[0].replace(r"\|", "|"), html)


def on_post_build(config: MkDocsConfig) -> None:
    """Writes the files for language models, and makes the search stem its queries."""
    llms.write(_navigation, config)
    [worker] = Path(config.site_dir).glob("assets/javascripts/workers/search.*.min.js")
    script = Path(__file__).with_name("stem_query.js").read_bytes()
    worker.write_bytes(script + worker.read_bytes().removeprefix(script))

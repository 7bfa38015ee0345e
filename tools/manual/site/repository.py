"""Connects the site with the rest of the repository. Links in pages are written for GitHub, relative to their file."""

import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files

from tools.manual import ROOT

# In the site, these pages have the same path as in the repository.
OUTSIDE_PAGES = (
    "statefulset/README.md",
    "cluster/README.md",
    "clients/*/README.md",
    "proto/*.md",
    "tests/README.md",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
)

# Code is matched so that it is skipped. The groups are the start and the path of a link or a link definition.
_CODE_OR_LINK = re.compile(
    r"^ *```(?s:.*?)^ *```|``.+?``|`[^`\n]*`|(\]\(|^\[[^\]\n]+\]: +)(?![\w+]+:)([^)#\s]+)", re.MULTILINE
)
_LINK_WITHOUT_REPOSITORY = re.compile(r"\[([^\[\]]*)\]\(/(?:tree|blob)/HEAD/[^)]*\)")


def outside_pages(config: MkDocsConfig) -> list[File]:
    """Returns the pages that are outside docs/."""
    paths = [path.relative_to(ROOT).as_posix() for pattern in OUTSIDE_PAGES for path in sorted(ROOT.glob(pattern))]
    return [File(path, str(ROOT), config.site_dir, config.use_directory_urls) for path in paths]


def rewrite_links(markdown: str, page: File, files: Files, repository_url: str) -> str:
    """Points each relative link to its target in the site, or else in the repository.

    If the repository has no URL, a link to it becomes plain text.
    """
    in_site = {_source(file): file.src_uri for file in files if file.abs_src_path}

    def rewrite(match: re.Match[str]) -> str:
        start, path = match.groups()
        if path is None:
            return match[0]
        target = (_source(page).parent / path).resolve()
        if uri := in_site.get(target) or in_site.get(target / "README.md"):
            return start + posixpath.relpath(f"/{uri}", posixpath.dirname(f"/{page.src_uri}"))
        if not target.exists():
            # MkDocs reports the broken link.
            return match[0]
        view = "tree" if target.is_dir() else "blob"
        return f"{start}{repository_url}/{view}/HEAD/{target.relative_to(ROOT).as_posix()}"

    return _LINK_WITHOUT_REPOSITORY.sub(r"\1", _CODE_OR_LINK.sub(rewrite, markdown))


def _source(file: File) -> Path:
    assert file.abs_src_path
    return Path(file.abs_src_path).resolve()

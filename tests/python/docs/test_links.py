"""The links and file names in the documents lead to files and headings that exist."""

import re
import subprocess

from servers import ROOT


def tree():
    """All files, without those that git ignores."""
    listed = subprocess.check_output(["git", "ls-files", "-co", "--exclude-standard"], cwd=ROOT, text=True)
    return [path for path in listed.splitlines() if (ROOT / path).exists()]


def test_files_that_documents_name_are_there():
    """In ARCHITECTURE.md, a path may begin at any folder; elsewhere, at the top of the tree."""
    everything = "".join(f"/{path}\n" for path in tree())
    directories = {path.split("/")[0] for path in tree() if "/" in path}
    patterns = ["docs/**/*.md", "tools/*/*.md", "proto/*.md", "tests/*.md", "tests/*/*.md"]
    for document in ["ARCHITECTURE.md", *(path for pattern in patterns for path in ROOT.glob(pattern))]:
        text = (ROOT / document).read_text(encoding="utf-8")
        for path in re.findall(r"`([\w.-]+(?:/[\w.-]*)+|[\w-]+\.(?:rs|py|md|sh))`", text):
            path = path.removeprefix("./")
            is_ours = path.split("/")[0] in directories
            if document == "ARCHITECTURE.md" or is_ours:
                assert re.search(rf"/{path.rstrip('/')}(\.rs)?[/\n]", everything), f"{document} names {path}"


def test_links_lead_somewhere():
    """Each link between documents names a file that is there, and a heading in it."""
    for document in [path for path in tree() if path.endswith(".md")]:
        text = re.sub(r"```.*?```", "", (ROOT / document).read_text(encoding="utf-8"), flags=re.DOTALL)
        for target in re.findall(r"\]\(([^)\s]+)\)", text):
            path, _, heading = target.partition("#")
            if "://" in target:
                continue
            file = (ROOT / document).parent / path if path else ROOT / document
            assert file.exists(), f"{document}: {target}"
            if heading:
                assert heading in headings(file), f"{document}: {target}"


def headings(file):
    """The anchors of a document's headings, as GitHub makes them."""
    lines = re.findall(r"^#+ (.*)$", file.read_text(encoding="utf-8"), re.MULTILINE)
    return [re.sub(r"[^\w\- ]", "", line.lower()).replace(" ", "-") for line in lines]

"""The tour of the core in ARCHITECTURE.md matches the code and the golden script that it quotes."""

import re

from servers import ROOT

SCRIPT = "crates/engine/src/queue/testdata/lifecycle"
QUOTE = re.compile(r"^```text\n(.*?)^```$", re.DOTALL | re.MULTILINE)
# The script's own words, which are not names in the code.
SCRIPT_WORDS = {"a", "at", "dead", "submitted", "sweep"}


def read(path):
    return (ROOT / path).read_text(encoding="utf-8")


def tour():
    return read("ARCHITECTURE.md").split("\n## The core, in reading order\n")[1].split("\n## ")[0]


def names_with_files():
    """In "`name` in [file](path)", a name belongs to that file. Any other name belongs to the file that was linked last."""
    last = None
    link = r"\[[^\]]+\]\(([^)]+\.rs)\)"
    for linked, name, named in re.findall(rf"{link}|`(?:\w+::)?(\w+)`(?=(?: in {link})?)", QUOTE.sub("", tour())):
        last = linked or last
        if name and name not in SCRIPT_WORDS:
            yield name, named or last


def test_named_functions_fields_and_types_are_in_the_linked_files():
    names = list(names_with_files())
    assert len(names) > 40
    for name, path in names:
        definition = rf"\bfn {name}\b|\b{name}: " if name.islower() else rf"\b(struct |enum |trait |Kind::){name}\b"
        assert re.search(definition, read(path)), f"{path} does not define {name}"


def test_quoted_lines_are_in_the_script_in_the_same_order():
    assert f"]({SCRIPT})" in tour()
    quoted = "".join(QUOTE.findall(tour())).splitlines()
    assert quoted
    remaining = iter(read(SCRIPT).splitlines())
    for line in quoted:
        pattern = ".*".join(map(re.escape, line.split("…")))
        assert any(re.fullmatch(pattern, one) for one in remaining), f"{SCRIPT} lacks this line here: {line}"

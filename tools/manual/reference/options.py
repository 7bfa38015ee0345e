"""The server's options, from their table in the Rust code."""

from dataclasses import dataclass

from tools.manual.reference import markup, source
from tools.manual.reference.source import STRING

_ENTRY = (
    rf"(?P<name>{STRING})(?:\s+or\s+(?P<old>{STRING}))?,\s*(?P<value>{STRING}),\s*"
    rf"(?P<default>{STRING}),\s*(?P<help>{STRING}),\s*\|.*;"
)


@dataclass(frozen=True)
class Option:
    """An option of `corndogs run`."""

    name: str
    value_name: str
    default: str
    help: str
    # In order of precedence.
    variables: list[str]


def options() -> list[Option]:
    """Returns the options in the order of the help."""
    found = []
    for entry in source.parse_all(_ENTRY, source.block("config/options.rs", "options!"), "the server's options"):
        field = {key: source.unquote(literal) for key, literal in entry.groupdict().items() if literal}
        variables = ["CORNDOGS_" + field["name"].upper().replace("-", "_"), *([field["old"]] if "old" in field else [])]
        found.append(Option(field["name"], field["value"], field["default"], field["help"], variables))
    return found


def parts() -> dict[str, str]:
    """Returns the generated parts of the page."""
    return {"options": markup.blocks(*map(_section, options()))}


def _section(option: Option) -> str:
    variable, *old = option.variables
    also = f" (or {markup.codes(old)}, as in the original Corndogs)" if old else ""
    facts = [
        f"- Value: {markup.code(option.value_name)}",
        f"- Default: {markup.code(option.default) if option.default else 'not set'}",
        f"- Environment variable: {markup.code(variable)}{also}",
        f"- File key: {markup.code(option.name)}",
    ]
    return markup.blocks(f"### `--{option.name}`", markup.sentence(option.help), "\n".join(facts))

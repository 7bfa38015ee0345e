"""The commands, as the binary describes them."""

import json
import os
import re
import subprocess
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from tools.manual.anchors import anchor
from tools.manual.reference import markup, options
from tools.manual.reference.source import SourceError

# An object in the output of `corndogs describe-commands`.
Command = dict[str, Any]
Argument = dict[str, Any]
# The spelling, description and default of an argument, as Markdown.
Row = tuple[str, str, str]


def describe(binary: Path) -> Command:
    """Returns the tree of commands."""
    # The name and the environment are fixed, because the help may contain both.
    environment = {"PATH": os.environ.get("PATH", os.defpath)}
    try:
        output = subprocess.check_output(["corndogs", "describe-commands"], executable=binary, env=environment)
        root: Command = json.loads(output)
    except (OSError, ValueError, subprocess.CalledProcessError) as error:
        raise SourceError(f"{binary} cannot describe its commands: {error}") from error
    return root


def walk(command: Command, parent: str = "") -> Iterator[tuple[str, Command]]:
    """Yields a command and all commands below it, each with its full name."""
    name = f"{parent} {command['name']}".strip()
    yield name, command
    for child in command["subcommands"]:
        yield from walk(child, name)


def parts(binary: Path) -> dict[str, str]:
    """Returns the generated parts of the page."""
    root = describe(binary)
    commands = dict(walk(root))
    shared = _shared_rows(commands.values())
    return {
        "overview": _subcommands("corndogs", root),
        "shared": markup.table(["Option", "Description", "Default"], shared.values()),
        "commands": markup.blocks(*(_section(name, command, shared) for name, command in list(commands.items())[1:])),
    }


def _shared_rows(commands: Iterable[Command]) -> dict[str, Row]:
    """Returns the most common variant of each shared option. A command with another variant lists that itself."""
    variants: dict[str, Counter[Row]] = {}
    for arg in (arg for command in commands for arg in command["args"] if arg["shared"]):
        variants.setdefault(arg["long"], Counter())[_row(arg)] += 1
    return {flag: rows.most_common(1)[0][0] for flag, rows in variants.items()}


def _section(name: str, command: Command, shared: dict[str, Row]) -> str:
    summary = command["about"] or ""
    if not summary:
        raise SourceError(f"{name} has no summary")
    details = (command["long_about"] or "").removeprefix(summary).removeprefix(".")
    usage = command["usage"].removeprefix("Usage:").splitlines()
    return markup.blocks(
        f"## {name}",
        markup.sentence(summary),
        *markup.paragraphs(details),
        markup.fenced(line.strip() for line in usage),
        f"Aliases: {markup.codes(command['aliases'])}." if command["aliases"] else "",
        _subcommands(name, command),
        *(_server_options(command, shared) if name == "corndogs run" else _arguments(command, shared)),
        *(["Examples:", markup.fenced(command["examples"])] if command["examples"] else []),
    )


def _subcommands(name: str, command: Command) -> str:
    rows = [
        (f"[`{child['name']}`](#{anchor(name)}-{child['name']})", markup.sentence(child["about"] or ""))
        for child in command["subcommands"]
    ]
    return markup.table(["Command", "Description"], rows)


def _server_options(command: Command, shared: dict[str, Row]) -> list[str]:
    own = [arg for arg in command["args"] if arg["long"] in {"check", "allow-missing-files"}]
    documented = {"config", "help", *(option.name for option in options.options())}
    flags = {arg["long"] for arg in command["args"] if arg not in own} | {"help"}
    if flags != documented:
        raise SourceError(f"the binary and the code differ in these server options: {sorted(flags ^ documented)}")
    return [*_arguments({**command, "args": own}, shared), "For its other options, see [Server options](options.md)."]


def _arguments(command: Command, shared: dict[str, Row]) -> Iterator[str]:
    groups: dict[str, list[Row]] = {"Argument": [], "Option": []}
    accepted = [arg["long"] for arg in command["args"] if arg["shared"]]
    for arg in command["args"]:
        if not arg["shared"]:
            groups.setdefault("Argument" if arg["positional"] else arg["heading"] or "Option", []).append(_row(arg))
        elif _row(arg) != shared[arg["long"]]:
            groups["Option"].append(_row(arg))
    for group, rows in groups.items():
        yield markup.table([group, "Description", "Default"], rows)
    missing = [f"--{flag}" for flag in shared if flag not in accepted]
    if len(accepted) > len(missing):
        exceptions = f", except {markup.codes(missing)}" if missing else ""
        yield f"Also accepts the [shared options](#shared-options){exceptions}."
    elif accepted:
        yield f"Also accepts these [shared options](#shared-options): {markup.codes(f'--{flag}' for flag in accepted)}."


def _row(arg: Argument) -> Row:
    flags = [f"{dashes}{arg[key]}" for dashes, key in [("-", "short"), ("--", "long")] if arg[key]]
    text = arg["help"] or ""
    variable = arg["env"]
    if described := re.search(r" \[env: (\w+)\]", text):
        text, variable = text.replace(described[0], ""), described[1]
    # Defaults that are not plain values are described at the end of the help.
    text, _, described_default = text.partition(" [default: ")
    described_default, _, rest = described_default.rpartition("]")
    notes = [
        markup.sentence(text + rest),
        f"Values: {markup.codes(arg['possible_values'])}." if arg["possible_values"] else "",
        f"Also spelled {markup.codes(f'--{alias}' for alias in arg['aliases'])}." if arg["aliases"] else "",
        f"Environment variable: `{variable}`." if variable else "",
    ]
    default = markup.prose(described_default) or markup.codes(value for value in arg["defaults"] if value)
    spelling = markup.code(" ".join([", ".join(flags), *arg["value_names"]]).strip())
    return spelling, " ".join(filter(None, notes)), "required" if arg["required"] else default

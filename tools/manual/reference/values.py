"""Reads numbers from the Rust code, and formats them with their units."""

import ast
import operator
import re
from collections.abc import Callable

from tools.manual.reference import source
from tools.manual.reference.source import SourceError

_OPERATORS: dict[type[ast.operator], Callable[[int, int], int]] = {
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Mult: operator.mul,
    ast.LShift: operator.lshift,
}
_SIZES = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)]
_DURATIONS = [("day", 86_400), ("hour", 3600), ("minute", 60), ("second", 1)]
_PER_SECOND = {"seconds": 1, "milliseconds": 10**3, "nanoseconds": 10**9}
_QUEUE_SETTINGS = "protocol/src/queue_settings.rs"


def formatted(unit: str, file: str, name: str) -> str:
    """Returns a value as text. `unit` is `count`, `bytes`, or the unit of a duration in the code."""
    value = number(file, name)
    if unit == "count":
        return f"{value:,}"
    if unit == "bytes":
        exact = (f"{value // size} {symbol}" for symbol, size in _SIZES if value % size == 0)
        return next(exact, f"{value:,} bytes")
    seconds, rest = divmod(value, _PER_SECOND[unit])
    if rest:
        raise SourceError(f"{file}: {name} is not a whole number of seconds")
    count, word = next((seconds // size, word) for word, size in _DURATIONS if seconds % size == 0)
    return f"{count} {word}" if count == 1 else f"{count} {word}s"


def number(file: str, name: str) -> int:
    """Evaluates a constant (`NAME`), an element of one (`NAME.1`), a field (`name`) or an argument (`name()`).

    A `Duration` counts as its seconds. In the table of queue settings, `name` is that setting's maximum.
    """
    name, _, index = name.partition(".")
    literal = r"\d[\d_ *<]*|Duration::from_secs\([\d_ *]+\)"
    if name.isupper():
        expression = source.find(file, rf"\bconst {name}: [^=]+=\s*([^;]+);")
    elif file == _QUEUE_SETTINGS:
        expression = source.find(file, rf"^ +{name} +\w+ +\w+ +(\w+) +\d+$")
    elif name.endswith("()"):
        expression = source.find(file, rf"\b{name[:-2]}\(({literal})\)")
    else:
        expression = source.find(file, rf"^ +{name}: ({literal}),$")
    if index:
        expression = re.split(r",|\.\.=", expression.strip("()"))[int(index)]
    try:
        return _evaluate(file, ast.parse(expression.replace("Duration::from_secs", "").strip(), mode="eval").body)
    except SyntaxError:
        raise SourceError(f"{file}: cannot evaluate {name} = {expression}") from None


def _evaluate(file: str, node: ast.expr) -> int:
    match node:
        case ast.Constant(value=int(value)):
            return value
        case ast.Name(id="NS_PER_S"):
            return _PER_SECOND["nanoseconds"]
        case ast.Name(id=name):
            return number(file, name)
        case ast.BinOp(left=left, op=op, right=right) if type(op) in _OPERATORS:
            return _OPERATORS[type(op)](_evaluate(file, left), _evaluate(file, right))
    raise SourceError(f"{file}: cannot evaluate {ast.unparse(node)}")

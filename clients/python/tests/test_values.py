"""Values arrive as they were given, or the submit says which part can't."""

import dataclasses
import enum
import logging
import math
import random
import string
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any, Generic, NamedTuple, TypedDict, TypeVar
from uuid import UUID, uuid4

import attrs
import msgspec
import pydantic
import pytest
from markupsafe import Markup
from seeds import case_seeds

from corndogs_client import App, Pydantic, ResultMissing

T = TypeVar("T")
DAY = date(2026, 12, 24)


class Color(enum.Enum):
    RED = "red"
    BLUE = "blue"


class Change(pydantic.BaseModel):
    name: str | None = None
    email: str | None = None
    tags: list[str] = []


class Event(pydantic.BaseModel):
    id: int


class Refund(Event):
    amount: int


class Envelope(pydantic.BaseModel):
    event: Event
    more: dict = {}


class Shop(pydantic.BaseModel):
    """Names that differ by direction, a field that is only written, and one that is random."""

    model_config = pydantic.ConfigDict(extra="forbid")
    number: int = pydantic.Field(alias="orderNumber")
    size: int = pydantic.Field(1, serialization_alias="Size")
    key: UUID = pydantic.Field(default_factory=uuid4)
    rows: pydantic.Json[list[int]] = pydantic.Field("[1]", validate_default=True)

    @pydantic.computed_field
    @property
    def twice(self) -> int:
        return 2 * self.number


class Blob(pydantic.BaseModel):
    data: bytes


class Page(pydantic.BaseModel, Generic[T]):
    items: list[T]


class Point(NamedTuple):
    day: date
    x: int = 0


class Row(TypedDict, total=False):
    day: date
    price: Decimal


class Struct(msgspec.Struct, rename="camel"):
    some_day: date


@dataclasses.dataclass(eq=False)
class Base:
    day: date


@dataclasses.dataclass(eq=False)
class Derived(Base):
    more: int = 1


@attrs.define
class Attrs:
    day: date


def around(kind, given, returns=None):
    """What a function with this type gets, and what it returns to whoever asks."""
    app, got = App("shop"), []

    def take(x):
        got.append(x)
        return x

    take.__annotations__ = {"x": kind, "return": returns or kind}
    known = app.task(keep_result=True)(take)
    with app.in_place():
        result = app.result(known.submit(given))
    return got[0], result


def plain(value):
    """A value with all of its types, to compare it by."""
    kind = type(value)
    if isinstance(value, pydantic.BaseModel):
        return kind, value.model_fields_set, {name: plain(getattr(value, name)) for name in kind.model_fields}
    if dataclasses.is_dataclass(value):
        return kind, {field.name: plain(getattr(value, field.name)) for field in dataclasses.fields(value)}
    if isinstance(value, dict):
        return kind, {key: plain(part) for key, part in value.items()}
    if isinstance(value, list | tuple):
        return kind, [plain(part) for part in value]
    return kind, value


class Maker:
    """Makes types, and values of them."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.scalars = {
            str: lambda: "".join(self.random.choices(string.printable + "äß漢🙂\0", k=5)),
            int: lambda: self.random.choice([0, -1, 2**70, self.random.getrandbits(62)]),
            float: lambda: self.random.choice([0.1, -2.0, 1e300, self.random.random()]),
            bool: lambda: self.random.random() < 0.5,
            bytes: lambda: self.random.randbytes(4),
            date: lambda: DAY + timedelta(self.random.randrange(9999)),
            datetime: lambda: datetime(2026, 1, 2, 3, 4, 5, self.random.randrange(10**6), timezone.utc),
            time: lambda: time(self.random.randrange(24), 59, 1, 5),
            timedelta: lambda: timedelta(self.random.randrange(-9, 9), 3, self.random.randrange(10**6)),
            Decimal: lambda: Decimal(self.random.randrange(10**9)).scaleb(-5),
            UUID: lambda: UUID(int=self.random.getrandbits(128)),
            Color: lambda: self.random.choice([*Color]),
        }

    def pair(self, depth=3):
        """A type, and what makes values of it."""
        if depth == 0 or self.random.random() < 0.2:
            return self.random.choice([*self.scalars.items()])
        return self.random.choice([self.many, self.mapping, self.optional, self.fixed, self.dataclass, self.model])(
            depth - 1
        )

    def many(self, depth):
        kind, make = self.pair(depth)
        return list[kind], lambda: [make() for _ in range(self.random.randrange(3))]

    def mapping(self, depth):
        key, make_key = self.random.choice([(key, self.scalars[key]) for key in (str, int, date, UUID, Color)])
        kind, make = self.pair(depth)
        return dict[key, kind], lambda: {make_key(): make() for _ in range(2)}

    def optional(self, depth):
        kind, make = self.pair(depth)
        return kind | None, lambda: self.random.choice([None, make()])

    def fixed(self, depth):
        pairs = [self.pair(depth) for _ in range(2)]
        kinds = tuple(kind for kind, _ in pairs)
        return tuple[kinds], lambda: tuple(make() for _, make in pairs)

    def dataclass(self, depth):
        makes = {f"f{number}": self.pair(depth) for number in range(2)}
        kind = dataclasses.make_dataclass("Made", [(name, kind) for name, (kind, _) in makes.items()])
        return kind, lambda: kind(**{name: make() for name, (_, make) in makes.items()})

    def model(self, depth):
        """With an alias, and fields that need not be set."""
        makes = {f"f{number}": self.pair(depth) for number in range(3)}
        fields = {name: (kind | None, pydantic.Field(None, alias=name.upper())) for name, (kind, _) in makes.items()}
        bytes_too = pydantic.ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")
        kind = pydantic.create_model("Model", __config__=bytes_too, **fields)
        return kind, lambda: kind(
            **{name.upper(): make() for name, (_, make) in makes.items() if self.random.random() < 0.6}
        )


@pytest.mark.parametrize("seed", case_seeds(60))
def test_what_the_types_name_arrives_as_that(seed):
    maker = Maker(seed)
    for _ in range(5):
        kind, make = maker.pair()
        given = make()
        for found in around(kind, given):
            assert plain(found) == plain(given), kind


@pytest.mark.parametrize(
    ("kind", "given"),
    [
        (Change, Change(email=None)),
        (list[Change], [Change(name="Ann")]),
        (Event | Refund, Refund(id=1, amount=2)),
        (list[Event | int], [Event(id=1), 7]),
        (Page[Event], Page[Event](items=[Event(id=1)])),
        (Row, {"day": DAY}),
        (list[Point], [Point(DAY)]),
        (Struct, Struct(DAY)),
        (Attrs, Attrs(DAY)),
        (Base, Base(DAY)),
        (set[date], {DAY}),
    ],
)
def test_more_kinds_of_types(kind, given):
    for found in around(kind, given):
        assert plain(found) == plain(given)


def test_a_model_is_read_by_the_names_that_it_was_written_by():
    given = Shop(orderNumber=7, size=3)
    for found in (*around(Shop, given), Pydantic(Shop).decode(Pydantic(Shop).encode(given))):
        assert found == given
        assert {"number", "size"} <= found.model_fields_set


@pytest.mark.parametrize(
    ("kind", "given", "said"),
    [
        (Event, Refund(id=1, amount=2), "x: a Refund would be deserialized as its base class, Event"),
        (list[Event], [Refund(id=1, amount=2)], "x[0]: a Refund would be deserialized as its base class"),
        (Envelope, Envelope(event=Refund(id=1, amount=2)), "x.event: a Refund would be deserialized as its base class"),
        (dict[str, Base], {"a": Derived(DAY)}, "x['a']: a Derived would be deserialized as its base class"),
        (list[str], [DAY], "x[0]: a date would be deserialized as a different type"),
        (list[float | None], [math.nan], "x[0]: a float would be deserialized"),
        (Row, {"day": DAY, "colour": 1}, "x: a dict with keys of this type would be deserialized"),
        (float, 2**53 + 1, "x: a int would be deserialized"),
        (bytes, "abcd", "x: a str would be deserialized"),
        (Blob, Blob(data=b"\xff"), "Blob.data: "),
    ],
)
def test_a_part_that_can_not_be_kept_is_named(kind, given, said):
    with pytest.raises(TypeError) as refused:
        around(kind, given)
    assert said in str(refused.value)


@pytest.mark.parametrize(
    ("given", "found", "places"),
    [
        (
            [DAY, Decimal("1.5"), math.nan, {7: 1}],
            ["2026-12-24", "1.5", None, {"7": 1}],
            ["x[0]", "x[1]", "x[2]", "x[3]"],
        ),
        ([Base(DAY), Base(DAY)], [{"day": "2026-12-24"}] * 2, ["x[0]"]),
        ([Change(name="a")], [{"name": "a", "email": None, "tags": []}], ["x[0]"]),
        ([(1, 2), "a", None], [[1, 2], "a", None], []),
    ],
)
def test_what_no_type_names_arrives_as_json_has_it(given, found, places, caplog):
    """As it always did; the log says so once for each part."""
    app, got = App("shop"), []

    @app.task
    def take(x: list) -> None:
        got.append(x)

    with app.in_place():
        take.submit(given)
        take.submit(given)
    assert got == [found, found]
    assert [record.args[1] for record in caplog.records] == places


@pytest.mark.slow
def test_texts_and_numbers_of_other_classes():
    numpy = pytest.importorskip("numpy")
    assert around(float, numpy.float32(0.5)) == (0.5, 0.5)
    assert around(list[int], [numpy.int64(7)]) == ([7], [7])


class Day(datetime):
    """As libraries have them that stop the clock."""


def test_subclasses_of_pythons_own_types():
    for kind, given in [
        (str, Markup("<p>")),
        (dict[str, Any], {Markup("a"): Markup("b")}),
        (datetime, Day(2026, 1, 2)),
    ]:
        for found in around(kind, given):
            assert found == given
            assert type(found) in (str, dict, datetime)


def test_results_of_another_type_than_the_function_says(caplog):
    """They arrive as they always did, unless something would be lost."""
    assert around(dict[str, date], {"day": DAY}, dict[str, str])[1] == {"day": "2026-12-24"}
    assert around(int, 5, str)[1] == 5
    assert [record.levelno for record in caplog.records] == [logging.WARNING] * 2
    with pytest.raises(ResultMissing, match="a Refund would be deserialized as its base class"):
        around(Event | Refund, Refund(id=1, amount=2), Event)

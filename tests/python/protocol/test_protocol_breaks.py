"""The comparison of protocols reports each kind of break, and accepts compatible changes."""

from pathlib import Path

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from grpc_tools import protoc
from protocol_breaks import find_breaks

PUBLIC, INTERNAL = "corndogs.v1alpha1", "corndogs.peer.v1"
SOURCE = """
syntax = "proto3";
package PACKAGE;
option go_package = "shop";
service Shop { rpc Buy(Order) returns (Receipt); }
message Order {
  int64 item_count = 1;
  optional string note = 2;
  repeated Line lines = 3;
  map<string, int64> costs = 4;
  oneof payment { string card = 5; string voucher = 6; }
  Size size = 7;
  message Line { bytes item = 1; }
}
message Receipt { bool is_paid = 1; }
message Row { fixed64 hash = 1; }
enum Size { SMALL = 0; LARGE = 1; }
"""

# A change consists of replacements in the source. The tables also name the part that the report must contain.
Change = dict[str, str]
ADDITIONS: dict[str, Change] = {
    "field": {"Size size = 7;": "Size size = 7; optional bool gift = 8;"},
    "message": {"message Row": "message Coupon {} message Row"},
    "call": {"(Receipt);": "(Receipt); rpc Watch(Order) returns (stream Receipt);"},
    "service": {"service Shop": "service Stock { rpc Count(Row) returns (Row); } service Shop"},
    "enum value": {"LARGE = 1;": "LARGE = 1; HUGE = 2;"},
    "field in a oneof": {"string card": "string cash = 8; string card"},
    "earlier oneof": {"int64 item_count": "oneof way { bool mail = 8; } int64 item_count"},
    "order of fields": {"string card = 5; string voucher = 6;": "string voucher = 6; string card = 5;"},
}
RENAMES: dict[str, tuple[Change, str]] = {
    "field": ({"item_count": "amount"}, "Order.item_count"),
    "field, with the same JSON name": ({"item_count": "itemCount"}, "Order.item_count"),
    "JSON name": ({"item_count = 1": 'item_count = 1 [json_name = "count"]'}, "Order.item_count"),
    "map": ({"costs": "prices"}, "Order.costs"),
    "oneof": ({"payment": "method"}, "Order.card"),
    "response": ({"Receipt": "Bill"}, "Receipt"),
    "nested message": ({"Line ": "Item "}, "Order.Line"),
    "unused message": ({"Row": "Record"}, "Row"),
    "enum": ({"Size": "Scale"}, "Size"),
    "enum value": ({"LARGE": "BIG"}, "Size.LARGE"),
    "generated package": ({'"shop"': '"store"'}, "go_package"),
}
BREAKS: dict[str, tuple[Change, str, str]] = {
    "removed field": ({"int64 item_count = 1;": "reserved 1;"}, "Order.item_count", "Order field 1"),
    "renumbered field": ({"item_count = 1": "item_count = 9"}, "Order.item_count", "Order field 1"),
    "retyped field": ({"int64 item_count": "sint64 item_count"}, "Order.item_count", "Order field 1"),
    "other message": ({"repeated Line": "repeated Row"}, "Order.lines", "Order.Line field 1"),
    "nested field": ({"bytes item": "string item"}, "Order.Line.item", "Order.Line field 1"),
    "map value": ({"string, int64": "string, double"}, "CostsEntry.value", "CostsEntry field 2"),
    "no longer repeated": ({"repeated Line": "Line"}, "Order.lines", "Order field 3"),
    "lost presence": ({"optional string": "string"}, "Order.note", "Order field 2"),
    "gained presence": ({"bool is_paid": "optional bool is_paid"}, "Receipt.is_paid", "Receipt field 1"),
    "left a oneof": ({"string voucher = 6; }": "} string voucher = 6;"}, "Order.voucher", "Order field 6"),
    "joined a oneof": ({"}\n  Size size = 7;": "Size size = 7; }"}, "Order.size", "Order field 7"),
    "split oneof": ({"string voucher": "} oneof discount { string voucher"}, "Order.voucher", "Order field 6"),
    "removed enum value": ({"LARGE = 1;": ""}, "Size.LARGE", "Size value 1"),
    "renumbered enum value": ({"LARGE = 1": "LARGE = 2"}, "Size.LARGE", "Size value 1"),
    "removed message": ({"message Row { fixed64 hash = 1; }": ""}, "Row", "Row"),
    "renamed and retyped row": ({"Row { fixed64": "Record { uint64"}, "Row", "Row"),
    "renamed and retyped response": ({"Receipt": "Bill", "bool": "string"}, "Receipt", "Receipt field 1"),
    "renamed and retyped part": ({"Line ": "Item ", "bytes": "bool"}, "Order.Line", "Order.Line field 1"),
    "removed call": ({"rpc Buy(Order) returns (Receipt);": ""}, "Shop/Buy", "Shop/Buy"),
    "renamed call": ({"Buy": "Purchase"}, "Shop/Buy", "Shop/Buy"),
    "renamed service": ({"Shop": "Store"}, "Shop/Buy", "Shop/Buy"),
    "other request": ({"Buy(Order)": "Buy(Row)"}, "Shop/Buy", "Order field 1"),
    "other response": ({"(Receipt)": "(Row)"}, "Shop/Buy", "Receipt field 1"),
    "streamed request": ({"(Order)": "(stream Order)"}, "Shop/Buy", "Shop/Buy"),
    "streamed response": ({"(Receipt)": "(stream Receipt)"}, "Shop/Buy", "Shop/Buy"),
    "package": ({"PACKAGE": "PACKAGE.next"}, "shop.proto", "Shop/Buy"),
}


def compile_source(directory: Path, source: str, name: str = "shop.proto") -> FileDescriptorSet:
    (directory / name).write_text(source, encoding="utf-8")
    assert protoc.main(["protoc", f"-I{directory}", f"-o{directory / 'out'}", name]) == 0
    return FileDescriptorSet.FromString((directory / "out").read_bytes())


def breaks_of(directory: Path, package: str, change: Change, name: str = "shop.proto") -> str:
    changed = SOURCE
    for old, new in change.items():
        assert old in changed
        changed = changed.replace(old, new)
    before = compile_source(directory, SOURCE.replace("PACKAGE", package))
    after = compile_source(directory, changed.replace("PACKAGE", package), name)
    return "\n".join(find_breaks(before, after))


@pytest.mark.parametrize("name", ADDITIONS)
def test_additions_are_accepted(tmp_path: Path, name: str) -> None:
    assert not breaks_of(tmp_path, PUBLIC, ADDITIONS[name])
    assert not breaks_of(tmp_path, INTERNAL, ADDITIONS[name])


@pytest.mark.parametrize("name", RENAMES)
def test_renames_break_only_public_packages(tmp_path: Path, name: str) -> None:
    change, reported = RENAMES[name]
    assert f"{reported}:" in breaks_of(tmp_path, PUBLIC, change)
    assert not breaks_of(tmp_path, INTERNAL, change)


def test_renamed_file_breaks_only_public_packages(tmp_path: Path) -> None:
    reported = breaks_of(tmp_path, PUBLIC, {}, "store.proto")
    assert "shop.proto:" in reported
    assert "Order: was `message in shop.proto`, is `message in store.proto`" in reported
    assert not breaks_of(tmp_path, INTERNAL, {}, "store.proto")


@pytest.mark.parametrize("name", BREAKS)
def test_changed_encodings_break_all_packages(tmp_path: Path, name: str) -> None:
    change, public, internal = BREAKS[name]
    assert f"{public}:" in breaks_of(tmp_path, PUBLIC, change)
    assert f"{internal}:" in breaks_of(tmp_path, INTERNAL, change)

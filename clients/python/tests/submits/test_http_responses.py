"""Seeded property tests for the parsing of HTTP/1.1 responses."""

import random
from collections import deque
from itertools import pairwise

import pytest
from seeds import case_seeds

from corndogs_client._runtime.event_loops import run_blocking
from corndogs_client._status import Code, TryFailed
from corndogs_client._transport import http_messages, http_node
from corndogs_client._transport.http_sockets import BlockingSocket

CASES = 1000
OK = b"HTTP/1.1 200 OK\r\nContent-Type: application/proto\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
STALE = OK + b"Content-Length: 5\r\n\r\nstale"
OFFER = b"Connection: Upgrade\r\nUpgrade: h2c\r\n"
NOT_FOUND = b'{"code": "not_found"}'
FRAGMENTS = [b"\r\n", b"\r\n\r\n", b"\n", b"0\r\n\r\n", b"-", b"9" * 11, b"f" * 20, b";", b" ", b"\0", b"\xff", STALE]


class Wire:
    """A socket that receives the given pieces, and then the end of the connection."""

    def __init__(self, pieces):
        self.pieces = deque(pieces)
        self.ends = 0

    def recv(self, size):
        if not self.pieces:
            self.ends += 1
            assert self.ends < 5, "the reader doesn't stop at the end of the connection"
            return b""
        piece = self.pieces.popleft()
        if len(piece) > size:
            self.pieces.appendleft(piece[size:])
        return piece[:size]

    def sendall(self, data):
        pass

    def close(self):
        pass

    def gettimeout(self):
        return 0

    def settimeout(self, _):
        pass


def blocking(wire):
    """Returns the body or the error's code, and whether the connection is kept."""

    class Connected(BlockingSocket):
        def _connect(self, *_):
            self._socket = wire

    node = http_node.HttpNode("127.0.0.1:1", None, Connected)
    try:
        return run_blocking(node.call("Any", b"", (), 1)), bool(node._idle)
    except TryFailed as error:
        return error.code, bool(node._idle)


def valid(rng):
    """Returns a response, its outcome, and its framing."""
    body = b"".join(rng.choice([rng.randbytes(rng.randrange(20)), *FRAGMENTS]) for _ in range(rng.randrange(5)))
    outcome, head = body, OK
    if rng.random() < 0.2:
        body, outcome, head = NOT_FOUND, Code.NOT_FOUND, b"HTTP/1.1 404 Not Found\r\n"
    interim = [b"HTTP/1.1 100 Continue\r\n\r\n", b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n"]
    head = b"".join(rng.choices(interim, k=rng.choice([0, 0, 1, 2]))) + head
    head += rng.choice([b"", b"X-Content-Length: 1\r\n", b"Connection: keep-alive\r\n", OFFER])
    framing = rng.choice(["length", "length", "chunked", "close"])
    if framing == "length":
        name = rng.choice([b"content-length: ", b"Content-Length: ", b"CONTENT-LENGTH:"])
        return head + name + b"%d\r\n\r\n" % len(body) + body, outcome, framing
    if framing == "close":
        return head + b"\r\n" + body, outcome, framing
    sizes = [b"%x", b"%X", b"00%x", b'%x;name="value"']
    chunks = b"".join(rng.choice(sizes) % len(piece) + b"\r\n" + piece + b"\r\n" for piece in split(rng, body))
    end = rng.choice(sizes) % 0 + b"\r\n" + rng.choice([b"", b"Content-Type: text/html\r\nB: c\r\n"]) + b"\r\n"
    return head + b"Transfer-Encoding: chunked\r\n\r\n" + chunks + end, outcome, framing


def split(rng, data):
    cuts = sorted({0, len(data), *(rng.randrange(len(data) + 1) for _ in range(rng.choice([0, 1, 3, 200])))})
    return [data[start:end] for start, end in pairwise(cuts)]


def mutated(rng, data):
    for _ in range(rng.randint(1, 3)):
        lines = [at + 1 for at, byte in enumerate(data) if byte in b"\n "]
        at = rng.choice([rng.randrange(len(data) + 1), *rng.choices(lines or [0])])
        data = data[:at] + rng.choice([b"", rng.randbytes(1), *FRAGMENTS]) + data[at + rng.choice([0, 0, 1, 5]) :]
    return data


def cases():
    for seed in case_seeds(CASES):
        rng = random.Random(seed)
        yield rng, *valid(rng)


def test_a_valid_response_is_read_exactly_however_it_is_split():
    for rng, data, outcome, framing in cases():
        for wire in Wire([data]), Wire(split(rng, data)):
            assert blocking(wire) == (outcome, framing != "close"), data
            assert not wire.pieces, data
            assert framing == "close" or not wire.ends, data


def test_a_truncated_response_is_an_error_and_ends_the_connection():
    for rng, data, outcome, framing in cases():
        # The end of the connection can't reveal that a body without a length was truncated.
        optional = len(NOT_FOUND if outcome == Code.NOT_FOUND else outcome) if framing == "close" else 0
        pieces = split(rng, data[: rng.randrange(len(data) - optional)])
        assert blocking(Wire(pieces)) == (Code.UNAVAILABLE, False), pieces


def test_surplus_bytes_end_the_connection_so_that_no_later_call_reads_them():
    for rng, data, outcome, framing in cases():
        if framing != "close":
            *pieces, last = split(rng, data)
            assert blocking(Wire([*pieces, last + STALE[:1], STALE[1:]])) == (outcome, False), data


def test_a_mutated_response_has_one_outcome_however_it_is_split():
    for rng, original, _, _ in cases():
        data = mutated(rng, original)
        assert blocking(Wire([data]))[0] == blocking(Wire(split(rng, data)))[0], data


@pytest.mark.parametrize(
    "data",
    [
        OK + b"Content-Length: 999999999999\r\n\r\nbody",
        OK + b"Content-Length: -4\r\n\r\nbody",
        OK + b"Content-Length: 4\r\nContent-Length: 9\r\n\r\nbody",
        CHUNKED + b"f" * 20 + b"\r\nbody",
        CHUNKED + b"-4\r\nbody\r\n0\r\n\r\n",
        b"HTTP/1.1 101 Switching Protocols\r\n" + OFFER + b"\r\n",
    ],
)
def test_an_invalid_response_is_an_error(data):
    assert blocking(Wire([data])) == (Code.UNAVAILABLE, False)


@pytest.mark.parametrize(
    ("start", "repeated"),
    [
        (OK, b"x"),
        (OK + b"\r\n", b"x"),
        (OK + b"Content-Length: 999999999\r\n\r\n", b"x"),
        (CHUNKED, b"1\r\nx\r\n"),
        (CHUNKED + b"0\r\n", b"A: b\r\n"),
        (b"", b"HTTP/1.1 100 Continue\r\n\r\n"),
    ],
)
def test_an_endless_response_is_abandoned(start, repeated, monkeypatch):
    monkeypatch.setattr(http_messages, "_MAX_BYTES", 100_000)
    pieces = [start + repeated, *[repeated * (10_000 // len(repeated))] * 50]
    wire = Wire(pieces)
    assert blocking(wire) == (Code.UNAVAILABLE, False)
    assert wire.pieces

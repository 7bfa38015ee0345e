"""Parsing of server addresses."""

import ipaddress
import os
import re
from collections.abc import Sequence

for_tests: str | None = None
"""The address of the current test's own server, if it has one."""

_DEFAULT = "127.0.0.1"
_PORT = 5080
_URL = re.compile(r"(https?)://([^/@?#]+)/?", re.IGNORECASE)
# gRPC's own address schemes, which are passed to it unchanged.
_SCHEMES = ("dns:", "ipv4:", "ipv6:", "unix:", "unix-abstract:", "vsock:", "xds:")


def resolve(given: str | Sequence[str] | None) -> list[str]:
    """Returns the nodes as HOST:PORT. As on the command line, the port is optional and CORNDOGS_ADDRESS is the
    default.
    """
    return [_with_port(address) for address in _listed(given)]


def need_tls(given: str | Sequence[str] | None) -> bool:
    """Whether the addresses ask for TLS, with https://."""
    schemes = {url[1].lower() for address in _listed(given) if (url := _URL.fullmatch(str(address).strip()))}
    if len(schemes) > 1:
        raise ValueError("addresses: cannot mix http:// and https://")
    return "https" in schemes


def _listed(given: str | Sequence[str] | None) -> list[str]:
    if given is None:
        given = os.environ.get("CORNDOGS_ADDRESS") or _DEFAULT
    addresses = given.split(",") if isinstance(given, str) else list(given)
    if not addresses:
        raise ValueError("addresses: at least one HOST:PORT is required")
    return addresses


def _with_port(address: str) -> str:
    if not isinstance(address, str):
        raise TypeError(f"addresses: must be strings such as 127.0.0.1:5080, got {address!r}")
    address = address.strip()
    if has_scheme(address):
        return address
    default_port = _PORT
    if url := _URL.fullmatch(address):
        address, default_port = url[2], 443 if url[1].lower() == "https" else 80
    if not address or "://" in address or address.isdigit():
        raise ValueError(f"addresses: must be HOST:PORT, such as 127.0.0.1:5080, got {address!r}")
    try:
        if ipaddress.ip_address(address).version == 6:
            address = f"[{address}]"
    except ValueError:
        pass
    host, colon, _ = address.rpartition(":")
    has_port = bool(colon) and (not host.startswith("[") or host.endswith("]"))
    if not has_port:
        return f"{address}:{default_port}"
    port = address.rpartition(":")[2]
    if not port.isdecimal() or not 1 <= int(port) <= 65535:
        raise ValueError(f"addresses: the port must be a number from 1 to 65535, got {address!r}")
    return address


def has_scheme(address: str) -> bool:
    """Whether an address uses one of gRPC's own schemes."""
    return address.startswith(_SCHEMES)


def for_http(address: str) -> str:
    """Converts an address, possibly with a gRPC scheme, to HOST:PORT. Raises ValueError if HTTP can't use it."""
    if not has_scheme(address):
        return address
    scheme, _, rest = address.partition(":")
    host = rest.rpartition("/")[2]
    if scheme not in ("dns", "ipv4", "ipv6") or not host or "," in host:
        raise ValueError(
            f"addresses: HTTP requires HOST:PORT, got {address!r}; only Client, which uses gRPC, supports this form"
        )
    # The same default port as in gRPC.
    return host if host.rpartition(":")[2].isdecimal() else f"{host}:443"

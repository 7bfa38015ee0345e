"""The Ruby that clients/ruby/install.sh has installed."""

import pytest
from servers import ROOT

GEM = ROOT / "clients" / "ruby"
HAS_RUBY = (ROOT / "target" / "ruby" / "installed7.txt").exists()
NEWEST = 8 if (ROOT / "target" / "ruby" / "installed8.txt").exists() else 7
needs_ruby = pytest.mark.skipif(not HAS_RUBY, reason="clients/ruby/install.sh has not installed Ruby")


def ruby(major: int = NEWEST) -> str:
    """The command for Ruby with this version of Sidekiq."""
    return str(ROOT / "target" / "ruby" / f"ruby{major}")

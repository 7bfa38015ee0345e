"""Makes the package `tools.manual` importable."""

import sys

from servers import ROOT

sys.path.append(str(ROOT))

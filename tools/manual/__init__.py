"""Tools for the manual: `reference` generates docs/reference, and `site` has the hooks that mkdocs.yml uses."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

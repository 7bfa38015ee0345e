"""Tools for contributors, which no package contains."""

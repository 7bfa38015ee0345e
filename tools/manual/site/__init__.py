"""Builds the manual's site with MkDocs. `hooks` is the entry point."""

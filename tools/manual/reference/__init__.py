"""Generates the pages of docs/reference from the code. Each page has a module, and its prose is in `templates`."""

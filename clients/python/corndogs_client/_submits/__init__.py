"""Combines concurrent submits into one message."""

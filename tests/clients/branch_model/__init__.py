"""Generated programs whose outcome depends on the order of events; see ../programs.md."""

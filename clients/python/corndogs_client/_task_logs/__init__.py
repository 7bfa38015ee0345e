"""Task logs: `capture` passes output to an `attempt_log`, whose pages the `sender` stores on the server."""

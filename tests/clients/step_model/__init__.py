"""The property test of durable steps; see ../programs.md."""

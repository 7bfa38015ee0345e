"""The state and the values of durable steps."""

"""Moving in from a running server, and going back to it."""

"""What a check raises, and how long it waits first."""

# For a server to recover, or to stop responding with 429.
TIMEOUT_SECONDS = 60
RETRY_SECONDS = 0.2


class Failure(Exception):
    """A server has broken a promise."""

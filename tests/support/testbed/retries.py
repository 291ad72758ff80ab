"""The policies by which a `Client` repeats a request that has failed, until its timeout."""

from collections.abc import Callable
from http import HTTPStatus

from .messages import NO_RESPONSE, Request, Response

# Takes the number of retries so far. Returns the seconds until the next attempt, or None to give up.
Policy = Callable[[Request, Response, int], float | None]

PAUSE_SECONDS_MIN = 0.05
PAUSE_SECONDS_MAX = 5
CLIENT_GO_RETRIES_MAX = 10


def never(request: Request, response: Response, retries: int) -> float | None:
    return None


def like_client_go(request: Request, response: Response, retries: int) -> float | None:
    """Obeys Retry-After, and repeats a GET whose connection has broken. Upstream: `withRetry.IsNextRetry`."""
    if retries == CLIENT_GO_RETRIES_MAX:
        return None
    if response.status == NO_RESPONSE:
        return 1 if request.method == "GET" else None
    return int(response.retry_after) if _is_unavailable(response) and response.retry_after.isdigit() else None


def until_available(request: Request, response: Response, retries: int) -> float | None:
    """Outlasts a restart, and the stalls of a busy machine. A write may take effect twice."""
    return _backoff(retries) if _is_unavailable(response) else None


def until_effective(request: Request, response: Response, retries: int) -> float | None:
    """Also waits for new namespaces, kinds and permissions to take effect."""
    is_early = response.status in (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND)
    return _backoff(retries) if is_early or _is_unavailable(response) else None


def _is_unavailable(response: Response) -> bool:
    status = response.status
    return status in (NO_RESPONSE, HTTPStatus.TOO_MANY_REQUESTS) or status >= HTTPStatus.INTERNAL_SERVER_ERROR


def _backoff(retries: int) -> float:
    return min(PAUSE_SECONDS_MIN * (1 << retries), PAUSE_SECONDS_MAX)

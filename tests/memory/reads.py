"""Lists and gets objects as a client that retries does, and compares them with the model."""

import random
import time
from collections.abc import Container
from http import HTTPStatus
from typing import NamedTuple
from urllib.parse import urlencode

from ..support.testbed import Client, Request, Response
from .failure import RETRY_SECONDS, TIMEOUT_SECONDS, Failure
from .formats import COMPACT_JSON, Format, Page
from .model import Model, checksum
from .population import number_of
from .servers import FrontEnd

PAGE_SIZE = 1000
SAMPLED_OBJECTS = 50


class Listing(NamedTuple):
    revisions: dict[int, int]
    revision: int


class Interrupted(Exception):
    """The server has asked its client to list again."""


def with_retries(client: Client, request: Request) -> Response:
    """Repeats a request while it gets 429."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while (response := client.send(request)).status == HTTPStatus.TOO_MANY_REQUESTS:
        if time.monotonic() > deadline:
            raise Failure(f"for {TIMEOUT_SECONDS} s, {request.line}: {response}")
        time.sleep(RETRY_SECONDS)
        # A closed front-end ends the connection.
        client.close()
    return response


def require(request: Request, response: Response, statuses: Container[int] = (HTTPStatus.OK,)) -> bytes:
    if response.status not in statuses:
        raise Failure(f"{request.line}: {response}")
    return response.body


def list_request(path: str, form: Format, page_size: int | None, token: str = "") -> Request:
    parameters = {"limit": page_size, "continue": token, "pretty": form.is_pretty and "true"}
    query = urlencode({name: value for name, value in parameters.items() if value})
    return Request("GET", f"{path}?{query}", accept=form.accept)


def list_pages(client: Client, path: str, form: Format, page_size: int | None) -> Listing:
    pages: list[Page] = []
    while not pages or pages[-1].continue_token:
        request = list_request(path, form, page_size, pages[-1].continue_token if pages else "")
        response = with_retries(client, request)
        if pages and response.status == HTTPStatus.GONE:
            raise Interrupted(f"{request.line}: {response}")

        pages.append(form.parse(require(request, response)))
        if page_size and len(pages[-1].items) > page_size:
            raise Failure(f"{request.line} returns {len(pages[-1].items)} objects")
    return join(pages)


def join(pages: list[Page]) -> Listing:
    items = [item for page in pages for item in page.items]
    names = [item.name for item in items]
    if names != sorted(set(names)):
        raise Failure("a list repeats an object, or is out of order")

    revision = pages[0].revision
    if any(page.revision != revision for page in pages) or any(item.revision > revision for item in items):
        raise Failure(f"a list is not a snapshot at its version {revision}")

    revisions = {number: item.revision for item in items if (number := number_of(item.name)) is not None}
    return Listing(revisions, revision)


def list_once(front_end: FrontEnd, path: str, form: Format, page_size: int | None) -> Listing | None:
    """Returns None if the list would have to fit into memory, and does not."""
    with front_end.client() as client:
        if page_size or form == COMPACT_JSON:
            return list_pages(client, path, form, page_size)

        request = list_request(path, form, None)
        response = client.send(request)
        if response.status == HTTPStatus.TOO_MANY_REQUESTS:
            return None
        return join([form.parse(require(request, response))])


def check_list(front_end: FrontEnd, model: Model, form: Format, page_size: int | None) -> None:
    """Begins again after an aborted response, which is a front-end's last resort for freeing memory."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            listing = list_once(front_end, model.requests.path, form, page_size)
            break
        except (OSError, Interrupted) as error:
            front_end.check_alive()
            if time.monotonic() > deadline:
                raise Failure(f"{front_end.name} completes no list of {model.population}: {error}") from error
            time.sleep(RETRY_SECONDS)

    if listing and (difference := model.difference(listing.revisions)):
        raise Failure(f"in a list of {model.population} on {front_end.name}, {difference}")


def check_contents(front_end: FrontEnd, model: Model, rng: random.Random) -> None:
    """Compares some objects with the responses to their last writes, because versions say nothing about bodies."""
    numbers = rng.sample(sorted(model.revisions), min(SAMPLED_OBJECTS, len(model.revisions)))
    for number in numbers:
        request = model.requests.get(number)
        # A closed front-end drains its connections, so each request has its own.
        with front_end.client() as client:
            content = require(request, with_retries(client, request))
            if checksum(content) != model.checksums[number]:
                raise Failure(f"{request.line} on {front_end.name} differs from what was written: {content[:2000]!r}")

"""The requests that a `Client` sends, and its responses."""

import json
from dataclasses import dataclass, field, replace
from functools import cached_property
from http import HTTPStatus
from typing import Any

from .wait import SetupError

JSON = "application/json"
PROTOBUF = "application/vnd.kubernetes.protobuf"
TABLE = f"{JSON};as=Table;v=v1;g=meta.k8s.io"
JSON_PATCH = "application/json-patch+json"
MERGE_PATCH = "application/merge-patch+json"
STRATEGIC_PATCH = "application/strategic-merge-patch+json"
APPLY = "application/apply-patch+yaml"

# The status of a request whose connection has broken or timed out.
NO_RESPONSE = 0


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    # Bytes are sent as they are, and anything else as JSON.
    body: Any = None
    # By default JSON, which for a PATCH is a merge patch.
    content_type: str = ""
    accept: str = JSON
    # A name may repeat, and replaces the client's own header of that name.
    headers: tuple[tuple[str, str], ...] = ()

    @property
    def line(self) -> str:
        return f"{self.method} {self.path[:200]}"

    def with_token(self, token: str) -> "Request":
        return replace(self, headers=(*self.headers, ("Authorization", f"Bearer {token}")))

    def media_type(self) -> str:
        return self.content_type or (MERGE_PATCH if self.method == "PATCH" else JSON)

    def content(self) -> bytes:
        if self.body is None or isinstance(self.body, bytes):
            return self.body or b""
        return _compact(self.body).encode()

    def __str__(self) -> str:
        """Shows all that is needed to repeat the request."""
        headers = [("Content-Type", self.media_type()), ("Accept", self.accept), *self.headers]
        lines = [f"{self.method} {self.path}", *(f"{name}: {value}" for name, value in headers if value != JSON)]
        if self.body is not None:
            lines.append(repr(self.body) if isinstance(self.body, bytes) else _compact(self.body))
        return "\n".join(lines)


@dataclass
class Response:
    status: int
    body: bytes
    warnings: list[str] = field(default_factory=list)
    retry_after: str = ""

    @property
    def ok(self) -> bool:
        return HTTPStatus.OK <= self.status < HTTPStatus.MULTIPLE_CHOICES

    @cached_property
    def json(self) -> Any:
        """The body, or None if it is not a JSON object."""
        try:
            return json.loads(self.body) if self.body.startswith(b"{") else None
        except ValueError:
            return None

    def __str__(self) -> str:
        return f"{self.status or 'no response:'} {self.body[:500].decode(errors='replace').strip()}"


class RequestFailed(SetupError):
    def __init__(self, request: Request, response: Response) -> None:
        super().__init__(request, response)
        self.request = request
        self.response = response

    def __str__(self) -> str:
        return f"{self.request.line}: {self.response}"


def _compact(content: Any) -> str:
    return json.dumps(content, separators=(",", ":"), ensure_ascii=False)

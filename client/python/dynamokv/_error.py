from __future__ import annotations

from dataclasses import dataclass


@dataclass(eq=False)
class DynamoError(Exception):
    """A failed call. Match on `code`; `message` is for humans and may change."""

    message: str
    code: str
    status: int | None = None
    """The HTTP status of the last response, or None if there was none."""
    maybe_applied: bool = False
    """Whether any attempt of the write may have been applied despite the error."""
    retriable: bool = False
    """Whether the same call may succeed later."""
    retry_after: float = 0
    """The delay in seconds from the Retry-After header."""
    request_id: str = ""
    """Identifies the request in the nodes' logs. Pass it when you retry a write yourself."""
    context: str | None = None
    """If set, a put with this context also replaces the value that the failed write may have stored."""
    first_sent_ms: int | None = None
    """When a write was first sent, in Unix milliseconds. Pass it with `request_id` to retry the write yourself."""
    etag: str | None = None
    """With `precondition_failed`, the key's current ETag."""

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"

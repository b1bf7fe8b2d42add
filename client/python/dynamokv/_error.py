from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING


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


def invalid(message: str) -> DynamoError:
    return DynamoError(message, "invalid_argument")


@contextmanager
def parsing_response() -> Iterator[None]:
    try:
        yield
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        raise DynamoError(f"not a valid DynamoKV response: {error!r}", "invalid_response") from error


_REMEDIES = {
    "put, which takes ttl and if_absent as options": ("set", "setex", "setnx", "insert", "create"),
    "delete": ("remove", "pop"),
    "update, as in lambda n: (n or 0) + 1, or the increment of a document": ("incr", "increment", "decr", "decrement"),
    "get, and the entry's exists": ("has", "exists"),
    "update, or put with if_match": ("cas", "compare_and_set", "compare_and_swap", "transaction"),
    "lease": ("lock", "acquire", "acquire_lease"),
    "keys or entries, or the range of items": ("list", "query"),
    "batch": ("mget", "mset", "get_many", "put_many"),
    "renew": ("expire", "touch"),
    "watch": ("subscribe",),
    "close": ("aclose", "quit", "disconnect"),
}


class ForeignNames:
    """A base class on which the methods of other stores' clients fail with the remedy."""

    _remedies: Mapping[str, tuple[str, ...]] = _REMEDIES

    # A type checker would accept any attribute.
    if not TYPE_CHECKING:
        def __getattr__(self, name):
            hint = "".join(f"; use {remedy}" for remedy, names in self._remedies.items() if name in names)
            raise AttributeError(f"{type(self).__name__} has no attribute {name!r}{hint}")


class ForeignDocumentNames(ForeignNames):
    _remedies = {"increment, whose amount may be negative, or take": ("incr", "decr", "decrement"),
                 "set, or apply for several fields": ("update", "merge", "patch")}

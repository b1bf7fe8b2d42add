"""Entries and siblings, and how responses represent them."""

import base64
import builtins
import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from typing import Any, Generic, NoReturn, TypeVar

from ._error import DynamoError, invalid, parsing_response
from ._names import Key, Name, decode_name, encode_segment
from ._runtime import Response
from ._value import decode_json, decode_text, is_json_type, is_text_type

T = TypeVar("T")

SIBLINGS_FORMAT = {"Accept": "application/vnd.dynamokv.siblings+json"}
EMPTY_CONTEXT = "none"


@dataclass(frozen=True)
class Sibling:
    """One version of a key's value. Siblings are concurrent: neither writer had seen the other's write."""

    bytes: builtins.bytes
    content_type: str
    modified: datetime | None = None
    """The time of the write, by the median of the nodes' clocks. None in an entry returned by a write."""
    expires: datetime | None = None
    """None if the value never expires."""
    renewable_until: datetime | None = None
    """The end of the maximum age. None if the value has none, and in an entry returned by a write."""

    @cached_property
    def value(self) -> Any:
        """What was put, by its content type: parsed JSON, a str for text, or else the bytes. Raises like `json`.

        It is cached, because `entry.value["n"] = 2; put(entry, entry.value)` would otherwise store the old value.
        """
        if is_json_type(self.content_type):
            return self.json()
        return self.text() if is_text_type(self.content_type) else self.bytes

    def text(self) -> str:
        """Raises `unreadable_value` if the value is not UTF-8."""
        return decode_text(self.bytes)

    def json(self) -> Any:
        """Raises `unreadable_value` if the value is not JSON, or has a number that a float would round."""
        return decode_json(self.bytes)


@dataclass(frozen=True)
class _SiblingWithoutValue(Sibling):
    """Has no `bytes`, because empty ones could be taken for the value and written back."""

    bytes: builtins.bytes = field(init=False, repr=False, compare=False)

    def __getattr__(self, name: str) -> NoReturn:
        if name == "bytes":
            raise invalid("the value was omitted because of values=False; get the key to read it")
        raise AttributeError(name)


@dataclass(frozen=True)
class BucketKey:
    bucket: Name
    key: Name
    sort: Name | None
    """The sort key of an item. None for a plain key."""


@dataclass(frozen=True)
class Entry(BucketKey):
    """The result of reading a key. `put(entry, value)` replaces exactly these siblings.

    An entry is true if the key has a value, even an empty one.
    """

    siblings: tuple[Sibling, ...]
    context: str
    """Opaque causal context. A missing value has one too. Empty in a bucket of documents, which have none."""
    etag: str = ""
    """Identifies this state of the key, for `if_match`. A missing key has one too."""
    owners: tuple[int, int] | None = None
    """How many of the key's owners responded to the read, and their total. None in an entry returned by a write."""

    @property
    def exists(self) -> bool:
        return len(self.siblings) > 0

    def __bool__(self) -> bool:
        return self.exists

    @property
    def conflicted(self) -> bool:
        return len(self.siblings) > 1

    @property
    def current(self) -> Sibling | None:
        """The only sibling, or None if there is none. Raises `siblings_unresolved` if there are several."""
        if self.conflicted:
            raise DynamoError(f"{name_of(self)} has {len(self.siblings)} concurrent values; read them from the entry's "
                              "siblings, pass update a merge option, as in merge=max, or overwrite them with put",
                              "siblings_unresolved")
        return self.siblings[0] if self.siblings else None

    @property
    def value(self) -> Any:
        """The value of `current`: parsed JSON, a str for text, or else bytes. None if the key has none."""
        with self._naming_errors():
            return self.current and self.current.value

    @property
    def bytes(self) -> builtins.bytes | None:
        return None if self.current is None else self.current.bytes

    def text(self) -> str | None:
        with self._naming_errors():
            return None if self.current is None else self.current.text()

    def json(self) -> Any:
        with self._naming_errors():
            return self.current and self.current.json()

    def __format__(self, _: str) -> NoReturn:
        """Otherwise f"{entry}" would yield the entry's repr, and a put would store that."""
        raise invalid("an entry is neither a string nor a number; use its value, or !r to see all of it")

    @contextmanager
    def _naming_errors(self) -> Iterator[None]:
        try:
            yield
        except DynamoError as error:
            if error.code == "unreadable_value":
                error.message = f"{name_of(self)}: {error.message}"
            raise


@dataclass(frozen=True)
class Page(Generic[T]):
    """One page of a scan."""

    items: Sequence[T]
    next: str | None
    """The cursor for the next page, or None after the last one. Earlier pages may be short or empty."""
    unreadable: int = 0
    """How many keys or items may have been left out because no owner has an intact copy. They are not deleted."""

    def __iter__(self) -> NoReturn:
        raise TypeError("scan returns one page, with items and next; to iterate over a bucket, use entries(bucket)")


def name_of(name: BucketKey) -> str:
    """For messages."""
    parts = (part for part in (name.bucket, name.key, name.sort) if part is not None)
    return "/".join(part if isinstance(part, str) else part.decode(errors="replace") for part in parts)


def key_of(name: BucketKey) -> Key:
    return name.key if name.sort is None else (name.key, name.sort)


def split_key(key: Key) -> tuple[Name, Name | None]:
    return key if isinstance(key, tuple) else (key, None)


def checked_context(bucket: Name, context: object) -> str:
    """Rejects a missing or empty context, because a write without one would overwrite."""
    if isinstance(context, str) and context:
        return context
    reject_document(bucket)
    raise invalid("the context is missing or empty; pass what get returned, even for a missing key, or write by bucket "
                  "and key to overwrite")


def holds_documents(bucket: Name) -> bool:
    return encode_segment(bucket, "bucket").endswith(".doc")


def reject_document(bucket: Name) -> None:
    """Writing back a document that was read would undo concurrent updates."""
    if holds_documents(bucket):
        raise DynamoError("a bucket whose name ends in .doc has no contexts, so what was read cannot be written back: "
                          "change fields with document(bucket, key), or put or delete the whole document by bucket "
                          "and key", "wrong_bucket_kind")


def parse_read(bucket: Name, key: Key, response: Response) -> Entry:
    with parsing_response():
        return parse_entry(bucket, key, {**json.loads(response.body), "etag": response.headers.get("etag", "")})


def parse_entry(bucket: Name, key: Key, fields: Mapping[str, Any]) -> Entry:
    owners = (int(fields["owners"]["responded"]), int(fields["owners"]["total"])) if "owners" in fields else None
    return Entry(bucket, *split_key(key), tuple(map(_parse_sibling, fields["siblings"])),
                 str(fields.get("context", "")), str(fields.get("etag", "")), owners)


def parse_name(record: Mapping[str, Any]) -> BucketKey:
    sort = decode_name(record["sort"]) if "sort" in record else None
    return BucketKey(decode_name(record["bucket"]), decode_name(record["key"]), sort)


def parse_record(record: Mapping[str, Any]) -> Entry:
    """Parses a record of a scan or a change feed."""
    name = parse_name(record)
    return parse_entry(name.bucket, key_of(name), record)


def _parse_sibling(fields: Mapping[str, str]) -> Sibling:
    times = (parse_time(fields.get(name)) for name in ("modified", "expires", "renewableUntil"))
    if "value" not in fields:
        return _SiblingWithoutValue(fields["contentType"], *times)
    return Sibling(base64.b64decode(fields["value"]), fields["contentType"], *times)


def parse_time(text: str | None) -> datetime | None:
    return None if text is None else datetime.fromisoformat(text)

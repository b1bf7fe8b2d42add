"""The keyword arguments of each call. README.md describes them."""

import math
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from typing import Any, Literal, TypedDict

from ._error import DynamoError, invalid
from ._names import Name


class CallOptions(TypedDict, total=False):
    timeout: float | None


class ClientOptions(CallOptions, total=False):
    retries: int
    headers: Mapping[str, str] | Callable[[], Mapping[str, str]] | None
    ca_file: str | None
    user: str | None
    password: str | Callable[[], str]
    routing: bool


class ListOptions(CallOptions, total=False):
    r: int | None


class ReadOptions(ListOptions, total=False):
    pr: int | None


class GetOptions(ReadOptions, total=False):
    consistent: bool


class WatchOptions(ReadOptions, total=False):
    on_error: Callable[[DynamoError], object] | None


class _Quorums(ReadOptions, total=False):
    w: int | None
    pw: int | None


class _Retry(TypedDict, total=False):
    request_id: str | None
    attempt: int
    first_sent_ms: int | None


class WriteOptions(_Quorums, _Retry, total=False):
    pass


class DeleteOptions(WriteOptions, total=False):
    if_match: str


class RenewOptions(_Quorums, total=False):
    ttl: int | timedelta | None


class _Lifetime(RenewOptions, total=False):
    max_age: int | timedelta | None
    expires: datetime | None
    renewable_until: datetime | None


class _ValueOptions(_Lifetime, total=False):
    content_type: str | None
    modified: datetime | None


class PutOptions(_ValueOptions, _Retry, total=False):
    if_match: str
    if_absent: bool
    if_new: bool


class UpdateOptions(_ValueOptions, total=False):
    consistent: bool
    atomic: bool
    merge: Callable[[list[Any]], object] | None


class DocumentOptions(_Lifetime, total=False):
    if_exists: bool


class PutDocumentOptions(_Lifetime, _Retry, total=False):
    pass


class ApplyOptions(DocumentOptions, _Retry, total=False):
    pass


class LeaseOptions(TypedDict, total=False):
    ttl: int | timedelta | None
    wait: float | None
    holder: str | None
    on_lost: Callable[[DynamoError], object] | None


class KeysOptions(ListOptions, total=False):
    prefix: Name | None
    include_items: bool


class ScanOptions(ListOptions, total=False):
    bucket: Name | None
    after: str | None
    limit: int | None


class ChangesOptions(CallOptions, total=False):
    after: str | None
    start: Literal["now"] | None
    limit: int | None
    values: bool
    on_error: Callable[[DynamoError], object] | None


class RangeOptions(ListOptions, total=False):
    prefix: Name | None
    start: Name | None
    stop: Name | None
    after: Name | None
    reverse: bool
    limit: int | None


class WatchRangeOptions(RangeOptions, total=False):
    on_error: Callable[[DynamoError], object] | None


class DeleteRangeOptions(ListOptions, total=False):
    start: Name
    stop: Name
    prefix: Name
    all: bool
    w: int | None
    pw: int | None


_FLAGS = ("consistent", "atomic", "if_absent", "if_new", "if_exists", "reverse", "all", "include_items", "values",
          "routing")
_FOR_VALUES_ONLY = ("if_match", "if_absent", "context", "consistent", "atomic")


def check_options(call: str, kind: Any, options: Mapping[str, Any],
                  defaults: Mapping[str, Any] | None = None) -> dict[str, Any]:
    """Returns the options that are not None, with those of the `defaults` that apply to this kind of call.

    Raises `invalid_argument` for an option that the call would ignore or misread.
    """
    valid = kind.__annotations__
    for name, value in options.items():
        if name not in valid and call.startswith("document") and name in _FOR_VALUES_ONLY:
            raise DynamoError(f"a document does not accept {name}, because concurrent updates merge: omit it, or keep "
                              "the value in a bucket whose name does not end in .doc", "wrong_bucket_kind")
        if name not in valid:
            raise invalid(f"{call} has no option {name!r}; valid options: {', '.join(valid)}")
        # The string "false" would be true, and None would turn off `if_exists`.
        if name in _FLAGS and not isinstance(value, bool):
            raise invalid(f"{name} must be True or False, got {value!r}")
        # These limit what a call destroys, so a missing value must not lift the limit.
        if name == "if_match" and not (isinstance(value, str) and value):
            hint = "; does a proxy remove the ETag header?" if value == "" else ""
            raise invalid(f"if_match needs the etag of an entry, got {value!r}{hint}")
        if kind is DeleteRangeOptions and name in ("start", "stop", "prefix") and value is None:
            raise invalid(f"{name} is None; pass a value, or omit it")
        if name in ("merge", "on_error", "on_lost") and not (value is None or callable(value)):
            raise invalid(f"{name} must be a function, got {value!r}")
    if options.get("attempt", 1) > 1 and not options.get("request_id"):
        # Under a new request ID, the retry would be applied again.
        raise invalid("attempt needs the request_id of the first attempt")
    pairs = [*(defaults or {}).items(), *options.items()]
    return {name: value for name, value in pairs if name in valid and value is not None}


def to_query(options: Mapping[str, Any]) -> dict[str, object]:
    """The query parameters of a request for one key."""
    return {
        **{name: options.get(name) for name in ("r", "pr", "w", "pw", "consistent", "if_exists", "if_new")},
        **{f"{name}_s": to_seconds(options.get(name), name) for name in ("ttl", "max_age")},
        **{f"{name}_ms": _to_epoch_ms(options.get(name), name) for name in ("expires", "renewable_until", "modified")},
    }


def to_seconds(duration: object, name: str) -> int | None:
    if isinstance(duration, timedelta) and duration > timedelta(0):
        return math.ceil(duration.total_seconds())
    if duration is None or (isinstance(duration, int) and not isinstance(duration, bool)):
        return duration
    raise invalid(f"{name} must be integer seconds or a positive timedelta, got {duration!r}")


def _to_epoch_ms(time: object, name: str) -> int | None:
    if time is None:
        return None
    # A time from utcnow() would be taken for local time.
    if not isinstance(time, datetime) or time.tzinfo is None:
        raise invalid(f"{name} must be a datetime with a time zone, got {time!r}; for a duration, use ttl or max_age")
    return round(time.timestamp() * 1000)

"""DynamoKV client: get, put, delete, renew and update over HTTP.

    from dynamokv import DynamoClient

    client = DynamoClient(["http://127.0.0.1:8081", "http://127.0.0.1:8082"])
    client.document("carts.doc", "bob").increment("milk")

A bucket whose name ends in ".doc" holds documents, whose concurrent updates merge automatically. In one that ends in
".lww", the last write wins. Elsewhere, concurrent writes create siblings, which `update` passes to a merge function.
The client is thread-safe. Its methods raise DynamoError on failure.
"""

from __future__ import annotations

import base64
import enum
import itertools
import json
import math
import random
import threading
import time
import uuid
import weakref
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from types import EllipsisType
from typing import Any, Final, Generic, Literal, TypeVar, cast, overload

from ._binding import find_binding
from ._endpoint import CaFile, ClusterClock, Endpoint, Response
from ._error import DynamoError
from ._names import Key, Name, decode_name, key_path, encode_segment, range_path
from ._value import Value, decode_json, decode_text, encode_json, encode_value, kept_content_type
from ._watch import Stop, Watch

__all__ = ["NO_CHANGE", "Document", "DocumentSnapshot", "DynamoClient", "DynamoError", "Entry", "Items", "Key", "Name",
           "Operation", "Sibling", "Value", "Watch", "WatchedRange"]

T = TypeVar("T")


class _NoChange(enum.Enum):
    NO_CHANGE = enum.auto()


NO_CHANGE: Final = _NoChange.NO_CHANGE
"""Returned by a merge function to write nothing. None is an error, because it usually is a forgotten `return`."""


@dataclass(frozen=True)
class Sibling:
    """One version of a key's value. Siblings are concurrent: neither writer had seen the other's write."""

    value: bytes
    content_type: str
    modified: datetime | None = None
    """The time of the write, by the median of the nodes' clocks. None in an entry returned by a write."""
    expires: datetime | None = None
    """None if the value never expires."""
    renewable_until: datetime | None = None
    """The latest time to which a renewal can extend `expires`. None in an entry returned by a write."""

    def text(self) -> str:
        """Raises `unreadable_value` if the value is not UTF-8."""
        return decode_text(self.value)

    def json(self) -> Any:
        """Raises `unreadable_value` if the value is not JSON, or has a number that a float would round."""
        return decode_json(self.value)


@dataclass(frozen=True)
class Entry:
    """The result of reading a key. `put(entry, value)` replaces exactly these siblings.

    An entry is true if the key has a value, even an empty one.
    """

    bucket: Name
    key: Name
    siblings: tuple[Sibling, ...]
    context: str
    """Opaque causal context. A missing value has one too. Empty in a bucket of documents, which have none."""
    owners: tuple[int, int] | None = None
    """How many of the key's owners responded to the read, and their total. None in an entry returned by a write."""
    sort: Name | None = None
    """The sort key of an item. None for a plain key."""
    etag: str = ""
    """Identifies this state of the key, for `if_match`. A missing key has one too. Empty unless the entry comes from a
    get, a watch or a conditional write."""

    @property
    def exists(self) -> bool:
        return len(self.siblings) > 0

    def __bool__(self) -> bool:
        return self.exists

    @property
    def current(self) -> Sibling | None:
        """The single value, or None if there is none. Raises `siblings_unresolved` if there are several."""
        if len(self.siblings) > 1:
            message = f"key has {len(self.siblings)} concurrent values; merge entry.siblings or use update()"
            raise DynamoError(message, "siblings_unresolved")
        return self.siblings[0] if self.siblings else None


@dataclass(frozen=True)
class Operation:
    """One operation in a batch. The fields correspond to the arguments of the method named by `op`."""

    op: Literal["get", "put", "delete", "renew"]
    bucket: Name
    key: Name
    value: Value | None = None
    context: str | EllipsisType = ...
    """The context of the entry to replace or delete. Without it, a put overwrites and a delete removes everything."""
    content_type: str | None = None
    ttl: int | timedelta | None = None
    max_age: int | timedelta | None = None
    sort: Name | EllipsisType | None = ...
    """Selects an item of the key. None stands for the key itself, except in a delete without a context."""
    if_new: bool = False


@dataclass(frozen=True)
class DocumentSnapshot(Generic[T]):
    """A document as one read has shown it."""

    value: T | None
    """None if there is no document."""
    etag: str
    """Changes exactly when the value does."""


@dataclass(frozen=True)
class WatchedRange:
    """The first `limit` items of a range."""

    items: Sequence[Entry]
    truncated: bool
    """Whether the node has stopped short of both `limit` and the end of the range, at 1 MiB of values or after half
    of the timeout. Further items may exist, and are not watched."""


class DynamoClient:
    """Sends each request to one of `endpoints`, and fails over to another if necessary.

    endpoints: the client addresses of nodes, or the URL of a proxy.
    timeout: the time limit in seconds for a call, including its retries.
    retries: the maximum number of attempts after the first.
    headers: extra headers for every request, for example for a proxy.
    ca_file: a PEM file with a private CA, which replaces the public CAs for verifying https endpoints.
        It is reloaded when it changes.
    user, password: the credentials. To support rotation, `password` can be a function, which is called per request.
        If a node rejects a changed password, the request is repeated with the previous one.

    Method options: `r` is the number of replicas that must respond to a read, and `w` the number that must persist
    a write. Of those, `pr` and `pw` must be owners of the key. A value expires after `ttl`, if one applies. Renewals
    can extend it up to `max_age` after the put. Both default to the bucket's settings, and are integer seconds or a
    positive `timedelta`, which is rounded up to whole seconds. A `ttl` of 0 means no expiry.

    A write with `if_match` happens only if the key still has that `etag` (or any value, for "*"), and one with
    `if_absent` only if it has no value. Otherwise it raises `precondition_failed`. Such a write, like a `consistent`
    get, is linearizable, needs a majority of the key's owners, and takes no quorum.

    A node reads a key before it executes a write without a context. The put of a value proceeds if that read fails,
    unless it sets `r` or `pr`.

    To retry a write yourself, repeat it with the `request_id` and `first_sent_ms` of its error, and a higher `attempt`,
    which starts at 1.
    """

    def __init__(self, endpoints: str | Iterable[str], *, timeout: float = 5, retries: int = 4,
                 headers: Mapping[str, str] | None = None, ca_file: str | None = None,
                 user: str | None = None, password: str | Callable[[], str] = "") -> None:
        addresses = [endpoints] if isinstance(endpoints, str) else endpoints
        ca = None if ca_file is None else CaFile(ca_file)
        self._clock = ClusterClock()
        self._endpoints = [Endpoint(address, ca, self._clock) for address in addresses]
        if not self._endpoints:
            raise DynamoError("endpoints is empty; specify one such as http://127.0.0.1:8081", "invalid_argument")
        self._timeout = timeout
        self._retries = retries
        self._headers = dict(headers or {})
        self._user, self._password = user, password
        # The Authorization headers with the current and the previous password.
        self._credentials: list[dict[str, str]] = []
        self._round_robin = itertools.count(random.randrange(len(self._endpoints)))
        # When a node fails, all its watches retry at once, which must not cost the writes their retries.
        self._budget, self._watch_budget = _RetryBudget(), _RetryBudget()
        self._watches: weakref.WeakSet[Stop] = weakref.WeakSet()
        self._watches_lock = threading.RLock()
        self._is_closed = False

    @classmethod
    def from_binding(cls, name: str | None = None, **options: Any) -> DynamoClient:
        """Creates a client from a service binding or from environment variables. See README.md."""
        return cls(**{**find_binding(name), **options})

    def get(self, bucket: Name, key: Key, *, consistent: bool = False,
            r: int | None = None, pr: int | None = None, timeout: float | None = None) -> Entry:
        """Reads a key. If it does not exist, the entry has no siblings."""
        headers = {"Accept": _SIBLINGS_MEDIA_TYPE}
        query = {"r": r, "pr": pr, "consistent": _flag(consistent, "consistent")}
        response = self._call("GET", key_path(bucket, key), query, headers, None, timeout)
        return _parse_entry(bucket, key, response)

    def watch(self, bucket: Name, key: Key, *, on_error: Callable[[DynamoError], object] | None = None,
              r: int | None = None, pr: int | None = None, timeout: float | None = None) -> Watch[Entry]:
        """Yields the current entry, and then the latest one after each change, including a delete or an expiry.

        Intermediate states may be skipped. The first read fails like `get`. After that, the watch passes each
        retriable error to `on_error` and retries on any node. `timeout` applies to each read, not to the wait.
        It ends when the watch or the client is closed.
        """
        return self._watch(key_path(bucket, key), {"r": r, "pr": pr},
                           lambda response: _parse_entry(bucket, key, response), on_error, timeout)

    @overload
    def put(self, entry: Entry, value: Value, /, *, content_type: str | None = None,
            if_match: str | EllipsisType = ..., if_absent: bool = False, if_new: bool = False,
            ttl: int | timedelta | None = None, max_age: int | timedelta | None = None,
            r: int | None = None, pr: int | None = None,
            w: int | None = None, pw: int | None = None, timeout: float | None = None,
            request_id: str | None = None, attempt: int = 1, first_sent_ms: int | None = None) -> Entry: ...
    @overload
    def put(self, bucket: Name, key: Key, value: Value, /, *, content_type: str | None = None,
            if_match: str | EllipsisType = ..., if_absent: bool = False, if_new: bool = False,
            ttl: int | timedelta | None = None, max_age: int | timedelta | None = None,
            r: int | None = None, pr: int | None = None,
            w: int | None = None, pw: int | None = None, timeout: float | None = None,
            request_id: str | None = None, attempt: int = 1, first_sent_ms: int | None = None) -> Entry: ...

    def put(self, target: Entry | Name, /, *arguments: Any, content_type: str | None = None,
            if_match: str | EllipsisType = ..., if_absent: bool = False, if_new: bool = False,
            ttl: int | timedelta | None = None, max_age: int | timedelta | None = None,
            r: int | None = None, pr: int | None = None,
            w: int | None = None, pw: int | None = None, timeout: float | None = None,
            request_id: str | None = None, attempt: int = 1, first_sent_ms: int | None = None) -> Entry:
        """Given a bucket and key, overwrites the current values. Given an entry, replaces only its siblings.

        Values written since the entry was read remain as siblings of the new one. With a condition, the put replaces
        all values or none. Returns the new entry, which can be used for another put unless it is a document.

        `if_new` is for importing documents: it raises `precondition_failed` if the key has one, or has recently had
        one. It is no lock, because concurrent puts can both succeed.
        """
        if len(arguments) != (1 if isinstance(target, Entry) else 2):
            raise DynamoError("put takes either an entry and a value, or a bucket, a key and a value",
                              "invalid_argument")
        headers = _condition(if_match, if_absent) or _context_header(target)
        bucket, key = (target.bucket, _key_of(target)) if isinstance(target, Entry) else (target, arguments[0])
        query = {"r": r, "pr": pr, "w": w, "pw": pw, "ttl_s": _to_seconds(ttl), "max_age_s": _to_seconds(max_age),
                 "if_new": _flag(if_new, "if_new")}
        return self._put(bucket, key, arguments[-1], content_type, headers, query, timeout,
                         request_id, attempt, first_sent_ms)

    def put_blind(self, bucket: Name, key: Key, value: Value, *, content_type: str | None = None,
                  if_match: str | EllipsisType = ..., if_absent: bool = False,
                  ttl: int | timedelta | None = None, max_age: int | timedelta | None = None,
                  w: int | None = None, pw: int | None = None, timeout: float | None = None,
                  request_id: str | None = None, attempt: int = 1, first_sent_ms: int | None = None) -> Entry:
        """A put with the context of a missing key. Use it for keys that are known to be new.

        It is cheaper than a put by name, because it does not read first, but existing values remain as siblings.
        """
        empty = _entry(bucket, key, (), _EMPTY_CONTEXT)
        return self.put(empty, value, content_type=content_type, if_match=if_match, if_absent=if_absent,
                        ttl=ttl, max_age=max_age, w=w, pw=pw,
                        timeout=timeout, request_id=request_id, attempt=attempt, first_sent_ms=first_sent_ms)

    def renew(self, bucket: Name, key: Key, *, ttl: int | timedelta | None = None,
              r: int | None = None, pr: int | None = None,
              w: int | None = None, pw: int | None = None, timeout: float | None = None) -> datetime | None:
        """Extends the key's values to expire at least `ttl` seconds from now, limited by their `max_age`.

        `ttl` defaults to the bucket's TTL. Returns the new expiry time. Raises `key_not_found` if the key has
        expired or was deleted, and `not_renewable` if it has no `max_age` or has reached it.
        """
        query = {"r": r, "pr": pr, "w": w, "pw": pw, "ttl_s": _to_seconds(ttl)}
        response = self._call("PATCH", key_path(bucket, key), query, {}, None, timeout)
        return _parse_time(response.headers.get("X-Dynamo-Expires"))

    @overload
    def delete(self, entry: Entry, /, *, if_match: str | EllipsisType = ...,
               r: int | None = None, pr: int | None = None,
               w: int | None = None, pw: int | None = None, timeout: float | None = None,
               request_id: str | None = None, attempt: int = 1, first_sent_ms: int | None = None) -> Entry: ...
    @overload
    def delete(self, bucket: Name, key: Key, /, *, if_match: str | EllipsisType = ...,
               r: int | None = None, pr: int | None = None,
               w: int | None = None, pw: int | None = None,
               timeout: float | None = None, request_id: str | None = None, attempt: int = 1,
               first_sent_ms: int | None = None) -> Entry: ...

    def delete(self, target: Entry | Name, key: Key = "", /, *, if_match: str | EllipsisType = ...,
               r: int | None = None, pr: int | None = None,
               w: int | None = None, pw: int | None = None,
               timeout: float | None = None, request_id: str | None = None, attempt: int = 1,
               first_sent_ms: int | None = None) -> Entry:
        """Given an entry, deletes only its siblings. Given a bucket and key, deletes all current values.

        With `if_match`, deletes all values or none.
        """
        if isinstance(target, Entry) and key != "":
            raise DynamoError("delete takes either an entry, or a bucket and a key", "invalid_argument")
        headers = _condition(if_match) or _context_header(target)
        bucket, key = (target.bucket, _key_of(target)) if isinstance(target, Entry) else (target, key)
        query = {"r": r, "pr": pr, "w": w, "pw": pw}
        response = self._call("DELETE", key_path(bucket, key), query, headers, None, timeout,
                              request_id=request_id, attempt=attempt, first_sent_ms=first_sent_ms)
        return _written_entry(bucket, key, (), response)

    def update(self, bucket: Name, key: Key, merge: Callable[[Sequence[Sibling]], Value | _NoChange], *,
               atomic: bool = False, content_type: str | None = None, ttl: int | timedelta | None = None,
               max_age: int | timedelta | None = None, r: int | None = None, pr: int | None = None,
               w: int | None = None, pw: int | None = None, timeout: float | None = None) -> Entry:
        """Reads a key, calls `merge` to combine its siblings into one value, and writes the result.

        `merge` receives no siblings for a new key, usually one, and several after concurrent writes. If it
        returns NO_CHANGE, nothing is written. It may be called more than once, so it must have no side effects.

        The value keeps its expiry, maximum age and content type, unless new ones are given. `timeout` applies to
        each request.

        With `atomic`, it reads consistently, writes only if the key is unchanged, and otherwise starts over. It raises
        `precondition_failed` if it loses that race every time.

        A bucket of documents raises `wrong_bucket_kind`: use `document` there.
        """
        _reject_document(bucket)
        _flag(atomic, "atomic")
        conflicts = ("precondition_failed",) if atomic else _NEEDS_NEW_READ
        attempts = 0
        while True:
            # A condition would catch a stale read, but not if `merge` decides on it to write nothing.
            entry = self.get(bucket, key, consistent=atomic, r=r, pr=pr, timeout=timeout)
            value = merge(entry.siblings)
            if value is NO_CHANGE:
                return entry
            if value is None:
                raise DynamoError("merge returned None; return the new value, or NO_CHANGE", "invalid_argument")
            query = {"w": w, "pw": pw, **_kept_expiry(entry.siblings, _to_seconds(ttl), _to_seconds(max_age))}
            kept_type = kept_content_type({sibling.content_type for sibling in entry.siblings}, value)
            try:
                return self._put(bucket, key, value, kept_type if content_type is None else content_type,
                                 _condition(entry.etag) if atomic else _context_header(entry), query, timeout)
            except DynamoError as error:
                attempts += 1
                # If the write may have been applied, another merge could apply the change twice.
                is_last = attempts == (_MAX_ATOMIC_ATTEMPTS if atomic else _MAX_UPDATE_ATTEMPTS)
                if error.code not in conflicts or error.maybe_applied or is_last:
                    raise
            time.sleep(_backoff(attempts))

    def keys(self, bucket: Name, *, prefix: Name = "",
             r: int | None = None, timeout: float | None = None) -> Iterator[Name]:
        """Yields each key in the bucket that has a value, once and in no particular order.

        A key is returned as str, or as bytes if it is not UTF-8. A complete scan reads every key in the cluster
        on `r` replicas, regardless of the bucket and prefix. `timeout` applies to each page.
        """
        path = f"/v1/kv/{encode_segment(bucket, 'bucket')}"
        encoded_prefix = encode_segment(prefix, "prefix") if prefix else None
        query: dict[str, int | str | None] = {"prefix": encoded_prefix, "r": r}
        while True:
            response = self._call("GET", path, query, {}, None, timeout)
            try:
                page = json.loads(response.body)
                keys = [decode_name(key) for key in page["keys"]]
                query["after"] = page.get("next")
            except (ValueError, LookupError, TypeError, AttributeError) as error:
                raise DynamoError(f"not a valid DynamoKV response: {error!r}", "invalid_response") from error
            yield from keys
            if query["after"] is None:
                return

    def document(self, bucket: Name, key: Key, *, ttl: int | timedelta | None = None,
                 max_age: int | timedelta | None = None, r: int | None = None, pr: int | None = None,
                 w: int | None = None, pw: int | None = None, timeout: float | None = None,
                 if_exists: bool = False) -> Document[Any]:
        """Returns a handle to the document at a key. The bucket's name must end in ".doc".

        A put, or an update that creates the document, sets its expiry and maximum age. Any other update leaves them,
        unless `ttl` is given: that extends the expiry, up to the maximum age. With `if_exists`, an update raises
        `key_not_found` instead of creating the document, and a put is refused.
        """
        query = {"r": r, "pr": pr, "w": w, "pw": pw, "ttl_s": _to_seconds(ttl), "max_age_s": _to_seconds(max_age),
                 "if_exists": _flag(if_exists, "if_exists")}
        return Document(self, bucket, key, query, timeout)

    def items(self, bucket: Name, key: Name) -> Items:
        """Returns a view of this client for the items of one key. They are independent of the key's own value."""
        return Items(self, bucket, key)

    def batch(self, operations: Sequence[Operation], *, r: int | None = None, w: int | None = None,
              timeout: float | None = None, request_id: str | None = None,
              attempt: int = 1, first_sent_ms: int | None = None) -> list[Entry | datetime | DynamoError | None]:
        """Sends up to 100 operations in one request. A key may appear only once.

        A batch is not a transaction, so its operations succeed or fail independently. For each operation, in
        order, the result is what the corresponding method would return, or the DynamoError it would raise.
        Operations that a node has rejected for overload or for their stamp are retried. That needs a new request ID,
        so a caller that passes its own must retry them itself.
        """
        deadline = time.monotonic() + (self._timeout if timeout is None else timeout)
        results = self._send_batch(operations, {"r": r, "w": w}, timeout, request_id, attempt, first_sent_ms)
        for retry in range(self._retries if request_id is None else 0):
            rejected = [i for i, result in enumerate(results) if isinstance(result, DynamoError)
                        and (result.status == 429 or result.code == "stamp_refused") and not result.maybe_applied]
            delay = _backoff(retry)
            if not rejected or time.monotonic() + delay + _MIN_ATTEMPT_S >= deadline or not self._budget.take():
                break
            time.sleep(delay)
            try:
                retried = self._send_batch([operations[i] for i in rejected], {"r": r, "w": w},
                                           deadline - time.monotonic())
            except DynamoError as error:
                # Raising would hide the results of the other operations.
                retried = [error] * len(rejected)
            for i, result in zip(rejected, retried):
                results[i] = result
        return results

    def close(self) -> None:
        """Ends all watches and closes idle connections. Calls in flight finish, and later ones raise `aborted`."""
        self._is_closed = True
        with self._watches_lock:
            for stop in self._watches:
                stop.set()
        for endpoint in self._endpoints:
            endpoint.close_idle()

    def _put(self, bucket: Name, key: Key, value: Value, content_type: str | None, headers: Mapping[str, str],
             query: Mapping[str, int | str | None], timeout: float | None, request_id: str | None = None,
             attempt: int = 1, first_sent_ms: int | None = None) -> Entry:
        body, content_type = encode_value(value, content_type)
        response = self._call("PUT", key_path(bucket, key), query, {**headers, "Content-Type": content_type}, body,
                              timeout, request_id=request_id, attempt=attempt, first_sent_ms=first_sent_ms)
        written = Sibling(body, content_type, expires=_parse_time(response.headers.get("X-Dynamo-Expires")))
        return _written_entry(bucket, key, (written,), response)

    def _send_batch(self, operations: Sequence[Operation], query: Mapping[str, int | None], timeout: float | None,
                    request_id: str | None = None, attempt: int = 1,
                    first_sent_ms: int | None = None) -> list[Entry | datetime | DynamoError | None]:
        body = json.dumps({"operations": [_operation_to_json(operation) for operation in operations]}).encode()
        response = self._call("POST", "/v1/batch", query, {"Content-Type": "application/json"}, body, timeout,
                              request_id=request_id, attempt=attempt, first_sent_ms=first_sent_ms)
        try:
            pairs = zip(operations, json.loads(response.body)["results"], strict=True)
            return [_parse_result(operation, result, response, i) for i, (operation, result) in enumerate(pairs)]
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            raise DynamoError(f"not a valid DynamoKV response: {error!r}", "invalid_response") from error

    def _watch(self, path: str, query: Mapping[str, int | str | None], parse: Callable[[Response], T],
               on_error: Callable[[DynamoError], object] | None, timeout: float | None) -> Watch[T]:
        stop = Stop()
        with self._watches_lock:
            self._watches.add(stop)
        return Watch(map(parse, self._poll(path, query, on_error, timeout, stop)), stop)

    def _poll(self, path: str, query: Mapping[str, int | str | None],
              on_error: Callable[[DynamoError], object] | None, timeout: float | None,
              stop: Stop) -> Iterator[Response]:
        """Long polling: yields the response to a read, and then each response with a different ETag."""
        headers = {"Accept": _SIBLINGS_MEDIA_TYPE}
        response = self._call("GET", path, query, headers, None, timeout, stop=stop)
        while True:
            if response.status != 304:
                etag = response.headers.get("ETag")
                if etag is None or etag == headers.get("If-None-Match"):
                    # Continuing would poll without ever waiting.
                    raise DynamoError("the response has no usable ETag; does a proxy alter it?", "invalid_response")
                headers["If-None-Match"] = etag
                yield response
            for failures in itertools.count():
                try:
                    # One node keeps reading the same replicas. Another could miss a write that is still in flight,
                    # and the watch would go back to the previous value for a moment.
                    response = self._call("GET", path, {**query, "wait_ms": 1000 * _WAIT_S}, headers, None, timeout,
                                          wait=_WAIT_S, preferred=None if failures else response.endpoint, stop=stop)
                    break
                except DynamoError as error:
                    if not error.retriable:
                        raise
                    if on_error is not None:
                        on_error(error)
                    stop.sleep(error.retry_after or _backoff(min(failures, 10)))

    def _call(self, method: str, path: str, query: Mapping[str, int | str | None],
              headers: Mapping[str, str], body: bytes | None, timeout: float | None, *,
              request_id: str | None = None, attempt: int = 1, first_sent_ms: int | None = None,
              wait: float = 0, preferred: Endpoint | None = None, stop: Stop | None = None) -> Response:
        """Sends a request with retries. All attempts share one request ID, so a write is applied only once.

        They also share a stamp, the cluster time at which the first was sent, by which a key knows whether its log
        reaches back far enough. The stamp may be renewed only while no node can have executed an attempt.

        Each attempt gets `wait` more seconds. The first one goes to `preferred`. Only a watch has a `stop`.
        """
        # The earlier attempts of a write that the application repeats may have been applied, however this call ends.
        maybe_applied = attempt > 1
        if self._is_closed:
            raise DynamoError("the client is closed", "aborted", maybe_applied=maybe_applied,
                              request_id=request_id or "", first_sent_ms=first_sent_ms)
        if attempt > 1 and not request_id:
            # Under a new request ID, the retry would be applied again.
            raise DynamoError("attempt needs the request_id of the first attempt", "invalid_argument")
        request_id = request_id or str(uuid.uuid4())
        timeout = self._timeout if timeout is None else timeout
        deadline = time.monotonic() + timeout
        # An attempt with less time would only replace the last real error with a timeout.
        last_start = deadline - min(_MIN_ATTEMPT_S, timeout / 10)
        path += "?" + "".join(f"{name}={value}&" for name, value in query.items() if value is not None)
        credentials = self._auth_headers()
        all_headers = {**self._headers, **headers, "X-Dynamo-Request-Id": request_id}
        is_write = method in ("PUT", "DELETE", "POST")
        tried: list[Endpoint] = []
        response_error: DynamoError | None = None
        context: str | None = None
        budget = self._budget if stop is None else self._watch_budget
        budget.call_started()
        chooses_stamp = is_write and first_sent_ms is None
        restamps = 0
        while True:
            if chooses_stamp and attempt == 1:
                first_sent_ms = self._clock.now_ms()
            if first_sent_ms is not None:
                all_headers["X-Dynamo-First-Sent-Ms"] = str(first_sent_ms)
            if is_write and attempt > 1:
                all_headers["X-Dynamo-Attempt"] = str(attempt)
            endpoint = preferred if preferred and not tried else self._pick_endpoint(tried)
            attempt_timeout = max(0.001, deadline - time.monotonic())
            if len(tried) < self._retries:
                # Reserve time to fail over in case this node is unresponsive.
                attempt_timeout = max(min(attempt_timeout, _MIN_ATTEMPT_S), attempt_timeout / 2)
            try:
                # Give the node a slightly shorter timeout, so that its error response arrives in time.
                target = f"{path}timeout_ms={max(1, int(950 * attempt_timeout))}"
                try:
                    response = endpoint.request(method, target, credentials[0] | all_headers, body,
                                                attempt_timeout, wait, stop)
                except DynamoError as error:
                    if error.status != 401 or len(credentials) == 1:
                        raise
                    remaining = max(0.001, min(attempt_timeout, deadline - time.monotonic()))
                    response = endpoint.request(method, target, credentials[1] | all_headers, body,
                                                remaining, wait, stop)
                return replace(response, maybe_applied_before=maybe_applied, request_id=request_id,
                               first_sent_ms=first_sent_ms)
            except DynamoError as error:
                is_refused = error.code == "stamp_refused"
                if is_refused and chooses_stamp and restamps < _MAX_RESTAMPS and time.monotonic() < last_start:
                    restamps += 1
                    continue
                # An attempt that was never sent leaves the next one the first.
                if error.status is not None or error.maybe_applied:
                    attempt += 1
                # Every attempt has the same size, and a failed condition is final even for those still in flight.
                # That does not hold for `if_new`, which each node checks on its own, and whose error has no ETag.
                may_remain = error.etag is None and error.code not in ("value_too_large", "batch_too_large")
                maybe_applied = may_remain and (maybe_applied or (error.maybe_applied and is_write))
                context = error.context or context
                error.maybe_applied, error.context = maybe_applied, context
                error.request_id, error.first_sent_ms = request_id, first_sent_ms
                tried.append(endpoint)
                if error.status is not None:
                    response_error = error
                delay = None if is_refused else self._retry_delay(error, tried, budget)
                if delay is None or time.monotonic() + delay >= last_start:
                    if error.code != "unreachable" or response_error is None:
                        if len(set(tried)) > 1:
                            error.message += f" (after {len(tried)} attempts on {len(set(tried))} nodes)"
                        raise
                    # An error response from one node is more informative than another node being unreachable.
                    response_error.maybe_applied, response_error.context = maybe_applied, context
                    raise response_error from error
            (time if stop is None else stop).sleep(delay)

    def _auth_headers(self) -> list[dict[str, str]]:
        """Returns the headers with the current password, followed by those with the previous one, if any."""
        if self._user is None:
            return [{}]
        password = self._password if isinstance(self._password, str) else self._password()
        current = {"Authorization": "Basic " + base64.b64encode(f"{self._user}:{password}".encode()).decode()}
        credentials = self._credentials
        if credentials[:1] != [current]:
            credentials = self._credentials = [current, *credentials[:1]]
        return credentials

    def _pick_endpoint(self, tried: Sequence[Endpoint]) -> Endpoint:
        """Picks the endpoint that this call has tried least. Ties go round-robin, avoiding those in backoff."""
        now = time.monotonic()
        start = next(self._round_robin) % len(self._endpoints)
        candidates = self._endpoints[start:] + self._endpoints[:start]
        picked = min(candidates, key=lambda endpoint: (tried.count(endpoint), now < endpoint.backoff_until))
        if picked.failures > 0:
            # Use this request as a probe, and keep other requests away until it has had time to finish.
            picked.backoff_until = max(picked.backoff_until, now + 0.5)
        return picked

    def _retry_delay(self, error: DynamoError, tried: Sequence[Endpoint], budget: _RetryBudget) -> float | None:
        """Returns the delay in seconds before the next attempt, or None if the call should not be retried."""
        if not error.retriable or len(tried) > self._retries:
            return None
        has_untried = len(set(tried)) < len(self._endpoints)
        if error.code not in ("unreachable", "no_ring"):
            if not budget.take():
                return None
        elif has_untried:
            return 0
        backoff = _backoff(len(tried) - 1)
        may_reach_other_node = has_untried or (error.code == "no_ring" and len(tried) <= _QUICK_RETRIES)
        return backoff if may_reach_other_node else max(backoff, error.retry_after)


class _RetryBudget:
    """A token bucket, which prevents a retry storm when the whole cluster is failing."""

    def __init__(self) -> None:
        self._tokens = _MAX_RETRY_TOKENS

    def call_started(self) -> None:
        self._tokens = min(_MAX_RETRY_TOKENS, self._tokens + 0.1)

    def take(self) -> bool:
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True


class Document(Generic[T]):
    """A JSON value whose counters, sets and maps merge automatically.

    A retried write is applied once, or raises `outcome_unknown`.

    `T` is the document's shape, which the client does not check. A path is one name, or up to eight that lead from the
    root to a field; `[]` is the whole document.

    An update takes the options of `apply`, and returns the entire document, or None if nothing is left. It raises
    `wrong_type` if the path holds another type, and `wrong_bucket_kind` if the bucket's name does not end in ".doc".
    """

    def __init__(self, client: DynamoClient, bucket: Name, key: Key, query: Mapping[str, Any],
                 timeout: float | None) -> None:
        self._client, self._bucket, self._key, self._query, self._timeout = client, bucket, key, query, timeout
        self._path = key_path(bucket, key)

    def get(self) -> T | None:
        """Returns None if there is no document."""
        return self.read().value

    def read(self) -> DocumentSnapshot[T]:
        """Like `get`, but also returns the ETag of the read."""
        r, pr = self._query["r"], self._query["pr"]
        return self._snapshot(self._client.get(self._bucket, self._key, r=r, pr=pr, timeout=self._timeout))

    def watch(self, *, on_error: Callable[[DynamoError], object] | None = None) -> Watch[DocumentSnapshot[T]]:
        """Yields what `read` returns, and again after each change. It retries and ends like `DynamoClient.watch`."""
        query = {name: self._query[name] for name in ("r", "pr")}
        return self._client._watch(self._path, query, self._parse, on_error, self._timeout)

    def put(self, value: T, *, request_id: str | None = None, attempt: int = 1,
            first_sent_ms: int | None = None) -> None:
        """Replaces the whole document and its lifetime. Concurrent updates of the old document are lost with it."""
        if self._query["if_exists"]:
            raise DynamoError("a put cannot honor if_exists, and would recreate a deleted document: use set([], value), "
                              "or a handle without it", "invalid_argument")
        self._client._put(self._bucket, self._key, encode_json(value), "application/json", {},
                          self._query, self._timeout, request_id, attempt, first_sent_ms)

    def delete(self, *, request_id: str | None = None, attempt: int = 1, first_sent_ms: int | None = None) -> None:
        """Deletes the whole document. Concurrent updates of it are lost too; `take` and `unset` spare them."""
        query = {name: self._query[name] for name in ("r", "pr", "w", "pw")}
        self._client._call("DELETE", self._path, query, {}, None,
                           self._timeout, request_id=request_id, attempt=attempt, first_sent_ms=first_sent_ms)

    def set(self, path: str | Sequence[str], value: Any, **options: Any) -> T:
        """Replaces everything at the path with a JSON value."""
        return cast(T, self.apply([{"op": "set", "path": path, "value": value}], **options))

    def unset(self, path: str | Sequence[str], **options: Any) -> T | None:
        """Removes everything at the path. A missing field is not an error."""
        return self.apply([{"op": "unset", "path": path}], **options)

    def increment(self, path: str | Sequence[str], by: int = 1, **options: Any) -> T:
        """Adds an integer, which may be negative, to a counter. A missing counter starts at 0."""
        return cast(T, self.apply([{"op": "increment", "path": path, "by": by}], **options))

    def take(self, path: str | Sequence[str], by: int = 1, **options: Any) -> T | None:
        """Subtracts a positive integer from a counter, and unsets it if that leaves 0 or less."""
        return self.apply([{"op": "take", "path": path, "by": by}], **options)

    def add(self, path: str | Sequence[str], members: Collection[str], **options: Any) -> T | None:
        """Adds strings to a set. An empty list changes nothing, so it does not create the document either."""
        return self.apply([{"op": "add", "path": path, "members": members}], **options)

    def remove(self, path: str | Sequence[str], members: Collection[str], **options: Any) -> T | None:
        """Removes strings from a set. A missing member is not an error, and an empty list changes nothing."""
        return self.apply([{"op": "remove", "path": path, "members": members}], **options)

    def apply(self, operations: Iterable[Mapping[str, Any]], *,
              request_id: str | None = None, attempt: int = 1, first_sent_ms: int | None = None) -> T | None:
        """Applies 1 to 100 operations, such as `{"op": "increment", "path": "milk", "by": 2}`, together or not at all.

        No path may be a prefix of another.
        """
        body, content_type = encode_value({"operations": [_document_operation(each) for each in operations]}, None)
        headers = {"Accept": _SIBLINGS_MEDIA_TYPE, "Content-Type": content_type}
        response = self._client._call("POST", self._path, self._query, headers, body, self._timeout,
                                      request_id=request_id, attempt=attempt, first_sent_ms=first_sent_ms)
        try:
            return self._parse(response).value
        except DynamoError as error:
            message = f"the update was applied, but its result cannot be returned: {error.message}"
            raise DynamoError(message, error.code, maybe_applied=True, request_id=response.request_id) from error

    def _parse(self, response: Response) -> DocumentSnapshot[T]:
        return self._snapshot(_parse_entry(self._bucket, self._key, response))

    def _snapshot(self, entry: Entry) -> DocumentSnapshot[T]:
        return DocumentSnapshot(None if entry.current is None else entry.current.json(), entry.etag)


def _document_operation(operation: Mapping[str, Any]) -> dict[str, Any]:
    fields = dict(operation)
    if isinstance(fields.get("path"), str):
        fields["path"] = [fields["path"]]
    if isinstance(fields.get("members"), Collection) and not isinstance(fields["members"], str):
        fields["members"] = list(fields["members"])
    # A node rejects missing members, but takes null for an empty list, as Go encodes one.
    if fields.get("members") is None:
        fields.pop("members", None)
    return fields


class Items:
    """The ordered items of one key. The methods of DynamoClient take a sort key here, and the same options.

    To replace or delete an entry that was read, pass it to `DynamoClient.put` or `DynamoClient.delete`.

    A range has the sort keys with `start <= sort < stop` that begin with `prefix`, compared as unsigned bytes.
    `timeout` applies to each page.
    """

    def __init__(self, client: DynamoClient, bucket: Name, key: Name) -> None:
        self._client, self._bucket, self._key = client, bucket, key
        self._path = range_path(bucket, key)

    def get(self, sort: Name, **options: Any) -> Entry:
        return self._client.get(self._bucket, (self._key, sort), **options)

    def watch(self, sort: Name, **options: Any) -> Watch[Entry]:
        return self._client.watch(self._bucket, (self._key, sort), **options)

    def put(self, sort: Name, value: Value, **options: Any) -> Entry:
        return self._client.put(self._bucket, (self._key, sort), value, **options)

    def put_blind(self, sort: Name, value: Value, **options: Any) -> Entry:
        return self._client.put_blind(self._bucket, (self._key, sort), value, **options)

    def renew(self, sort: Name, **options: Any) -> datetime | None:
        return self._client.renew(self._bucket, (self._key, sort), **options)

    def delete(self, sort: Name, **options: Any) -> Entry:
        return self._client.delete(self._bucket, (self._key, sort), **options)

    def update(self, sort: Name, merge: Callable[[Sequence[Sibling]], Value | _NoChange], **options: Any) -> Entry:
        return self._client.update(self._bucket, (self._key, sort), merge, **options)

    def document(self, sort: Name, **options: Any) -> Document[Any]:
        return self._client.document(self._bucket, (self._key, sort), **options)

    def range(self, *, start: Name | None = None, stop: Name | None = None, prefix: Name | None = None,
              after: Name | None = None, reverse: bool = False, limit: int | None = None,
              r: int | None = None, timeout: float | None = None) -> Iterator[Entry]:
        """Yields up to `limit` items in order, beginning behind `after` in the direction of reading.

        An item that exists throughout is returned exactly once, but the result is not a snapshot.
        """
        query = {**_range_query(start, stop, prefix, after), "reverse": _flag(reverse, "reverse"), "r": r}
        while True:
            query["limit"] = None if limit is None else min(limit, _MAX_PAGE_ITEMS)
            entries, query["after"] = self._parse_page(self._client._call("GET", self._path, query, {}, None, timeout))
            yield from entries
            limit = None if limit is None else limit - len(entries)
            if query["after"] is None or limit == 0:
                return

    def watch_range(self, *, start: Name | None = None, stop: Name | None = None, prefix: Name | None = None,
                    after: Name | None = None, reverse: bool = False, limit: int = 100,
                    on_error: Callable[[DynamoError], object] | None = None,
                    r: int | None = None, timeout: float | None = None) -> Watch[WatchedRange]:
        """Yields the first `limit` items of a range (at most 1,000), and then again after each change to them.

        It fails, retries and ends like `DynamoClient.watch`.
        """
        def parse(response: Response) -> WatchedRange:
            entries, after = self._parse_page(response)
            return WatchedRange(entries, truncated=after is not None and len(entries) < limit)

        query = {**_range_query(start, stop, prefix, after), "reverse": _flag(reverse, "reverse"),
                 "limit": limit, "r": r}
        return self._client._watch(self._path, query, parse, on_error, timeout)

    def delete_range(self, *, start: Name | EllipsisType = ..., stop: Name | EllipsisType = ...,
                     prefix: Name | EllipsisType = ..., all: bool = False, r: int | None = None,
                     w: int | None = None, pw: int | None = None, timeout: float | None = None) -> int:
        """Deletes the items in the range as it reads them. Without a bound, it requires `all=True`.

        Returns their number, without those that a failed attempt has deleted. It is not atomic: if it raises an
        error with `maybe_applied`, some items may be gone.
        """
        bounds = _range_query(_limit(start, "start"), _limit(stop, "stop"), _limit(prefix, "prefix"), None)
        query = {**bounds, "all": _flag(all, "all"), "r": r, "w": w, "pw": pw}
        count = 0
        while True:
            try:
                page = json.loads(self._client._call("DELETE", self._path, query, {}, None, timeout).body)
                count += int(page["deleted"])
            except DynamoError as error:
                error.maybe_applied = error.maybe_applied or count > 0
                raise
            except (ValueError, LookupError, TypeError) as error:
                raise DynamoError(f"not a valid DynamoKV response: {error!r}", "invalid_response") from error
            query["after"] = page.get("next")
            if query["after"] is None:
                return count

    def _parse_page(self, response: Response) -> tuple[list[Entry], str | None]:
        try:
            page = json.loads(response.body)
            return [Entry(self._bucket, self._key, tuple(map(_parse_sibling, item["siblings"])),
                          str(item.get("context", "")), sort=decode_name(item["sort"]))
                    for item in page["items"]], page.get("next")
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            raise DynamoError(f"not a valid DynamoKV response: {error!r}", "invalid_response") from error


_MAX_PAGE_ITEMS = 1000
_SIBLINGS_MEDIA_TYPE = "application/vnd.dynamokv.siblings+json"
_EMPTY_CONTEXT = "none"
_MAX_RETRY_TOKENS = 200.0
_MIN_ATTEMPT_S = 0.05
_QUICK_RETRIES = 3  # a node without a ring closes the connection, so a load balancer may pick another node
_MAX_RESTAMPS = 3  # how often a call corrects the clock and sends a refused write again
_NEEDS_NEW_READ = ("too_many_siblings", "record_too_large")
_MAX_UPDATE_ATTEMPTS = 10
_MAX_ATOMIC_ATTEMPTS = 30  # of the atomic updates that compete for a key, only one succeeds at a time
_WAIT_S = 10  # bounds the time to notice a node that has vanished, and is below the timeouts of common proxies


def _entry(bucket: Name, key: Key, siblings: tuple[Sibling, ...], context: str,
           owners: tuple[int, int] | None = None, etag: str = "") -> Entry:
    name, sort = key if isinstance(key, tuple) else (key, None)
    return Entry(bucket, name, siblings, context, owners, sort, etag)


def _written_entry(bucket: Name, key: Key, siblings: tuple[Sibling, ...], response: Response) -> Entry:
    # A conditional write that another has already replaced gets no context, and then its entry replaces nothing.
    context = response.headers.get("X-Dynamo-Context", "" if _holds_documents(bucket) else _EMPTY_CONTEXT)
    return _entry(bucket, key, siblings, context, etag=response.headers.get("ETag", ""))


def _context_header(target: Entry | Name) -> dict[str, str]:
    return {"X-Dynamo-Context": _context_of(target)} if isinstance(target, Entry) else {}


def _context_of(target: Entry | Operation) -> str:
    """Rejects a missing or empty context, because a write without one would overwrite."""
    if isinstance(target.context, str) and target.context:
        return target.context
    _reject_document(target.bucket)
    raise DynamoError("the context is missing or empty; pass what get returned, even for a missing key, or write by "
                      "bucket and key to overwrite", "invalid_argument")


def _holds_documents(bucket: Name) -> bool:
    return encode_segment(bucket, "bucket").endswith(".doc")


def _reject_document(bucket: Name) -> None:
    """Writing back a document that was read would undo concurrent updates."""
    if _holds_documents(bucket):
        raise DynamoError("a bucket whose name ends in .doc has no contexts, so what was read cannot be written back: "
                          "change fields with document(bucket, key), or put or delete the whole document by bucket "
                          "and key", "wrong_bucket_kind")


def _condition(if_match: str | EllipsisType, if_absent: bool = False) -> dict[str, str]:
    """Returns the headers of a conditional write, or none. A missing ETag must not make the write unconditional."""
    headers = {"If-None-Match": "*"} if _flag(if_absent, "if_absent") else {}
    if isinstance(if_match, EllipsisType):
        return headers
    if not isinstance(if_match, str) or not if_match:
        message = f"if_match needs an ETag, which only a get, a watch or a conditional write returns; got {if_match!r}"
        raise DynamoError(message, "invalid_argument")
    return {**headers, "If-Match": if_match}


def _key_of(target: Entry | Operation) -> Key:
    return target.key if target.sort is None or isinstance(target.sort, EllipsisType) else (target.key, target.sort)


def _limit(argument: Name | EllipsisType | None, name: str) -> Any:
    """Returns None for an omitted argument that limits what a call destroys, but rejects None."""
    if argument is None:
        raise DynamoError(f"{name} is None; pass a value, or omit it", "invalid_argument")
    return None if isinstance(argument, EllipsisType) else argument


def _flag(argument: bool, name: str) -> str | None:
    """Rejects other types, because the string "false" would be true, and None would turn off `if_exists`."""
    if not isinstance(argument, bool):
        raise DynamoError(f"{name} must be True or False, got {argument!r}", "invalid_argument")
    return "true" if argument else None


def _range_query(start: Name | None, stop: Name | None, prefix: Name | None,
                 after: Name | None) -> dict[str, int | str | None]:
    """An empty bound is sent as it is, because the node accepts it in a read and rejects it in a delete."""
    bounds = {"from": start, "to": stop, "prefix": prefix, "start_after": after}
    return {name: encode_segment(bound, "sort key") if len(bound) else ""
            for name, bound in bounds.items() if bound is not None}


def _backoff(retry: int) -> float:
    return random.random() * min(1, 0.02 * 2.0 ** retry)


def _kept_expiry(siblings: Sequence[Sibling], ttl: int | None, max_age: int | None) -> dict[str, int | None]:
    """The query parameters that give a merged value the latest times of its siblings, unless new ones are given."""
    query = {"ttl_s": ttl, "max_age_s": max_age}
    if not siblings or ttl == 0:
        return query
    times = [(sibling.expires, sibling.renewable_until or sibling.expires) for sibling in siblings if sibling.expires]
    if len(times) < len(siblings):
        # A sibling never expires, so the bucket's default TTL must not apply.
        return {"ttl_s": 0} if ttl is None and max_age is None else query
    expires_ms, until_ms = (round(max(column).timestamp() * 1000) for column in zip(*times))
    return {**query, "expires_ms": expires_ms if ttl is None else None,
            "renewable_until_ms": until_ms if max_age is None else None}


def _operation_to_json(operation: Operation) -> dict[str, Any]:
    """Converts an operation to the JSON of a batch request, omitting unset fields."""
    body, content_type = None, operation.content_type
    if operation.op == "put" or operation.value is not None:
        body, content_type = encode_value(operation.value, content_type)
    context = None if isinstance(operation.context, EllipsisType) else _context_of(operation)
    key = _key_of(operation)
    if operation.op == "delete" and context is None:
        _limit(operation.sort, "sort")
    fields = {
        "op": operation.op,
        "bucket": encode_segment(operation.bucket, "bucket"),
        "key": encode_segment(operation.key, "key"),
        "sort": encode_segment(key[1], "sort key") if isinstance(key, tuple) else None,
        "value": None if body is None else base64.b64encode(body).decode(),
        "contentType": content_type,
        "context": context,
        "ifNew": True if _flag(operation.if_new, "if_new") else None,
        "ttlSeconds": _to_seconds(operation.ttl),
        "maxAgeSeconds": _to_seconds(operation.max_age),
    }
    return {name: field for name, field in fields.items() if field is not None}


def _parse_result(operation: Operation, result: Mapping[str, Any], response: Response,
                  index: int) -> Entry | datetime | DynamoError | None:
    status = int(result["status"])
    if "error" in result:
        error = result["error"]
        maybe_applied = bool(error.get("maybeApplied")) or (response.maybe_applied_before and operation.op != "get")
        retriable = status == 429 or status >= 500 or error["code"] == "stamp_refused"
        return DynamoError(str(error["message"]), str(error["code"]), status, maybe_applied,
                           retriable, request_id=f"{response.request_id}.{index}",
                           context=result.get("context"), first_sent_ms=response.first_sent_ms)
    expires = _parse_time(result.get("expires"))
    if operation.op == "renew":
        return expires
    siblings = tuple(_parse_sibling(item) for item in result.get("siblings", ()))
    if operation.op == "put":
        siblings = (Sibling(*encode_value(operation.value, operation.content_type), expires=expires),)
    owners = (int(result["owners"]["responded"]), int(result["owners"]["total"])) if "owners" in result else None
    return _entry(operation.bucket, _key_of(operation), siblings, str(result.get("context", "")), owners)


def _parse_entry(bucket: Name, key: Key, response: Response) -> Entry:
    try:
        body = json.loads(response.body)
        owners = (int(body["owners"]["responded"]), int(body["owners"]["total"]))
        siblings = tuple(_parse_sibling(item) for item in body["siblings"])
        return _entry(bucket, key, siblings, str(body.get("context", "")), owners, response.headers.get("ETag", ""))
    except (ValueError, LookupError, TypeError) as error:
        raise DynamoError(f"not a valid DynamoKV response: {error!r}", "invalid_response") from error


def _parse_sibling(fields: Mapping[str, str]) -> Sibling:
    value = base64.b64decode(fields["value"])
    times = (_parse_time(fields.get(name)) for name in ("modified", "expires", "renewableUntil"))
    return Sibling(value, fields["contentType"], *times)


def _to_seconds(duration: int | timedelta | None) -> int | None:
    if not isinstance(duration, timedelta):
        return duration
    if duration <= timedelta(0):
        raise DynamoError(f"a timedelta must be positive, got {duration.total_seconds()} s", "invalid_argument")
    return math.ceil(duration.total_seconds())


def _parse_time(text: str | None) -> datetime | None:
    return None if text is None else datetime.fromisoformat(text.replace("Z", "+00:00"))

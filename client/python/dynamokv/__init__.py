"""DynamoKV client: get, put, delete, renew and update over HTTP.

    from dynamokv import DynamoClient

    client = DynamoClient(["http://127.0.0.1:8081", "http://127.0.0.1:8082"])
    client.update("carts", "bob", lambda carts: sorted({i for cart in carts for i in cart.json()} | {"milk"}))

Concurrent writes to a key create siblings, which `update` passes to a merge function. The client is
thread-safe. Its methods raise DynamoError on failure.
"""

from __future__ import annotations

import base64
import itertools
import json
import random
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any, Literal, TypeAlias, overload

from ._binding import find_binding
from ._endpoint import CaFile, Endpoint, Response
from ._error import DynamoError
from ._names import Name, decode_name, key_path, encode_segment

__all__ = ["DynamoClient", "DynamoError", "Entry", "Name", "Operation", "Sibling", "Value"]

Value: TypeAlias = str | bytes | int | float | Sequence[Any] | Mapping[str, Any]
"""Bytes are stored unchanged, text as UTF-8, and anything else as JSON."""


@dataclass(frozen=True)
class Sibling:
    """One version of a key's value. Siblings are concurrent: neither writer had seen the other's write."""

    value: bytes
    content_type: str
    modified: datetime | None = None
    """The time of the write, by the median of the nodes' clocks. None in an entry returned by a write."""
    expires: datetime | None = None
    """None if the value never expires."""

    def text(self) -> str:
        return self.value.decode()

    def json(self) -> Any:
        return json.loads(self.value)


@dataclass(frozen=True)
class Entry:
    """The result of reading a key. `put(entry, value)` replaces exactly these siblings."""

    bucket: Name
    key: Name
    siblings: tuple[Sibling, ...]
    context: str
    owners: tuple[int, int] | None = None
    """How many of the key's owners responded to the read, and their total. None in an entry returned by a write."""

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
    value: Value = b""
    context: str | None = None
    """The context of the entry to replace or delete. Without it, a put replaces nothing."""
    content_type: str | None = None
    ttl: int | timedelta | None = None
    max_age: int | timedelta | None = None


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
    can extend it up to `max_age` after the put, which defaults to `ttl`. Both are integer seconds or a `timedelta`.
    """

    def __init__(self, endpoints: str | Iterable[str], *, timeout: float = 5, retries: int = 4,
                 headers: Mapping[str, str] | None = None, ca_file: str | None = None,
                 user: str | None = None, password: str | Callable[[], str] = "") -> None:
        addresses = [endpoints] if isinstance(endpoints, str) else endpoints
        ca = None if ca_file is None else CaFile(ca_file)
        self._endpoints = [Endpoint(address, ca) for address in addresses]
        if not self._endpoints:
            raise DynamoError("endpoints is empty; specify one such as http://127.0.0.1:8081", "invalid_argument")
        self._timeout = timeout
        self._retries = retries
        self._headers = dict(headers or {})
        self._user, self._password = user, password
        # The Authorization headers with the current and the previous password.
        self._credentials: list[dict[str, str]] = []
        self._round_robin = itertools.count(random.randrange(len(self._endpoints)))
        self._retry_tokens = _MAX_RETRY_TOKENS

    @classmethod
    def from_binding(cls, name: str | None = None, **options: Any) -> DynamoClient:
        """Creates a client from a service binding or from environment variables. See README.md."""
        return cls(**{**find_binding(name), **options})

    def get(self, bucket: Name, key: Name, *,
            r: int | None = None, pr: int | None = None, timeout: float | None = None) -> Entry:
        """Reads a key. If it does not exist, the entry has no siblings."""
        headers = {"Accept": _SIBLINGS_MEDIA_TYPE}
        response = self._call("GET", key_path(bucket, key), {"r": r, "pr": pr}, headers, None, timeout)
        try:
            body = json.loads(response.body)
            owners = (int(body["owners"]["responded"]), int(body["owners"]["total"]))
            siblings = tuple(_parse_sibling(item) for item in body["siblings"])
            return Entry(bucket, key, siblings, str(body["context"]), owners)
        except (ValueError, LookupError, TypeError) as error:
            raise DynamoError(f"not a valid DynamoKV response: {error!r}", "invalid_response") from error

    def put(self, entry: Entry, value: Value, *, content_type: str | None = None,
            ttl: int | timedelta | None = None, max_age: int | timedelta | None = None,
            w: int | None = None, pw: int | None = None, timeout: float | None = None) -> Entry:
        """Replaces the siblings in `entry`. Values written since it was read remain as siblings of the new one.

        Returns the new entry, which can be used for another put without reading the key again.
        """
        encoded = _encode_value(value, content_type)
        headers = {"X-Dynamo-Context": entry.context, "Content-Type": encoded.content_type}
        query = {"w": w, "pw": pw, "ttl_s": _to_seconds(ttl), "max_age_s": _to_seconds(max_age)}
        response = self._call("PUT", key_path(entry.bucket, entry.key), query, headers, encoded.value, timeout)
        written = replace(encoded, expires=_parse_time(response.headers.get("X-Dynamo-Expires")))
        return Entry(entry.bucket, entry.key, (written,), response.headers.get("X-Dynamo-Context", _EMPTY_CONTEXT))

    def put_blind(self, bucket: Name, key: Name, value: Value, *, content_type: str | None = None,
                  ttl: int | timedelta | None = None, max_age: int | timedelta | None = None,
                  w: int | None = None, pw: int | None = None, timeout: float | None = None) -> Entry:
        """Writes without a context, so existing values remain as siblings. Use it for keys known to be new."""
        empty = Entry(bucket, key, (), _EMPTY_CONTEXT)
        return self.put(empty, value, content_type=content_type, ttl=ttl, max_age=max_age, w=w, pw=pw,
                        timeout=timeout)

    def renew(self, bucket: Name, key: Name, *, ttl: int | timedelta | None = None,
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
    def delete(self, entry: Entry, /, *,
               w: int | None = None, pw: int | None = None, timeout: float | None = None) -> Entry: ...
    @overload
    def delete(self, bucket: Name, key: Name, /, *,
               w: int | None = None, pw: int | None = None, timeout: float | None = None) -> Entry: ...

    def delete(self, target: Entry | Name, key: Name = "", /, *,
               w: int | None = None, pw: int | None = None, timeout: float | None = None) -> Entry:
        """Given an entry, deletes only its siblings. Given a bucket and key, deletes all current values."""
        headers = {"X-Dynamo-Context": target.context} if isinstance(target, Entry) else {}
        bucket, key = (target.bucket, target.key) if isinstance(target, Entry) else (target, key)
        response = self._call("DELETE", key_path(bucket, key), {"w": w, "pw": pw}, headers, None, timeout)
        return Entry(bucket, key, (), response.headers.get("X-Dynamo-Context", _EMPTY_CONTEXT))

    def update(self, bucket: Name, key: Name, merge: Callable[[Sequence[Sibling]], Value | None], *,
               content_type: str | None = None, ttl: int | timedelta | None = None,
               max_age: int | timedelta | None = None, r: int | None = None, w: int | None = None,
               timeout: float | None = None) -> Entry:
        """Reads a key, calls `merge` to combine its siblings into one value, and writes the result.

        `merge` receives no siblings for a new key, usually one, and several after concurrent writes. If it
        returns None, nothing is written. It may be called more than once, so it must have no side effects.
        """
        deadline = time.monotonic() + (self._timeout if timeout is None else timeout)
        attempts = 0
        while True:
            entry = self.get(bucket, key, r=r, timeout=deadline - time.monotonic())
            value = merge(entry.siblings)
            if value is None:
                return entry
            try:
                return self.put(entry, value, content_type=content_type, ttl=ttl, max_age=max_age, w=w,
                                timeout=deadline - time.monotonic())
            except DynamoError as error:
                attempts += 1
                if error.code != "too_many_siblings" or attempts == _MAX_UPDATE_ATTEMPTS:
                    raise
            time.sleep(random.uniform(0, 0.1))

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

    def batch(self, operations: Sequence[Operation], *, r: int | None = None, w: int | None = None,
              timeout: float | None = None) -> list[Entry | datetime | DynamoError | None]:
        """Sends up to 100 operations in one request. A key may appear only once.

        A batch is not a transaction, so its operations succeed or fail independently. For each operation, in
        order, the result is what the corresponding method would return, or the DynamoError it would raise.
        """
        body = json.dumps({"operations": [_operation_to_json(operation) for operation in operations]}).encode()
        headers = {"Content-Type": "application/json"}
        response = self._call("POST", "/v1/batch", {"r": r, "w": w}, headers, body, timeout)
        try:
            results = json.loads(response.body)["results"]
            return [_parse_result(*pair) for pair in zip(operations, results, strict=True)]
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            raise DynamoError(f"not a valid DynamoKV response: {error!r}", "invalid_response") from error

    def close(self) -> None:
        """Closes idle connections. The client remains usable."""
        for endpoint in self._endpoints:
            endpoint.close_idle()

    def _call(self, method: str, path: str, query: Mapping[str, int | str | None],
              headers: Mapping[str, str], body: bytes | None, timeout: float | None) -> Response:
        """Sends a request with retries. All attempts share one request ID, so a write is applied only once."""
        deadline = time.monotonic() + (self._timeout if timeout is None else timeout)
        path += "?" + "".join(f"{name}={value}&" for name, value in query.items() if value is not None)
        credentials = self._auth_headers()
        all_headers = {**self._headers, **headers, "X-Dynamo-Request-Id": str(uuid.uuid4())}
        is_write = method in ("PUT", "DELETE", "POST")
        tried: list[Endpoint] = []
        response_error: DynamoError | None = None
        maybe_applied = False
        context: str | None = None
        self._retry_tokens = min(_MAX_RETRY_TOKENS, self._retry_tokens + 0.1)
        while True:
            endpoint = self._pick_endpoint(tried)
            attempt_timeout = max(0.001, deadline - time.monotonic())
            if len(tried) < self._retries:
                # Reserve time to fail over in case this node is unresponsive.
                attempt_timeout = max(min(attempt_timeout, 0.05), attempt_timeout / 2)
            try:
                # Give the node a slightly shorter timeout, so that its error response arrives in time.
                target = f"{path}timeout_ms={max(1, int(950 * attempt_timeout))}"
                try:
                    return endpoint.request(method, target, {**credentials[0], **all_headers}, body, attempt_timeout)
                except DynamoError as error:
                    if error.status != 401 or len(credentials) == 1:
                        raise
                    remaining = max(0.001, min(attempt_timeout, deadline - time.monotonic()))
                    return endpoint.request(method, target, {**credentials[1], **all_headers}, body, remaining)
            except DynamoError as error:
                maybe_applied = maybe_applied or (error.maybe_applied and is_write)
                context = error.context or context
                error.maybe_applied, error.context = maybe_applied, context
                error.request_id = all_headers["X-Dynamo-Request-Id"]
                tried.append(endpoint)
                if error.status is not None:
                    response_error = error
                delay = self._retry_delay(error, tried)
                if delay is None or time.monotonic() + delay >= deadline:
                    if error.code != "unreachable" or response_error is None:
                        if len(set(tried)) > 1:
                            error.message += f" (after {len(tried)} attempts on {len(set(tried))} nodes)"
                        raise
                    # An error response from one node is more informative than another node being unreachable.
                    response_error.maybe_applied, response_error.context = maybe_applied, context
                    raise response_error from error
            if is_write:
                all_headers["X-Dynamo-Attempt"] = str(len(tried) + 1)
                if context is not None and len(context + all_headers.get("X-Dynamo-Context", "")) <= _MAX_CONTEXT_CHARS:
                    all_headers["X-Dynamo-Failed-Context"] = context
            time.sleep(delay)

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

    def _retry_delay(self, error: DynamoError, tried: Sequence[Endpoint]) -> float | None:
        """Returns the delay in seconds before the next attempt, or None if the call should not be retried."""
        if not error.retriable or len(tried) > self._retries:
            return None
        has_untried = len(set(tried)) < len(self._endpoints)
        if error.code not in ("unreachable", "no_ring"):
            # All calls share one retry budget, which prevents a retry storm when the whole cluster is failing.
            if self._retry_tokens < 1:
                return None
            self._retry_tokens -= 1
        elif has_untried:
            return 0
        backoff = random.random() * min(1, 0.01 * 2.0 ** len(tried))
        may_reach_other_node = has_untried or (error.code == "no_ring" and len(tried) <= _QUICK_RETRIES)
        return backoff if may_reach_other_node else max(backoff, error.retry_after)


_SIBLINGS_MEDIA_TYPE = "application/vnd.dynamokv.siblings+json"
_EMPTY_CONTEXT = "none"
_MAX_CONTEXT_CHARS = 16 * 1024  # combined length of a retry's two contexts, to stay within the header limit
_MAX_RETRY_TOKENS = 200.0
_QUICK_RETRIES = 3  # a node without a ring closes the connection, so a load balancer may pick another node
_MAX_UPDATE_ATTEMPTS = 10


def _encode_value(value: Value, content_type: str | None) -> Sibling:
    if value is None:
        raise DynamoError("None cannot be stored; use delete() to remove a key", "invalid_argument")
    if content_type is not None and not (content_type.isascii() and content_type.isprintable()):
        raise DynamoError("content_type must contain only printable ASCII characters", "invalid_argument")
    if isinstance(value, (bytes, bytearray, memoryview)):
        return Sibling(bytes(value), content_type or "application/octet-stream")
    try:
        if isinstance(value, str):
            return Sibling(value.encode(), content_type or "text/plain; charset=utf-8")
        text = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
        return Sibling(text.encode(), content_type or "application/json")
    except (TypeError, ValueError, RecursionError) as error:
        raise DynamoError(f"the value cannot be stored: {error}", "invalid_argument") from error


def _operation_to_json(operation: Operation) -> dict[str, Any]:
    """Converts an operation to the JSON of a batch request, omitting unset fields."""
    encoded = _encode_value(operation.value, operation.content_type) if operation.op == "put" else None
    fields = {
        "op": operation.op,
        "bucket": encode_segment(operation.bucket, "bucket"),
        "key": encode_segment(operation.key, "key"),
        "value": encoded and base64.b64encode(encoded.value).decode(),
        "contentType": encoded and encoded.content_type,
        "context": operation.context,
        "ttlSeconds": _to_seconds(operation.ttl),
        "maxAgeSeconds": _to_seconds(operation.max_age),
    }
    return {name: field for name, field in fields.items() if field is not None}


def _parse_result(operation: Operation, result: Mapping[str, Any]) -> Entry | datetime | DynamoError | None:
    status = int(result["status"])
    if "error" in result:
        error = result["error"]
        return DynamoError(str(error["message"]), str(error["code"]), status, bool(error.get("maybeApplied")),
                           status >= 500, context=result.get("context"))
    expires = _parse_time(result.get("expires"))
    if operation.op == "renew":
        return expires
    siblings = tuple(_parse_sibling(item) for item in result.get("siblings", ()))
    if operation.op == "put":
        siblings = (replace(_encode_value(operation.value, operation.content_type), expires=expires),)
    owners = (int(result["owners"]["responded"]), int(result["owners"]["total"])) if "owners" in result else None
    return Entry(operation.bucket, operation.key, siblings, str(result.get("context", _EMPTY_CONTEXT)), owners)


def _parse_sibling(fields: Mapping[str, str]) -> Sibling:
    value = base64.b64decode(fields["value"])
    return Sibling(value, fields["contentType"], _parse_time(fields["modified"]), _parse_time(fields.get("expires")))


def _to_seconds(duration: int | timedelta | None) -> int | None:
    """Converts a `timedelta` to at least one second, because 0 means no expiry."""
    return max(1, round(duration.total_seconds())) if isinstance(duration, timedelta) else duration


def _parse_time(text: str | None) -> datetime | None:
    return None if text is None else datetime.fromisoformat(text.replace("Z", "+00:00"))

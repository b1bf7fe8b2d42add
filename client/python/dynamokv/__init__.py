"""DynamoKV for an application: get, put, delete, renew and update over HTTP.

    from dynamokv import DynamoClient

    client = DynamoClient(["http://127.0.0.1:8081", "http://127.0.0.1:8082"])
    client.update("carts", "bob", lambda carts: sorted({i for cart in carts for i in cart.json()} | {"milk"}))

A key has several values if they were written concurrently. `update` gives all of them to a function that
merges them. The methods of a client can be called from many threads. If one fails, it raises DynamoError.
"""

from __future__ import annotations

import base64
import itertools
import json
import random
import ssl
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any, Literal, TypeAlias, overload

from ._binding import find_binding
from ._endpoint import Answer, Endpoint
from ._error import DynamoError
from ._names import Name, name_of, path_of, segment_of

__all__ = ["DynamoClient", "DynamoError", "Entry", "Name", "Operation", "Sibling", "Value"]

Value: TypeAlias = str | bytes | int | float | Sequence[Any] | Mapping[str, Any]
"""Bytes are stored as they are, text as UTF-8, and anything else as JSON."""


@dataclass(frozen=True)
class Sibling:
    """One value of a key. If there are several, no writer had seen the others' value."""

    value: bytes
    content_type: str
    modified: datetime | None = None
    """By the median of the nodes' clocks. None for a value that was just written."""
    expires: datetime | None = None
    """From then on it is not shown. None if it never expires."""

    def text(self) -> str:
        return self.value.decode()

    def json(self) -> Any:
        return json.loads(self.value)


@dataclass(frozen=True)
class Entry:
    """A key as one read saw it. `put(entry, value)` replaces exactly these siblings."""

    bucket: Name
    key: Name
    siblings: tuple[Sibling, ...]
    context: str
    owners: tuple[int, int] | None = None
    """How many of the key's owners answered, and how many there are. None for an entry as written."""

    @property
    def current(self) -> Sibling | None:
        """The only value, or None if there is none. Raises `siblings_unresolved` if there are several."""
        if len(self.siblings) > 1:
            message = f"{len(self.siblings)} concurrent values: merge entry.siblings, or write with update()"
            raise DynamoError(message, "siblings_unresolved")
        return self.siblings[0] if self.siblings else None


@dataclass(frozen=True)
class Operation:
    """One operation of a batch. Its fields mean what they mean in the method with its name."""

    op: Literal["get", "put", "delete", "renew"]
    bucket: Name
    key: Name
    value: Value = b""
    context: str | None = None
    """Of the entry that is replaced or deleted. Without it, a put replaces nothing."""
    content_type: str | None = None
    ttl: int | timedelta | None = None
    max_age: int | timedelta | None = None


class DynamoClient:
    """Asks one of `endpoints`, and another one if that fails.

    endpoints: client ports of nodes, or the URL of a proxy.
    timeout: seconds for a whole call with all its attempts.
    retries: attempts after the first.
    headers: sent with every request, for proxies.
    ca_file: PEM file of a private authority. It checks https endpoints, instead of the public ones.
    user, password: who reads and writes. A function is called before each request, so a password can be replaced.

    Options of the methods: `r` replicas must answer a read. `w` replicas must have a write on stable storage.
    `pr` and `pw` of them must be owners of the key. A value is shown for `ttl` seconds, or for ever. Renewals go
    as far as `max_age` seconds from the put, by default `ttl`. Both are whole numbers, or a `timedelta`.
    """

    def __init__(self, endpoints: str | Iterable[str], *, timeout: float = 5, retries: int = 4,
                 headers: Mapping[str, str] | None = None, ca_file: str | None = None,
                 user: str | None = None, password: str | Callable[[], str] = "") -> None:
        addresses = [endpoints] if isinstance(endpoints, str) else endpoints
        trust = None if ca_file is None else ssl.create_default_context(cafile=ca_file)
        self._endpoints = [Endpoint(address, trust) for address in addresses]
        if not self._endpoints:
            raise DynamoError("there is no endpoint, such as http://127.0.0.1:8081", "invalid_argument")
        self._timeout = timeout
        self._retries = retries
        self._headers = dict(headers or {})
        self._user, self._password = user, password
        self._turns = itertools.count(random.randrange(len(self._endpoints)))
        self._retry_tokens = _RETRY_TOKENS_MAX

    @classmethod
    def from_binding(cls, name: str | None = None, **options: Any) -> DynamoClient:
        """A client for the cluster that the surroundings of this process name: see README.md."""
        return cls(**{**find_binding(name), **options})

    def get(self, bucket: Name, key: Name, *,
            r: int | None = None, pr: int | None = None, timeout: float | None = None) -> Entry:
        """Reads a key. If it does not exist, the entry has no siblings."""
        shape = {"Accept": _SIBLINGS}
        answer = self._call("GET", path_of(bucket, key), {"r": r, "pr": pr}, shape, None, timeout)
        try:
            body = json.loads(answer.body)
            owners = (int(body["owners"]["responded"]), int(body["owners"]["total"]))
            siblings = tuple(_sibling(shown) for shown in body["siblings"])
            return Entry(bucket, key, siblings, str(body["context"]), owners)
        except (ValueError, LookupError, TypeError) as error:
            raise DynamoError(f"not the answer of a DynamoKV node: {error!r}", "invalid_response") from error

    def put(self, entry: Entry, value: Value, *, content_type: str | None = None,
            ttl: int | timedelta | None = None, max_age: int | timedelta | None = None,
            w: int | None = None, pw: int | None = None, timeout: float | None = None) -> Entry:
        """Replaces what `entry` has seen. Values that were written since stay beside the new one.

        Returns the entry as written. It can be put again without another read.
        """
        new = _encoded(value, content_type)
        headers = {"X-Dynamo-Context": entry.context, "Content-Type": new.content_type}
        query = {"w": w, "pw": pw, "ttl_s": _seconds(ttl), "max_age_s": _seconds(max_age)}
        answer = self._call("PUT", path_of(entry.bucket, entry.key), query, headers, new.value, timeout)
        written = replace(new, expires=_time(answer.headers.get("X-Dynamo-Expires")))
        return Entry(entry.bucket, entry.key, (written,), answer.headers.get("X-Dynamo-Context", _NOTHING_SEEN))

    def put_blind(self, bucket: Name, key: Name, value: Value, *, content_type: str | None = None,
                  ttl: int | timedelta | None = None, max_age: int | timedelta | None = None,
                  w: int | None = None, pw: int | None = None, timeout: float | None = None) -> Entry:
        """A put that replaces nothing: the value stands beside any other. For keys that are surely new."""
        unseen = Entry(bucket, key, (), _NOTHING_SEEN)
        return self.put(unseen, value, content_type=content_type, ttl=ttl, max_age=max_age, w=w, pw=pw,
                        timeout=timeout)

    def renew(self, bucket: Name, key: Name, *, ttl: int | timedelta | None = None,
              r: int | None = None, pr: int | None = None,
              w: int | None = None, pw: int | None = None, timeout: float | None = None) -> datetime | None:
        """Lets what is shown live at least `ttl` seconds from now on, as far as its `max_age` allows.

        Without `ttl`, it takes the one of the bucket's settings. Returns when the value expires now. Raises `key_not_found` if it has expired or was deleted.
        """
        query = {"r": r, "pr": pr, "w": w, "pw": pw, "ttl_s": _seconds(ttl)}
        answer = self._call("PATCH", path_of(bucket, key), query, {}, None, timeout)
        return _time(answer.headers.get("X-Dynamo-Expires"))

    @overload
    def delete(self, entry: Entry, /, *,
               w: int | None = None, pw: int | None = None, timeout: float | None = None) -> Entry: ...
    @overload
    def delete(self, bucket: Name, key: Name, /, *,
               w: int | None = None, pw: int | None = None, timeout: float | None = None) -> Entry: ...

    def delete(self, target: Entry | Name, key: Name = "", /, *,
               w: int | None = None, pw: int | None = None, timeout: float | None = None) -> Entry:
        """With an entry, removes what it has seen. With bucket and key, removes what is there now."""
        seen = {"X-Dynamo-Context": target.context} if isinstance(target, Entry) else {}
        bucket, key = (target.bucket, target.key) if isinstance(target, Entry) else (target, key)
        answer = self._call("DELETE", path_of(bucket, key), {"w": w, "pw": pw}, seen, None, timeout)
        return Entry(bucket, key, (), answer.headers.get("X-Dynamo-Context", _NOTHING_SEEN))

    def update(self, bucket: Name, key: Name, merge: Callable[[Sequence[Sibling]], Value | None], *,
               content_type: str | None = None, ttl: int | timedelta | None = None, max_age: int | timedelta | None = None,
               r: int | None = None, w: int | None = None, timeout: float | None = None) -> Entry:
        """Reads a key, lets `merge` make one value of all siblings, and writes it.

        `merge` gets no sibling for a new key, one as a rule, and several after concurrent writes. If it
        returns None, nothing is written. It may run more than once, so it must have no other effect.
        """
        ends = time.monotonic() + (self._timeout if timeout is None else timeout)
        tries = 0
        while True:
            entry = self.get(bucket, key, r=r, timeout=ends - time.monotonic())
            value = merge(entry.siblings)
            if value is None:
                return entry
            try:
                return self.put(entry, value, content_type=content_type, ttl=ttl, max_age=max_age, w=w,
                                timeout=ends - time.monotonic())
            except DynamoError as error:
                tries += 1
                if error.code != "too_many_siblings" or tries == _UPDATE_TRIES:
                    raise
            time.sleep(random.uniform(0, 0.1))

    def keys(self, bucket: Name, *, prefix: Name = "",
             r: int | None = None, timeout: float | None = None) -> Iterator[Name]:
        """The keys of a bucket for which `get` shows something, each once. Their order means nothing.

        A key is text, or bytes if it is not UTF-8. A whole walk reads every key of the store on `r` replicas,
        whatever the bucket and the prefix. `timeout` is for each page.
        """
        path = f"/v1/kv/{segment_of(bucket, 'bucket')}"
        start = segment_of(prefix, "prefix") if prefix else None
        asked: dict[str, int | str | None] = {"prefix": start, "r": r}
        while True:
            answer = self._call("GET", path, asked, {}, None, timeout)
            try:
                page = json.loads(answer.body)
                keys = [name_of(key) for key in page["keys"]]
                asked["after"] = page.get("next")
            except (ValueError, LookupError, TypeError, AttributeError) as error:
                raise DynamoError(f"not the answer of a DynamoKV node: {error!r}", "invalid_response") from error
            yield from keys
            if asked["after"] is None:
                return

    def batch(self, operations: Sequence[Operation], *, r: int | None = None, w: int | None = None,
              timeout: float | None = None) -> list[Entry | datetime | DynamoError | None]:
        """Sends up to 100 operations in one request. Each key may come once.

        It is no transaction: some may fail while others succeed. So the results have, in the same order, what
        each single method would return, or the DynamoError that it would raise.
        """
        body = json.dumps({"operations": [_shown(operation) for operation in operations]}).encode()
        headers = {"Content-Type": "application/json"}
        answer = self._call("POST", "/v1/batch", {"r": r, "w": w}, headers, body, timeout)
        try:
            results = json.loads(answer.body)["results"]
            return [_result(*pair) for pair in zip(operations, results, strict=True)]
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            raise DynamoError(f"not the answer of a DynamoKV node: {error!r}", "invalid_response") from error

    def close(self) -> None:
        """Closes the connections that nobody uses. The client can still be used."""
        for endpoint in self._endpoints:
            endpoint.hang_up()

    def _call(self, method: str, path: str, query: Mapping[str, int | str | None],
              headers: Mapping[str, str], body: bytes | None, timeout: float | None) -> Answer:
        """Asks until a node has done it. All attempts have one request id, so a write happens once."""
        ends = time.monotonic() + (self._timeout if timeout is None else timeout)
        path += "?" + "".join(f"{name}={value}&" for name, value in query.items() if value is not None)
        sent = {**self._signed_in(), **self._headers, **headers, "X-Dynamo-Request-Id": str(uuid.uuid4())}
        is_write = method in ("PUT", "DELETE", "POST")
        tried: list[Endpoint] = []
        said: DynamoError | None = None
        maybe_applied = False
        context: str | None = None
        self._retry_tokens = min(_RETRY_TOKENS_MAX, self._retry_tokens + 0.1)
        while True:
            endpoint = self._pick(tried)
            allowed = max(0.001, ends - time.monotonic())
            if len(tried) < self._retries:
                # A silent node must leave time for another one.
                allowed = max(min(allowed, 0.05), allowed / 2)
            try:
                # The node gets a little less time, so that its own answer arrives.
                timed = f"{path}timeout_ms={max(1, int(950 * allowed))}"
                return endpoint.ask(method, timed, sent, body, allowed)
            except DynamoError as error:
                maybe_applied = maybe_applied or (error.maybe_applied and is_write)
                context = error.context or context
                error.maybe_applied, error.context = maybe_applied, context
                error.request_id = sent["X-Dynamo-Request-Id"]
                tried.append(endpoint)
                if error.status is not None:
                    said = error
                wait = self._wait(error, tried)
                if wait is None or time.monotonic() + wait >= ends:
                    if error.code != "unreachable" or said is None:
                        if len(set(tried)) > 1:
                            error.message += f" (after {len(tried)} attempts at {len(set(tried))} nodes)"
                        raise
                    # What a node said tells more than that another one is down.
                    said.maybe_applied, said.context = maybe_applied, context
                    raise said from error
            if is_write:
                sent["X-Dynamo-Attempt"] = str(len(tried) + 1)
                if context is not None and len(context + sent.get("X-Dynamo-Context", "")) <= _CONTEXTS_MAX:
                    sent["X-Dynamo-Failed-Context"] = context
            time.sleep(wait)

    def _signed_in(self) -> dict[str, str]:
        if self._user is None:
            return {}
        password = self._password if isinstance(self._password, str) else self._password()
        return {"Authorization": "Basic " + base64.b64encode(f"{self._user}:{password}".encode()).decode()}

    def _pick(self, tried: Sequence[Endpoint]) -> Endpoint:
        """The one that this call has asked least. Of several, the next in turn that does not rest."""
        now = time.monotonic()
        turn = next(self._turns) % len(self._endpoints)
        in_turn = self._endpoints[turn:] + self._endpoints[:turn]
        picked = min(in_turn, key=lambda endpoint: (tried.count(endpoint), now < endpoint.rests_until))
        if picked.failures > 0:
            # One request goes there as a probe before the others follow.
            picked.rests_until = max(picked.rests_until, now + 0.5)
        return picked

    def _wait(self, error: DynamoError, tried: Sequence[Endpoint]) -> float | None:
        """Seconds until the next attempt. None if there should be none."""
        if not error.retriable or len(tried) > self._retries:
            return None
        has_untried = len(set(tried)) < len(self._endpoints)
        if error.code not in ("unreachable", "no_ring"):
            # All calls share the tokens. So retries stay few while the whole cluster is in trouble.
            if self._retry_tokens < 1:
                return None
            self._retry_tokens -= 1
        elif has_untried:
            return 0
        backoff = random.random() * min(1, 0.01 * 2.0 ** len(tried))
        may_meet_another = has_untried or (error.code == "no_ring" and len(tried) <= _QUICK_RETRIES)
        return backoff if may_meet_another else max(backoff, error.retry_after)


_SIBLINGS = "application/vnd.dynamokv.siblings+json"
_NOTHING_SEEN = "none"
_CONTEXTS_MAX = 16 * 1024  # characters of both contexts of a retry, so that they fit into one head
_RETRY_TOKENS_MAX = 200.0
_QUICK_RETRIES = 3  # a node that has left closes the connection, so a load balancer chooses again
_UPDATE_TRIES = 10


def _encoded(value: Value, content_type: str | None) -> Sibling:
    if value is None:
        raise DynamoError("None cannot be stored; use delete() to remove a key", "invalid_argument")
    if content_type is not None and not (content_type.isascii() and content_type.isprintable()):
        raise DynamoError("a content type has only printable ASCII characters", "invalid_argument")
    if isinstance(value, (bytes, bytearray, memoryview)):
        return Sibling(bytes(value), content_type or "application/octet-stream")
    try:
        if isinstance(value, str):
            return Sibling(value.encode(), content_type or "text/plain; charset=utf-8")
        text = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
        return Sibling(text.encode(), content_type or "application/json")
    except (TypeError, ValueError, RecursionError) as error:
        raise DynamoError(f"the value cannot be stored: {error}", "invalid_argument") from error


def _shown(operation: Operation) -> dict[str, Any]:
    """As the node takes it in a batch. What is not given is left out."""
    new = _encoded(operation.value, operation.content_type) if operation.op == "put" else None
    fields = {
        "op": operation.op,
        "bucket": segment_of(operation.bucket, "bucket"),
        "key": segment_of(operation.key, "key"),
        "value": new and base64.b64encode(new.value).decode(),
        "contentType": new and new.content_type,
        "context": operation.context,
        "ttlSeconds": _seconds(operation.ttl),
        "maxAgeSeconds": _seconds(operation.max_age),
    }
    return {name: field for name, field in fields.items() if field is not None}


def _result(operation: Operation, result: Mapping[str, Any]) -> Entry | datetime | DynamoError | None:
    status = int(result["status"])
    if "error" in result:
        error = result["error"]
        return DynamoError(str(error["message"]), str(error["code"]), status, bool(error.get("maybeApplied")),
                           status >= 500, context=result.get("context"))
    expires = _time(result.get("expires"))
    if operation.op == "renew":
        return expires
    siblings = tuple(_sibling(shown) for shown in result.get("siblings", ()))
    if operation.op == "put":
        siblings = (replace(_encoded(operation.value, operation.content_type), expires=expires),)
    owners = (int(result["owners"]["responded"]), int(result["owners"]["total"])) if "owners" in result else None
    return Entry(operation.bucket, operation.key, siblings, str(result.get("context", _NOTHING_SEEN)), owners)


def _sibling(shown: Mapping[str, str]) -> Sibling:
    value = base64.b64decode(shown["value"])
    return Sibling(value, shown["contentType"], _time(shown["modified"]), _time(shown.get("expires")))


def _seconds(span: int | timedelta | None) -> int | None:
    """A `timedelta` is at least one second, because 0 would mean for ever."""
    return max(1, round(span.total_seconds())) if isinstance(span, timedelta) else span


def _time(text: str | None) -> datetime | None:
    return None if text is None else datetime.fromisoformat(text.replace("Z", "+00:00"))

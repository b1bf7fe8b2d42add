"""Long polling, for watches and change feeds."""

import itertools
import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Generic, NoReturn, TypeVar

from ._caller import Call, Caller, Result, backoff
from ._entry import Entry, parse_record
from ._error import DynamoError, parsing_response

T = TypeVar("T")

_WAIT_S = 10  # bounds the time to notice a node that has vanished, and is below the timeouts of common proxies


class AsyncWatch(Generic[T]):
    """Yields a state and its changes to `async for`. It holds a connection only while it waits for the next."""

    def __init__(self, caller: Caller, read: Call, parse: Callable[[Result], T]) -> None:
        self._caller, self._read, self._parse = caller, read, parse
        self._stop = caller.create_stop()
        self._last: Result | None = None

    def close(self) -> None:
        """Ends the loop without an error, even while it waits for a change. Any thread or task may call this."""
        self._stop.set()

    async def __aenter__(self) -> AsyncWatch[T]:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> NoReturn:
        raise TypeError("the watch of an AsyncDynamoClient needs `async for`")

    def __aiter__(self) -> AsyncWatch[T]:
        return self

    async def __anext__(self) -> T:
        try:
            self._stop.check()
            result = await self._next_result(self._last)
        except DynamoError as error:
            if error.code == "aborted":
                raise StopAsyncIteration from None
            raise
        self._last = result
        return self._parse(result)

    async def _next_result(self, last: Result | None) -> Result:
        read = self._read
        if last is None:
            result = await self._caller.call(read, self._stop)
        else:
            # Stay with one node, which keeps reading the same replicas. Another node could miss a write that is still
            # in flight, and the watch would go back to the previous value for a moment.
            result = await self._poll(replace(_waiting(read), preferred=last.endpoint, expected=(200, 304),
                                              headers={**read.headers, "If-None-Match": last.headers["etag"]}))
        etag = result.headers.get("etag")
        if etag is None or (last is not None and etag == last.headers["etag"]):
            # Continuing would poll without ever waiting.
            raise DynamoError("the response has no usable ETag; does a proxy alter it?", "invalid_response")
        return result

    async def _poll(self, call: Call) -> Result:
        """Repeats the call after each retriable error and each 304."""
        runtime, failures = self._caller.runtime, itertools.count()
        while True:
            try:
                result = await self._caller.call(call, self._stop)
            except DynamoError as error:
                # Keep retrying while a feed is disabled. Once it is enabled again, cursor_expired tells the consumer to
                # rebuild.
                if not error.retriable and error.code != "changes_not_enabled":
                    raise
                if "on_error" in call.options:
                    await runtime.resolve(call.options["on_error"](error))
                call = replace(call, preferred=None)
                await runtime.sleep(error.retry_after or backoff(next(failures)), self._stop)
                continue
            if result.status != 304:
                return result
            call, failures = replace(call, preferred=result.endpoint), itertools.count()


@dataclass(frozen=True)
class ChangePage:
    """One page of a bucket's change feed."""

    records: Sequence[Entry]
    """The current state of keys and items. An entry is false if its key was deleted or has expired."""
    next: str
    """Save it once the records are applied, even if there are none, and pass it as `after` to resume."""
    more: bool
    """Whether there is more to read right away."""
    caught_up: bool
    """Whether the pages so far reflect every write that a majority of its owners had acknowledged before the request."""
    unreadable: int = 0
    """See `Page.unreadable`."""


class ChangeFeed(AsyncWatch[ChangePage]):
    """A watch that continues from a cursor instead of an ETag."""

    def __init__(self, caller: Caller, read: Call) -> None:
        super().__init__(caller, read, self._parse_page)
        # Send the first request at once, because it defines "now". Otherwise the feed would miss the changes made
        # before the application's loop starts.
        self._prefetched = caller.runtime.start(self._read_first()) if read.query["start"] else None

    async def _read_first(self) -> Result | DynamoError:
        try:
            return await self._caller.call(self._read, self._stop)
        except DynamoError as error:
            return error  # The loop raises it.

    async def _next_result(self, last: Result | None) -> Result:
        if last is None:
            prefetched, self._prefetched = self._prefetched, None
            first: Result | DynamoError = await self._caller.runtime.resolve(prefetched) or await self._read_first()
            if isinstance(first, DynamoError):
                if prefetched is not None:
                    self._prefetched = first  # Another request would move "now", and skip the changes since the call.
                raise first
            return first
        return await self._poll(replace(_waiting(self._read), preferred=last.endpoint))

    def _parse_page(self, result: Result) -> ChangePage:
        with parsing_response():
            body = json.loads(result.body)
            page = ChangePage([parse_record(each) for each in body["records"]], body["next"], body["more"],
                              body["caughtUp"], body.get("unreadable", 0))
        self._read = replace(self._read, query={**self._read.query, "start": None, "after": page.next})
        return page


def _waiting(read: Call) -> Call:
    return replace(read, query={**read.query, "wait_ms": 1000 * _WAIT_S}, wait=_WAIT_S)

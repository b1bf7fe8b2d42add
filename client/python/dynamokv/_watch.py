"""Long polling."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from dataclasses import replace
from typing import Generic, NoReturn, TypeVar

from ._caller import Call, Caller, Result, backoff
from ._error import DynamoError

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
        last = self._last
        try:
            self._stop.check()
            result = await (self._caller.call(self._read, self._stop) if last is None else self._next_change(last))
        except DynamoError as error:
            if error.code == "aborted":
                raise StopAsyncIteration from None
            raise
        etag = result.headers.get("etag")
        if etag is None or (last is not None and etag == last.headers["etag"]):
            # Continuing would poll without ever waiting.
            raise DynamoError("the response has no usable ETag; does a proxy alter it?", "invalid_response")
        self._last = result
        return self._parse(result)

    async def _next_change(self, last: Result) -> Result:
        read, runtime = self._read, self._caller.runtime
        # One node keeps reading the same replicas. Another could miss a write that is still in flight, and the watch
        # would go back to the previous value for a moment.
        call = replace(read, query={**read.query, "wait_ms": 1000 * _WAIT_S}, wait=_WAIT_S, preferred=last.endpoint,
                       headers={**read.headers, "If-None-Match": last.headers["etag"]}, expected=(200, 304))
        failures = itertools.count()
        while True:
            try:
                result = await self._caller.call(call, self._stop)
            except DynamoError as error:
                if not error.retriable:
                    raise
                if "on_error" in read.options:
                    await runtime.resolve(read.options["on_error"](error))
                call = replace(call, preferred=None)
                await runtime.sleep(error.retry_after or backoff(next(failures)), self._stop)
                continue
            if result.status != 304:
                return result
            call, failures = replace(call, preferred=result.endpoint), itertools.count()

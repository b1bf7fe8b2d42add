"""The runtime for asyncio. Only AsyncDynamoClient imports it, because aiohttp is optional."""

import asyncio
import inspect
import io
import socket
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager
from contextvars import ContextVar
from typing import Any

import aiohttp
import yarl

from ._error import DynamoError
from ._runtime import MAX_RESPONSE_BYTES, CaFile, Request, Response, Stop, reset_on_close

_MAX_HANDSHAKES = 4
_MAX_UNCHUNKED_BYTES = 1024 * 1024  # aiohttp warns about a larger body that it cannot read piece by piece
_MAX_HEADER_BYTES = 256 * 1024


class AsyncioRuntime:
    def __init__(self, ca: CaFile | None) -> None:
        self._ca = ca
        self._loop: asyncio.AbstractEventLoop | None = None
        self._session: aiohttp.ClientSession | None = None
        self._pacers: defaultdict[str, _Pacer] = defaultdict(_Pacer)
        # The event loop does not keep its tasks alive.
        self._tasks: set[asyncio.Task[object]] = set()
        self._is_closed = False

    async def send(self, request: Request) -> Response:
        deadline, watchdog = time.monotonic() + request.timeout, request.watchdog
        interval = request.timeout if watchdog is None else watchdog.interval
        pending = asyncio.create_task(self._round_trip(self._open(), request))
        try:
            while not await _completes(pending, min(interval, deadline - time.monotonic()), request.stop):
                if time.monotonic() >= deadline:
                    raise request.unanswered(TimeoutError("timed out"))
                if watchdog is not None and await watchdog.is_frozen() and not pending.done():
                    raise request.unanswered(TimeoutError("it has stopped responding"))
            return pending.result()
        finally:
            # Otherwise asyncio would log an error that has coincided with an interruption.
            pending.add_done_callback(lambda task: task.cancelled() or task.exception())
            if pending.cancel():
                # The connection must be reset before the application continues, or stops the event loop.
                await asyncio.wait([pending])

    async def sleep(self, seconds: float, stop: Stop) -> None:
        await _completes(asyncio.get_running_loop().create_future(), seconds, stop)

    async def resolve(self, result: Any) -> Any:
        return await result if inspect.isawaitable(result) else result

    def spawn(self, coroutine: Coroutine[Any, Any, object]) -> asyncio.Task[object]:
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def start(self, coroutine: Coroutine[Any, Any, object]) -> object:
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            return coroutine  # Nothing can run before the event loop does.
        return self.spawn(coroutine)

    async def shield(self, coroutine: Coroutine[Any, Any, object]) -> object:
        return await asyncio.shield(self.spawn(coroutine))

    async def close(self) -> None:
        self._is_closed = True
        if self._session is not None:
            await self._session.close()
        if others := self._tasks - {asyncio.current_task()}:
            await asyncio.wait(others)

    def _open(self) -> aiohttp.ClientSession:
        if self._is_closed:
            raise DynamoError("the client is closed", "aborted")
        if self._session is None:
            self._loop = asyncio.get_running_loop()
            connector = aiohttp.TCPConnector(
                limit=0, socket_factory=lambda address: reset_on_close(socket.socket(*address[:3])))
            self._session = aiohttp.ClientSession(
                connector=connector, timeout=aiohttp.ClientTimeout(), middlewares=[_without_retry],
                cookie_jar=aiohttp.DummyCookieJar(), skip_auto_headers=["Accept-Encoding", "Content-Type"],
                max_field_size=_MAX_HEADER_BYTES, response_class=_AbortingResponse)
        if self._loop is not asyncio.get_running_loop():
            raise DynamoError("the client belongs to another event loop; create one for each", "invalid_argument")
        return self._session

    async def _round_trip(self, session: aiohttp.ClientSession, request: Request) -> Response:
        # Without `encoded`, the names "." and ".." would be resolved.
        url = yarl.URL(f"{request.url.scheme}://{request.url.netloc}{request.target}", encoded=True)
        is_large = request.body is not None and len(request.body) > _MAX_UNCHUNKED_BYTES
        body = io.BytesIO(request.body or b"") if is_large else request.body
        _current_pacer.set(pacer := self._pacers[request.url.netloc])
        try:
            async with (pacer.turn(may_wait=request.is_paced),
                        session.request(request.method, url, headers=request.headers, data=body, allow_redirects=False,
                                        ssl=True if self._ca is None else self._ca.context()) as response):
                headers = {name.lower(): value for name, value in response.headers.items()}
                content = bytearray()
                async for chunk in response.content.iter_any():
                    content += chunk
                    if len(content) > MAX_RESPONSE_BYTES:
                        raise request.response_too_large()
                return Response(response.status, headers, bytes(content))
        except (aiohttp.ClientError, OSError, RuntimeError) as error:
            if self._is_closed:
                raise DynamoError("the client was closed", "aborted", maybe_applied=True) from error
            if isinstance(error, RuntimeError):
                raise
            is_unsent = isinstance(error, aiohttp.ClientConnectorError)
            raise (request.unreachable if is_unsent else request.unanswered)(error) from error


class _Pacer:
    """Admits as many requests to an endpoint as it has connections, and a few more, which open new ones.

    Otherwise each request of a burst would start a TLS handshake. The handshakes would share the CPU at both ends and
    all time out together, as would those of the retries.
    """

    def __init__(self) -> None:
        self._turns = _MAX_HANDSHAKES
        self._waiting: list[asyncio.Future[None]] = []
        self._open: set[asyncio.Future[None]] = set()

    @asynccontextmanager
    async def turn(self, may_wait: bool) -> AsyncIterator[None]:
        while may_wait and self._turns <= 0:
            self._waiting.append(woken := asyncio.get_running_loop().create_future())
            try:
                await woken
            except asyncio.CancelledError:
                if woken in self._waiting:
                    self._waiting.remove(woken)
                self._add_turns(0)  # In case it was woken at the same time.
                raise
        self._turns -= 1
        try:
            yield
        finally:
            self._add_turns(1)

    def count(self, connection: aiohttp.connector.Connection) -> None:
        closed = None if connection.protocol is None else connection.protocol.closed
        if closed is not None and closed not in self._open:
            self._open.add(closed)
            closed.add_done_callback(self._on_closed)
            self._add_turns(1)

    def _add_turns(self, count: int) -> None:
        self._turns += count
        # Wake the newest waiter first. The oldest has the least time left, so its timeout would cancel its handshake.
        while self._turns > 0 and self._waiting:
            if not (woken := self._waiting.pop()).done():
                return woken.set_result(None)

    def _on_closed(self, closed: asyncio.Future[None]) -> None:
        self._open.remove(closed)
        self._turns -= 1
        if not closed.cancelled():
            closed.exception()  # Otherwise asyncio would log it.


_current_pacer: ContextVar[_Pacer] = ContextVar("pacer")


class _AbortingResponse(aiohttp.ClientResponse):
    """Aborts the socket of a canceled request. aiohttp would keep it open to send the rest and to shut down TLS."""

    async def start(self, connection: aiohttp.connector.Connection) -> aiohttp.ClientResponse:
        transport = connection.transport
        _current_pacer.get().count(connection)
        try:
            return await super().start(connection)
        except asyncio.CancelledError:
            if transport is not None:
                transport.abort()
            raise


async def _without_retry(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
    """Hides the errors after which aiohttp would repeat a PUT or DELETE without marking it as a second attempt."""
    try:
        return await send(request)
    except aiohttp.ClientConnectorError:
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        raise aiohttp.ClientConnectionError(str(error)) from error


async def _completes(future: asyncio.Future[Any], seconds: float, stop: Stop) -> bool:
    loop = asyncio.get_running_loop()
    with stop.interrupting(lambda: loop.call_soon_threadsafe(future.cancel)):
        await asyncio.wait([future], timeout=max(0, seconds))
    return future.done()

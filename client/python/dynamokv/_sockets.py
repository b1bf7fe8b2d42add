"""The runtime for threads: blocking sockets, and the HTTP parser of the standard library."""

import http.client
import inspect
import io
import os
import socket
import ssl
import threading
import time
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import copy_context
from functools import cache
from typing import Any, TypeVar

from ._error import DynamoError
from ._runtime import MAX_RESPONSE_BYTES, CaFile, Request, Response, Stop, reset_on_close, run

T = TypeVar("T")

_MAX_IDLE_S = 50  # a node closes an idle connection after 60 seconds, and a request on it would then fail
_Idle = list[tuple[socket.socket, float]]  # each connection with the time of its last response, newest last


class BlockingRuntime:
    def __init__(self, ca: CaFile | None) -> None:
        self._tls_context = _system_cas() if ca is None else ca.context
        # Pools are per process, because a forked child sharing a connection could read its parent's responses.
        self._idle: dict[tuple[int, str], _Idle] = {}
        self._responded_at: dict[str, float] = {}
        self._is_closed = False

    async def send(self, request: Request) -> Response:
        """The request's `stop` interrupts everything but connecting."""
        endpoint, started_at = request.url.geturl(), time.monotonic()
        idle = self._idle.setdefault((os.getpid(), endpoint), [])
        exchange = _Exchange(request)
        try:
            connection = _take_recent(idle) or exchange.connect(self._tls_context)
            response, is_reusable = exchange.round_trip(connection)
        except DynamoError as error:
            # An endpoint that has answered other requests is only slow, and new connections would slow it further.
            if error.code != "aborted" and self._responded_at.get(endpoint, started_at) <= started_at:
                # The idle connections are probably dead too, for example after a restart or a firewall timeout.
                _close_all(idle)
            raise
        self._responded_at[endpoint] = time.monotonic()
        if is_reusable and not self._is_closed:
            idle.append((connection, time.monotonic()))
        else:
            connection.close()
        return response

    async def sleep(self, seconds: float, stop: Stop) -> None:
        interrupted = threading.Event()
        with stop.interrupting(interrupted.set):
            interrupted.wait(seconds)

    async def resolve(self, result: Any) -> Any:
        if inspect.iscoroutine(result):
            result.close()
            raise DynamoError("DynamoClient cannot await an async function; use AsyncDynamoClient", "invalid_argument")
        return result

    def spawn(self, coroutine: Coroutine[Any, Any, object]) -> None:
        # Like a task, it inherits the context variables, which the application's function for headers may read.
        threading.Thread(target=copy_context().run, args=[run, coroutine], name="dynamokv", daemon=True).start()

    def start(self, coroutine: Coroutine[Any, Any, object]) -> object:
        return run(coroutine)

    async def shield(self, coroutine: Coroutine[Any, Any, object]) -> object:
        return await coroutine

    async def close(self) -> None:
        self._is_closed = True
        for idle in list(self._idle.values()):
            _close_all(idle)


def _system_cas() -> Callable[[], ssl.SSLContext]:
    """Loads them on first use. Other threads wait for that, since parsing them in each could use up their timeouts."""
    load = cache(ssl.create_default_context)
    locks: dict[int, threading.RLock] = {}  # per process, because a fork could leave a lock held

    def context() -> ssl.SSLContext:
        with locks.setdefault(os.getpid(), threading.RLock()):
            return load()

    return context


def _take_recent(idle: _Idle) -> socket.socket | None:
    with suppress(IndexError):
        while True:
            connection, used_at = idle.pop()
            if time.monotonic() - used_at < _MAX_IDLE_S:
                return connection
            connection.close()
    return None


def _close_all(idle: _Idle) -> None:
    with suppress(IndexError):
        while True:
            idle.pop()[0].close()


class _Exchange:
    """One request and its response. It is the socket that http.client sees, so that each wait can be interrupted."""

    def __init__(self, request: Request) -> None:
        self._request = request
        self._deadline = time.monotonic() + request.timeout
        self._interval = request.timeout if request.watchdog is None else request.watchdog.interval

    def connect(self, tls_context: Callable[[], ssl.SSLContext]) -> socket.socket:
        url = self._request.url
        address = (url.hostname, url.port or (443 if url.scheme == "https" else 80))
        patience = self._interval
        try:
            while True:
                try:
                    self._socket = socket.create_connection(address, self._remaining(patience))
                    break
                except TimeoutError:
                    self._check()
                    # Connecting starts over each time, so wait longer: a distant node needs more than one interval.
                    patience *= 2
            try:
                self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                if url.scheme == "https":
                    self._socket = secure = tls_context().wrap_socket(self._socket, server_hostname=url.hostname,
                                                                      do_handshake_on_connect=False)
                    self.wait_for(lambda _: secure.do_handshake())
                return reset_on_close(self._socket)
            except BaseException:
                self._socket.close()
                raise
        except OSError as error:
            raise self._request.unreachable(error) from error

    def round_trip(self, connection: socket.socket) -> tuple[Response, bool]:
        """Returns the response, and whether the connection can be used again. Closes the connection on failure."""
        request, self._socket = self._request, connection
        protocol = http.client.HTTPConnection(request.url.hostname or "", 80)
        protocol.sock = self
        try:
            with request.stop.interrupting(self._interrupt):
                # The node may have rejected the request before reading the body, so read its response.
                with suppress(BrokenPipeError, ConnectionResetError):
                    protocol.request(request.method, request.target, request.body,
                                     {"Host": request.url.netloc, **request.headers})
                with protocol.getresponse() as response:
                    headers = {name.lower(): value for name, value in response.getheaders()}
                    return Response(response.status, headers, self._read_body(response)), not response.will_close
        except BaseException as error:
            # The node must see that the request was given up, even if a child forked by C code has the socket too.
            self._interrupt()
            connection.close()
            if not isinstance(error, (OSError, http.client.HTTPException)):
                raise
            request.stop.check()
            raise request.unanswered(error) from error

    def _read_body(self, response: http.client.HTTPResponse) -> bytes:
        body = response.read(MAX_RESPONSE_BYTES + 1)
        if len(body) > MAX_RESPONSE_BYTES:
            raise self._request.response_too_large()
        # With a limit, `read` does not notice that the connection has ended early.
        if response.length:
            raise http.client.IncompleteRead(body, response.length)
        return body

    def sendall(self, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            rest = rest[self.wait_for(lambda connection: connection.send(rest)):]

    def makefile(self, _mode: str) -> io.BufferedReader:
        return io.BufferedReader(_Reader(self))

    def close(self) -> None:
        """The runtime decides what becomes of the connection."""

    def wait_for(self, operation: Callable[[socket.socket], T]) -> T:
        while True:
            self._socket.settimeout(self._remaining(self._interval))
            try:
                return operation(self._socket)
            except TimeoutError:
                try:
                    self._check()
                except TimeoutError:
                    # The response may have arrived during the check, from a node that had no time for the probes.
                    self._socket.settimeout(self._remaining(0))
                    with suppress(TimeoutError):
                        return operation(self._socket)
                    raise

    def _remaining(self, at_most: float) -> float:
        remaining = self._deadline - time.monotonic()
        return max(0.001, min(at_most, remaining))

    def _check(self) -> None:
        if time.monotonic() >= self._deadline:
            raise TimeoutError("timed out")
        if self._request.watchdog is not None and run(self._request.watchdog.is_frozen()):
            raise TimeoutError("it has stopped responding")

    def _interrupt(self) -> None:
        with suppress(OSError):
            # The override in SSLSocket would discard the TLS state while the other thread is using it.
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)


class _Reader(io.RawIOBase):
    def __init__(self, exchange: _Exchange) -> None:
        self._exchange = exchange

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self._exchange.wait_for(lambda connection: connection.recv_into(buffer))

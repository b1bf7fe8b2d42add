"""What the client's logic needs from its surroundings.

That logic is written once, as coroutines. The runtime for asyncio (_aiohttp.py) suspends them. The one for threads
(_sockets.py) blocks instead, so that `run` can drive them without an event loop.
"""

import os
import socket
import ssl
import struct
import threading
import weakref
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, Protocol, TypeVar
from urllib.parse import SplitResult

from ._error import DynamoError

T = TypeVar("T")

MAX_RESPONSE_BYTES = 64 * 1024 * 1024  # fits the largest siblings in base64


def run(awaitable: Awaitable[T]) -> T:
    steps = awaitable.__await__()
    try:
        next(steps)
    except StopIteration as result:
        value: T = result.value
        return value
    raise AssertionError("a blocking call has been suspended")


def reset_on_close(connection: socket.socket) -> socket.socket:
    """Makes the connection end with a TCP reset, even if the process is killed.

    A reset discards the unsent data, whereas after an ordinary close the kernel keeps resending it. Example: the
    packets of a put are lost, the client gives up, and the application puts a newer value through another node.
    Without the reset, the first put would arrive when the network recovers, and replace the newer value.
    """
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    _connections.add(connection)
    return connection


def _close_inherited() -> None:
    """Only the close of a socket's last copy resets it, so a forked child must not keep one."""
    for connection in _connections:
        with suppress(OSError):
            connection.close()


_connections: weakref.WeakSet[socket.socket] = weakref.WeakSet()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_inherited)


class Stop:
    """Interrupts the requests and pauses of one watch or lease, which then raise `aborted`. Any thread may set it."""

    def __init__(self) -> None:
        self.is_set = False
        # Keeps `set` from interrupting a connection that is back in the pool. Reentrant, for signal handlers.
        self._lock = threading.RLock()
        self._waiting: tuple[int, Callable[[], object]] | None = None

    def set(self) -> None:
        with self._lock:
            self.is_set = True
            # A forked child must not end its parent's request.
            if self._waiting is not None and self._waiting[0] == os.getpid():
                self._waiting[1]()

    def check(self) -> None:
        if self.is_set:
            raise DynamoError("the watch, lease or client was closed", "aborted")

    @contextmanager
    def interrupting(self, interrupt: Callable[[], object]) -> Iterator[None]:
        self._waiting = (os.getpid(), interrupt)
        try:
            self.check()
            yield
        finally:
            with self._lock:
                self._waiting = None
        self.check()


class CaFile:
    """A private CA, which is reloaded when its file changes, because it can be rotated at runtime."""

    def __init__(self, path: str) -> None:
        self._path = path
        try:
            self._modified = os.stat(path).st_mtime_ns
            self._context = ssl.create_default_context(cafile=path)
        except ssl.SSLError as error:
            message = f"the CA file {path} is not PEM, or has no certificate; convert it if it is DER or UTF-16"
            raise DynamoError(message, "invalid_argument") from error
        except OSError as error:
            raise DynamoError(f"cannot read the CA file {path}: {error}", "invalid_argument") from error

    def context(self) -> ssl.SSLContext:
        try:
            modified = os.stat(self._path).st_mtime_ns
            if modified != self._modified:
                self._context, self._modified = ssl.create_default_context(cafile=self._path), modified
        except OSError:
            pass  # The file may be missing or incomplete while it is being updated. The next connection checks again.
        return self._context


@dataclass(frozen=True)
class Watchdog:
    """Consulted at intervals while a request is pending. If it finds the endpoint frozen, the request times out."""

    interval: float
    is_frozen: Callable[[], Awaitable[bool]]


@dataclass(frozen=True)
class Request:
    url: SplitResult
    method: str
    target: str
    """The path and query, which are sent unchanged."""
    headers: Mapping[str, str] = field(repr=False)
    """They include the password."""
    body: bytes | None
    timeout: float
    stop: Stop
    watchdog: Watchdog | None = None
    is_paced: bool = False
    """Whether it may have to wait for another request's connection. Probes, watches and leases do not."""

    def unreachable(self, cause: BaseException) -> DynamoError:
        code = "timeout" if isinstance(cause, TimeoutError) else "unreachable"
        return DynamoError(f"cannot connect to {self.url.geturl()}: {cause}", code, retriable=True)

    def unanswered(self, cause: BaseException) -> DynamoError:
        code = "timeout" if isinstance(cause, TimeoutError) else "connection_lost"
        # The repr of an error from aiohttp can include the request's headers.
        return DynamoError(f"no response from {self.url.geturl()}: {type(cause).__name__}: {cause}", code,
                           maybe_applied=True, retriable=True)

    def response_too_large(self) -> DynamoError:
        return DynamoError(f"the response from {self.url.geturl()} is over {MAX_RESPONSE_BYTES >> 20} MiB; is it a "
                           "DynamoKV node?", "invalid_response", maybe_applied=True)


@dataclass(frozen=True)
class Response:
    status: int
    headers: Mapping[str, str]
    """By their names in lower case."""
    body: bytes


class Runtime(Protocol):
    async def send(self, request: Request) -> Response:
        """Sends the request at most once. Raises DynamoError if there is no response."""

    async def sleep(self, seconds: float, stop: Stop) -> None: ...

    async def resolve(self, result: Any) -> Any:
        """Awaits the result of an application's function, if that is asynchronous."""

    def spawn(self, coroutine: Coroutine[Any, Any, object]) -> object: ...

    def start(self, coroutine: Coroutine[Any, Any, object]) -> object:
        """Starts the coroutine at once. A blocking runtime also runs it to its end. Pass the result to `resolve`."""

    def shield(self, coroutine: Coroutine[Any, Any, object]) -> Awaitable[object]:
        """Runs the coroutine to its end even if the task that awaits it is canceled."""

    async def close(self) -> None: ...


def try_spawn(runtime: Runtime, coroutine: Coroutine[Any, Any, object]) -> bool:
    """Starts work that a call can do without. Returns False if no thread can start."""
    try:
        runtime.spawn(coroutine)
    except RuntimeError:
        coroutine.close()
        return False
    return True

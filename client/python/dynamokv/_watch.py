"""The iterator that a watch returns, and the means to stop it from another thread."""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from typing import Generic, TypeVar

from ._error import DynamoError

T = TypeVar("T")


class Stop:
    """Interrupts the requests and pauses of one watch, which then raise `aborted`."""

    def __init__(self) -> None:
        self._event = threading.Event()
        # Keeps `set` away from a connection that is back in the pool. It is reentrant for signal handlers.
        self._lock = threading.RLock()
        self._waiting: tuple[int, socket.socket] | None = None

    def set(self) -> None:
        with self._lock, suppress(OSError):
            self._event.set()
            # A forked child must not end its parent's request.
            if self._waiting is not None and self._waiting[0] == os.getpid():
                # The override in SSLSocket would discard the TLS state while the other thread is using it.
                socket.socket.shutdown(self._waiting[1], socket.SHUT_RDWR)

    def sleep(self, seconds: float) -> None:
        if self._event.wait(seconds):
            raise DynamoError("the watch was closed", "aborted")

    def check(self) -> None:
        self.sleep(0)

    @contextmanager
    def interrupting(self, connection: socket.socket) -> Iterator[None]:
        self._waiting = (os.getpid(), connection)
        try:
            self.check()
            yield
        finally:
            with self._lock:
                self._waiting = None
            self.check()


class Watch(Generic[T]):
    """Yields a state and its changes to `for` or `async for`. Leaving a `with` block closes it."""

    def __init__(self, states: Iterator[T], stop: Stop) -> None:
        self._states, self._stop = states, stop

    def close(self) -> None:
        """Ends the loop without an error, even while it waits for a change. Any thread may call this."""
        self._stop.set()

    def __enter__(self) -> Watch[T]:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Watch[T]:
        return self

    def __next__(self) -> T:
        try:
            self._stop.check()
            return next(self._states)
        except DynamoError as error:
            if error.code == "aborted":
                raise StopIteration from None
            raise

    def __aiter__(self) -> Watch[T]:
        return self

    async def __anext__(self) -> T:
        """Canceling the task closes the watch."""
        import asyncio  # It takes longer to import than the rest of the client.

        future: Future[T | None] = Future()
        future.set_running_or_notify_cancel()

        def wait() -> None:
            try:
                future.set_result(next(self, None))
            except BaseException as error:
                future.set_exception(error)

        # An executor has few threads, and the interpreter would wait for them at exit until the key changes.
        threading.Thread(target=wait, daemon=True).start()
        try:
            state = await asyncio.wrap_future(future)
        except asyncio.CancelledError:
            self.close()
            raise
        if state is None:
            raise StopAsyncIteration
        return state

"""Limits the calls in flight, so that a burst neither opens a connection for each nor times out as if a node were silent."""

from __future__ import annotations

import math
import os
import threading
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from ._error import DynamoError
from ._runtime import Runtime, Stop

_MAX_CONCURRENT_CALLS = 64
_QUEUE_TIMEOUT_S = 30


class CallQueue:
    """Admits calls in the order of their arrival. With a semaphore, a thread that calls in a loop could starve others."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        # The calls in flight at a fork never end in the child, so each process has its own.
        self._lines: dict[int, _Line] = {}

    @contextmanager
    def ticket(self) -> Iterator[Stop]:
        """Holds a place in the queue, and then in flight. The ticket is set when the call's turn has come."""
        line, ticket = self._line(), Stop()
        try:
            line.add(ticket)
            yield ticket
        finally:
            line.remove(ticket)

    async def wait(self, ticket: Stop) -> None:
        """Raises `client_busy` if the turn does not come in time."""
        if not ticket.is_set:
            with suppress(DynamoError):  # This is how a Stop ends the sleep.
                await self._runtime.sleep(_QUEUE_TIMEOUT_S, ticket)
        if not ticket.is_set:
            raise DynamoError(f"the call was not sent within {_QUEUE_TIMEOUT_S} s, because {_MAX_CONCURRENT_CALLS} others "
                              "were in flight; make fewer concurrent calls", "client_busy", retriable=True)

    def admit_all(self) -> None:
        """Lifts the limit, also for later calls."""
        self._line().admit_all()

    def _line(self) -> _Line:
        return self._lines.get(os.getpid()) or self._lines.setdefault(os.getpid(), _Line())


class _Line:
    def __init__(self) -> None:
        self._lock = threading.RLock()  # reentrant, for signal handlers
        self._waiting: OrderedDict[Stop, None] = OrderedDict()
        self._running: set[Stop] = set()
        self._limit: float = _MAX_CONCURRENT_CALLS

    def add(self, ticket: Stop) -> None:
        with self._lock:
            self._waiting[ticket] = None
            self._admit()

    def remove(self, ticket: Stop) -> None:
        with self._lock:
            self._waiting.pop(ticket, None)
            self._running.discard(ticket)
            self._admit()

    def admit_all(self) -> None:
        with self._lock:
            self._limit = math.inf
            self._admit()

    def _admit(self) -> None:
        while self._waiting and len(self._running) < self._limit:
            ticket, _ = self._waiting.popitem(last=False)
            self._running.add(ticket)
            ticket.set()

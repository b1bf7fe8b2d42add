"""Limits the calls in flight, so that a burst neither opens a connection for each nor times out as if a node were silent."""

from __future__ import annotations

import math
import os
import threading
import time
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

from ._error import DynamoError
from ._runtime import Runtime, Stop

_MAX_CONCURRENT_CALLS = 64
_QUEUE_TIMEOUT_S = 30
_STANDING_S = 0.1  # The queue stands if its oldest call is this much older than its newest. A younger call is fresh.
_OLDEST_EVERY = 4  # In a standing queue, one of this many turns still goes to the oldest call, so that none starves.
_PATIENCE_MEMORY_S = 1  # how long the queue remembers that a call has given up


class CallQueue:
    """Admits calls by rule 11 of docs/reference/client-contract.md."""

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


class _Waiter(NamedTuple):
    ticket: Stop
    since: float
    turns: int
    """How many the queue had given when the call arrived. Calls that were queued at once share it."""


class _Line:
    def __init__(self) -> None:
        self._lock = threading.RLock()  # reentrant, for signal handlers
        self._waiting: OrderedDict[Stop, _Waiter] = OrderedDict()
        self._running: set[Stop] = set()
        self._limit: float = _MAX_CONCURRENT_CALLS
        self._turns = 0
        # When a call last gave up in the queue, and how long it had waited.
        self._gave_up_at, self._patience = -math.inf, 0.0

    def add(self, ticket: Stop) -> None:
        with self._lock:
            self._waiting[ticket] = _Waiter(ticket, time.monotonic(), self._turns)
            self._admit()

    def remove(self, ticket: Stop) -> None:
        with self._lock:
            if (waiter := self._waiting.pop(ticket, None)) is not None:
                self._gave_up_at = time.monotonic()
                self._patience = self._gave_up_at - waiter.since
            self._running.discard(ticket)
            self._admit()

    def admit_all(self) -> None:
        with self._lock:
            self._limit = math.inf
            self._admit()

    def _admit(self) -> None:
        while self._waiting and len(self._running) < self._limit and (waiter := self._next()) is not None:
            self._waiting.pop(waiter.ticket, None)
            self._running.add(waiter.ticket)
            self._turns += 1
            waiter.ticket.set()

    def _next(self) -> _Waiter | None:
        """Returns None if the slot should stay free until another call arrives or ends."""
        oldest, newest = next(iter(self._waiting.values())), next(reversed(self._waiting.values()))
        # In a single burst, no call has more time left than the oldest.
        if self._limit == math.inf or newest.since - oldest.since < _STANDING_S:
            return oldest
        now = time.monotonic()
        overtakes = (now - oldest.since < _QUEUE_TIMEOUT_S / 2 and now - newest.since < _STANDING_S
                     and newest.turns > oldest.turns and self._turns % _OLDEST_EVERY != 0)
        for waiter in (newest, oldest) if overtakes else (oldest, newest):
            if not self._is_late(waiter, now):
                return waiter
        return None if self._running else newest

    def _is_late(self, waiter: _Waiter, now: float) -> bool:
        """Whether the call will probably be canceled soon. If it were in flight then, it would take its connection along."""
        return now - self._gave_up_at < _PATIENCE_MEMORY_S and self._patience / 2 < now - waiter.since < self._patience * 2

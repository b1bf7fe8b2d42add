"""Limits the calls in flight, so that a burst neither opens a connection for each nor times out as if a node were silent."""

import math
import os
import threading
import time
from collections import Counter, OrderedDict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

from ._error import DynamoError
from ._router import KEY_PATH
from ._runtime import Runtime, Stop

_MAX_CONCURRENT_CALLS = 64
_QUEUE_TIMEOUT_S = 30
_STANDING_S = 0.1  # The queue stands if its oldest call is this much older than its newest. A younger call is fresh.
_OLDEST_EVERY = 4  # In a standing queue, one of this many turns still goes to the oldest call, so that none starves.
_PATIENCE_MEMORY_S = 1  # how long the queue remembers that a call has given up
_RECHECK_S = 0.1  # how often the queue looks again while it keeps a slot free, because time alone ends a call's lateness
_ANY_KEY = ""  # the key of a call that can touch any key, such as a batch or a listing


class CallQueue:
    """Admits calls by rule 11 of docs/clients.md."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        # The calls in flight at a fork never end in the child, so each process has its own.
        self._lines: dict[int, _Line] = {}

    @contextmanager
    def ticket(self, method: str, path: str) -> Iterator[Stop]:
        """Holds a place in the queue, and then in flight. The ticket is set when the call's turn has come."""
        line, ticket = self._line(), Stop()
        names = KEY_PATH.match(path)
        try:
            line.add(ticket, "/".join(names.groups()) if names else _ANY_KEY, writes=method not in ("GET", "HEAD"))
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
    key: str
    """The bucket and the key, which all items of a key share, or _ANY_KEY."""
    writes: bool
    """Includes a renewal."""
    since: float
    turns: int
    """How many the queue had given when the call arrived. Calls that were queued at once share it."""


class _Line:
    def __init__(self) -> None:
        self._lock = threading.RLock()  # reentrant, for signal handlers
        self._waiting: OrderedDict[Stop, _Waiter] = OrderedDict()
        # The waiting calls that may overtake, because no write to their key was waiting when they arrived.
        self._independent: OrderedDict[Stop, _Waiter] = OrderedDict()
        self._writes: Counter[str] = Counter()  # how many of the waiting calls write each key
        self._is_recheck_pending = False
        self._running: set[Stop] = set()
        self._limit: float = _MAX_CONCURRENT_CALLS
        self._turns = 0
        # When a call last gave up in the queue, and how long it had waited.
        self._gave_up_at, self._patience = -math.inf, 0.0

    def add(self, ticket: Stop, key: str, *, writes: bool) -> None:
        with self._lock:
            is_independent = key != _ANY_KEY and key not in self._writes and _ANY_KEY not in self._writes
            if writes:
                self._writes[key] += 1
            self._waiting[ticket] = waiter = _Waiter(ticket, key, writes, time.monotonic(), self._turns)
            if is_independent:
                self._independent[ticket] = waiter
            self._admit()

    def remove(self, ticket: Stop) -> None:
        with self._lock:
            if (waiter := self._dequeue(ticket)) is not None:
                self._gave_up_at = time.monotonic()
                self._patience = self._gave_up_at - waiter.since
            self._running.discard(ticket)
            self._admit()

    def admit_all(self) -> None:
        with self._lock:
            self._limit = math.inf
            self._admit()

    def _dequeue(self, ticket: Stop) -> _Waiter | None:
        """Returns None if the call was not waiting."""
        self._independent.pop(ticket, None)
        waiter = self._waiting.pop(ticket, None)
        if waiter is not None and waiter.writes:
            self._writes[waiter.key] -= 1
            if self._writes[waiter.key] == 0:
                del self._writes[waiter.key]
        return waiter

    def _admit_later(self) -> None:
        if self._is_recheck_pending:
            return
        timer = threading.Timer(_RECHECK_S, self._admit_again)
        timer.daemon = True
        with suppress(RuntimeError):  # If no thread can start, the next call that arrives or ends looks again.
            timer.start()
            self._is_recheck_pending = True

    def _admit_again(self) -> None:
        with self._lock:
            self._is_recheck_pending = False
            self._admit()

    def _admit(self) -> None:
        while self._waiting and len(self._running) < self._limit:
            if (waiter := self._next()) is None:
                self._admit_later()
                return
            self._dequeue(waiter.ticket)
            self._running.add(waiter.ticket)
            self._turns += 1
            waiter.ticket.set()

    def _next(self) -> _Waiter | None:
        """Returns None if the slot should stay free for now."""
        oldest = next(iter(self._waiting.values()))
        newest = next(reversed(self._independent.values()), oldest)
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

"""A lease is a value with a TTL that is written only with conditions.

Its fencing token comes from a counter in the key's item "lease-token", which outlives it. A token is at least the cluster
time in milliseconds, so tokens keep rising after the counter was deleted or restored. The Node.js client uses the same
layout, so the two can compete for a lease.
"""

from __future__ import annotations

import json
import os
import random
import socket
import time
import uuid
from collections.abc import Awaitable, Callable, Coroutine, Generator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from ._caller import Caller
from ._entry import BucketKey, Entry, name_of
from ._error import DynamoError, invalid
from ._options import to_seconds
from ._runtime import Stop
from ._value import LEASE_TYPE

_DEFAULT_TTL_S = 10
_TRUSTED_SHARE = 0.9  # of the TTL; the rest allows for differences between the nodes' clocks
_POLL_S = 0.2
_RETRY_S = 0.05
_MAX_EXTENSION_S = 5  # with a long TTL, several short calls are more likely to get through than one long one
_MAX_RELEASE_ATTEMPTS = 3


@dataclass(frozen=True)
class LeaseRequests:
    """The requests for the key of one lease."""

    get: Callable[..., Awaitable[Entry]]
    """A consistent read."""
    put: Callable[..., Awaitable[Entry]]
    delete: Callable[..., Awaitable[Entry]]
    draw_token: Callable[[], Awaitable[Entry]]


class AsyncLease:
    """A lock that is extended in the background until it is released or lost."""

    token: int
    """Higher than that of every earlier holder. The protected resource should reject writes with a lower one."""

    def __init__(self, name: BucketKey, caller: Caller, bind: Callable[[Stop], LeaseRequests],
                 options: Mapping[str, Any]) -> None:
        self._name, self._runtime, self._options = name_of(name), caller.runtime, options
        # Only the extensions can be interrupted, so that the release can follow.
        self._stop = caller.create_stop()
        self._requests, self._extensions = bind(Stop()), bind(self._stop)
        self._ttl = to_seconds(options.get("ttl", _DEFAULT_TTL_S), "ttl") or 0
        self._wait = options.get("wait", 2 * self._ttl)
        # A TTL of 0 would never expire, and a wait of True would pass for one second.
        if self._ttl < 1 or type(self._wait) not in (int, float) or not self._wait >= 0:
            raise invalid("a lease needs a ttl of at least 1, and a wait of at least 0 seconds, which may be math.inf")
        self._is_entered = self._is_released = False
        self._loss: DynamoError | None = None
        self._last_error: DynamoError | None = None

    @property
    def held(self) -> bool:
        """False once the lease is lost or released. It consults the clock, so it is right even after a stall."""
        if self._remaining() <= 0:
            self._lose("it could not be extended in time")
        if self._stop.is_set:
            self._lose("the client was closed")
        return not self._is_released and self._loss is None

    @property
    def lost(self) -> bool:
        return not self.held and self._loss is not None

    async def release(self) -> bool:
        """Frees the lease for others. Returns False if it had been lost. If it raises, the lease expires by itself."""
        if not self.held:
            return not self.lost
        self._is_released = True
        self._stop.set()
        for _ in range(_MAX_RELEASE_ATTEMPTS):
            if await _unless_failed(self._requests.delete(if_match=self._etag)) is not None:
                break
            if not self._is_still_ours(await self._requests.get()):
                self._loss = self._lost_error("it was deleted or taken over")
                await self._report_loss()
                break
        return not self.lost

    async def __aenter__(self) -> AsyncLease:
        self._enter()
        if self.lost and self._loss is not None:
            raise self._loss
        return self

    async def __aexit__(self, failure: object, *_: object) -> None:
        """Raises `lease_lost` if the block did not hold the lease throughout, unless it has raised something else."""
        if failure is not None:
            with suppress(DynamoError):
                await self.release()
        elif not await self.release() and self._loss is not None:
            raise self._loss

    def _enter(self) -> None:
        """Unlike a threading.Lock, a lease is not acquired by the block, so a second block would be unprotected."""
        if self._is_entered or self._is_released:
            raise invalid("a lease serves one block; call lease() for each, as in `with client.lease(bucket, key):`")
        self._is_entered = True

    async def _acquire(self) -> AsyncLease:
        deadline = time.monotonic() + self._wait
        holder = self._options.get("holder", f"{socket.gethostname()}:{os.getpid()}")
        is_first = True
        while True:
            self._claim = {"holder": holder, "id": str(uuid.uuid4())}
            reserved = await self._write(self._requests, if_absent=True)
            if reserved:
                self.token = self._claim["token"] = (await self._requests.draw_token()).value
                # This proves that the token was drawn during the lease, so every later holder gets a higher one.
                is_confirmed = await self._write(self._requests, if_match=self._etag)
                # After a late response, the lease may have expired and have another holder.
                if is_confirmed and self._remaining() > 0:
                    self._runtime.spawn(self._keep_alive())
                    return self
                if time.monotonic() >= deadline:
                    raise DynamoError(f"the lease {self._name} ended while it was acquired; try a longer ttl",
                                      "lease_lost", retriable=True)
            elif is_first and any(sibling.expires is None for sibling in (await self._requests.get()).siblings):
                raise invalid(f"{self._name} has a value that is no lease; a lease needs a key of its own, as in the "
                              'bucket "locks"')
            if time.monotonic() >= deadline:
                other = _read_claim(await self._requests.get()).get("holder", "someone else")
                raise DynamoError(f"{self._name} is held by {other}, and was not released within {self._wait} s; to wait "
                                  "longer, pass wait, which may be math.inf", "lease_held", retriable=True)
            await self._runtime.sleep(min(deadline - time.monotonic(), _POLL_S * (0.5 + random.random())), self._stop)
            is_first = False

    async def _keep_alive(self) -> None:
        try:
            while self.held:
                try:
                    due_in = self._ttl / 3 - self._since_extended()
                    await self._runtime.sleep(max(_RETRY_S, due_in), self._stop)
                    if self.held and not await self._write(self._extensions, if_match=self._etag, **self._in_time()):
                        if not self._is_still_ours(await self._extensions.get(**self._in_time())):
                            self._lose("it was deleted or taken over")
                except DynamoError as error:
                    self._last_error = error
        finally:
            self._lose("its background task has ended")
        if not self._is_released:
            await self._report_loss()

    async def _write(self, requests: LeaseRequests, **options: Any) -> bool:
        """Returns False if the condition is."""
        # The TTL cannot begin earlier than this.
        since_sent = _start_stopwatch()
        entry = await _unless_failed(
            requests.put(self._claim, ttl=self._ttl, max_age=self._ttl, content_type=LEASE_TYPE, **options))
        if entry is not None:
            self._etag, self._since_extended, self._last_error = entry.etag, since_sent, None
        return entry is not None

    def _is_still_ours(self, entry: Entry) -> bool:
        """After a failed condition. An extension that has failed or was interrupted may have changed the ETag."""
        if _read_claim(entry).get("id") != self._claim["id"]:
            return False
        self._etag = entry.etag
        return True

    def _remaining(self) -> float:
        return _TRUSTED_SHARE * self._ttl - self._since_extended()

    def _in_time(self) -> dict[str, float]:
        return {"timeout": max(0.001, min(self._remaining(), _MAX_EXTENSION_S))}

    def _lose(self, reason: str) -> None:
        if not self._is_released and self._loss is None:
            self._loss = self._lost_error(reason)
            self._stop.set()

    def _lost_error(self, reason: str) -> DynamoError:
        detail = "" if self._last_error is None or self._last_error.code == "aborted" else f" ({self._last_error})"
        return DynamoError(f"the lease {self._name} is lost, because {reason}{detail}", "lease_lost")

    async def _report_loss(self) -> None:
        if "on_lost" in self._options:
            await self._runtime.resolve(self._options["on_lost"](self._loss))


class Acquisition(Coroutine[Any, Any, AsyncLease]):
    """Acquires a lease for `await`, `async with` or a task."""

    def __init__(self, lease: AsyncLease) -> None:
        self._lease, self._acquire = lease, lease._acquire()

    def __await__(self) -> Generator[Any, None, AsyncLease]:
        return self._acquire.__await__()

    def send(self, value: Any) -> Any:
        return self._acquire.send(value)

    def throw(self, *error: Any) -> Any:
        return self._acquire.throw(*error)

    def close(self) -> None:
        self._acquire.close()

    async def __aenter__(self) -> AsyncLease:
        self._lease._enter()
        return await self

    async def __aexit__(self, *failure: object) -> None:
        await self._lease.__aexit__(*failure)


def _start_stopwatch() -> Callable[[], float]:
    """The monotonic clock stands still while the machine is suspended, and the wall clock can be set back."""
    monotonic, wall = time.monotonic(), time.time()
    return lambda: max(time.monotonic() - monotonic, time.time() - wall)


async def _unless_failed(write: Awaitable[Entry]) -> Entry | None:
    try:
        return await write
    except DynamoError as error:
        if error.code != "precondition_failed":
            raise
        return None


def _read_claim(entry: Entry) -> Mapping[str, Any]:
    with suppress(ValueError):
        if len(entry.siblings) == 1 and isinstance(claim := json.loads(entry.siblings[0].bytes), dict):
            return claim
    return {}

"""A lease is a value with a TTL, the claim, that is written only with conditions. Its form is the same in Node.js."""

import json
import os
import random
import socket
import time
import uuid
from collections.abc import Callable, Coroutine, Generator, Mapping
from contextlib import suppress
from typing import Any

from ._caller import Call, Caller, Result
from ._entry import SIBLINGS_FORMAT, BucketKey, Entry, name_of, parse_read
from ._error import DynamoError, invalid, parsing_response
from ._names import key_path
from ._options import to_seconds
from ._runtime import Stop
from ._value import LEASE_TYPE

_DEFAULT_TTL_S = 10
_TRUSTED_SHARE = 0.9  # of the TTL; the rest allows for differences between the nodes' clocks
_MAX_POLL_S = 10
_RETRY_S = 0.05
_MAX_EXTENSION_S = 5  # with a long TTL, several short calls are more likely to get through than one long one
_MAX_RELEASE_ATTEMPTS = 3
# A waiter delays its claim of a free key by up to this many steps, and by one step less for each holder that it has
# waited for. Those that have waited longest thus tend to win.
_YIELD_STEPS, _YIELD_STEP_S = 4, 0.03
_FREE = 'W/"none"'
# Until when this process delays its claim of each lease that it has just released. Otherwise a loop that releases and
# acquires a lease would starve all waiters.
_just_released: dict[str, float] = {}


class AsyncLease:
    """A lock that is extended in the background until it is released or lost."""

    token: int
    """Higher than that of every earlier holder. The protected resource should reject writes with a lower one."""

    def __init__(self, key: BucketKey, caller: Caller, options: Mapping[str, Any]) -> None:
        self._key, self._name, self._path = key, name_of(key), key_path(key.bucket, key.key)
        self._caller, self._runtime, self._options = caller, caller.runtime, options
        # Only the wait and the extensions can be interrupted, so that the release can follow.
        self._stop = caller.create_stop()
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
        global _just_released
        if not self.held:
            return not self.lost
        self._is_released = True
        self._stop.set()
        if not await self._runtime.shield(self._delete()):
            self._loss = self._lost_error("it was deleted or taken over")
            await self._report_loss()
        monotonic_s = time.monotonic()
        recent = {name: until for name, until in _just_released.items() if until > monotonic_s}
        _just_released = recent | {self._name: monotonic_s + min(self._since_claimed(), _YIELD_STEPS * _YIELD_STEP_S)}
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
        etag, steps, yield_for = _FREE, _YIELD_STEPS, _just_released.get(self._name, 0) - time.monotonic()
        other: Mapping[str, Any] = {}
        while True:
            wait = min(deadline - time.monotonic(), yield_for if etag == _FREE else _MAX_POLL_S)
            entry = await self._watch(etag, wait) if wait > 0 else None
            if entry is None and etag == _FREE:
                if await self._try_claim(deadline):
                    return self
                entry = await self._poll(_FREE, 0)
            if entry is not None:
                if any(sibling.expires is None for sibling in entry.siblings):
                    raise invalid(f"{self._name} has a value that is no lease; a lease needs a key of its own, as in the "
                                  'bucket "locks"')
                etag = entry.etag if entry else _FREE
                if (claim := _read_claim(entry)) and claim != other:
                    other, steps = claim, max(1, steps - 1)
            yield_for = _YIELD_STEP_S * (steps - random.random())
            if time.monotonic() >= deadline:
                raise DynamoError(f"{self._name} is held by {other.get('holder', 'someone else')}, and was not released "
                                  f"within {self._wait} s; to wait longer, pass wait, which may be math.inf", "lease_held",
                                  retriable=True)

    async def _try_claim(self, deadline: float) -> bool:
        holder = self._options.get("holder", f"{socket.gethostname()}:{os.getpid()}")
        self._claim, self._since_claimed = {"holder": holder, "id": str(uuid.uuid4())}, _start_stopwatch()
        grant = None
        try:
            if not (grant := await self._put(_FREE, self._ttl, Stop(), request_id=self._claim["id"])):
                return False
            self._stop.check()
            with parsing_response():
                self.token = int(grant.headers["x-dynamo-fencing-token"])
            # After a late response, the lease may have expired and have another holder.
            if self._remaining() > 0:
                self._runtime.spawn(self._keep_alive())
                return True
            await self._delete()
        except BaseException as error:
            if not isinstance(error, GeneratorExit) and (grant or getattr(error, "maybe_applied", True)):
                await self._runtime.shield(self._withdraw())
            raise
        if time.monotonic() < deadline:
            return False
        raise DynamoError(f"the lease {self._name} ended while it was acquired; try a longer ttl", "lease_lost",
                          retriable=True)

    async def _withdraw(self) -> None:
        """Removes the claim, or else lets it expire. Its put may still be in flight, so a retry first settles that."""
        self._caller = self._caller.clone()  # the client may have been closed
        with suppress(DynamoError):
            await self._put(_FREE, 1, Stop(), request_id=self._claim["id"], attempt=2)
        with suppress(DynamoError):
            if await self._is_still_ours(Stop()):
                await self._delete()
        await self._caller.close()

    async def _keep_alive(self) -> None:
        try:
            while self.held:
                try:
                    due_in = self._ttl / 3 - self._since_extended()
                    await self._runtime.sleep(max(_RETRY_S, due_in), self._stop)
                    if self.held and not await self._put(self._etag, self._ttl, self._stop, **self._in_time()):
                        if not await self._is_still_ours(self._stop, **self._in_time()):
                            self._lose("it was deleted or taken over")
                except DynamoError as error:
                    self._last_error = error
        finally:
            self._lose("its background task has ended")
        if not self._is_released:
            await self._report_loss()

    async def _watch(self, etag: str, wait: float) -> Entry | None:
        """Reads once more after a retriable error, because a long poll that breaks late has no time left to retry."""
        try:
            return await self._poll(etag, wait)
        except DynamoError as error:
            if not error.retriable:
                raise
            await self._runtime.sleep(error.retry_after or _RETRY_S, self._stop)
        return await self._poll(etag, 0)

    async def _poll(self, etag: str, wait: float) -> Entry | None:
        """Returns None if the key has kept this ETag for `wait` seconds."""
        call = Call("GET", self._path, {"wait_ms": int(1000 * wait) + 1}, {}, {**SIBLINGS_FORMAT, "If-None-Match": etag},
                    expected=(200, 304), wait=wait)
        result = await self._caller.call(call, self._stop)
        return None if result.status == 304 else parse_read(self._key.bucket, self._key.key, result)

    async def _put(self, etag: str, ttl: int, stop: Stop, **options: Any) -> Result | None:
        """Returns None unless the key had this ETag."""
        since_sent = _start_stopwatch()  # the TTL cannot begin earlier
        call = Call("PUT", self._path, {"ttl_s": ttl, "max_age_s": ttl}, options,
                    {"If-Match": etag, "Content-Type": LEASE_TYPE}, json.dumps(self._claim).encode(), (204, 412))
        if (result := await self._caller.call(call, stop)).status == 412:
            return None
        self._etag, self._since_extended, self._last_error = result.headers.get("etag", ""), since_sent, None
        return result

    async def _delete(self) -> bool:
        """Returns False if the claim was gone."""
        for _ in range(_MAX_RELEASE_ATTEMPTS):
            call = Call("DELETE", self._path, {}, {}, {"If-Match": self._etag}, expected=(204, 412))
            if (await self._caller.call(call, Stop())).status == 204:
                break
            if not await self._is_still_ours(Stop()):
                return False
        return True

    async def _is_still_ours(self, stop: Stop, **options: Any) -> bool:
        """Checks the claim and adopts its ETag, which an extension that failed or was interrupted may have changed."""
        result = await self._caller.call(Call("GET", self._path, {"consistent": True}, options, SIBLINGS_FORMAT), stop)
        entry = parse_read(self._key.bucket, self._key.key, result)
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
    """Uses both clocks: the monotonic one stops while the machine is suspended, and the wall clock can be set back."""
    monotonic, wall = time.monotonic(), time.time()
    return lambda: max(time.monotonic() - monotonic, time.time() - wall)


def _read_claim(entry: Entry) -> Mapping[str, Any]:
    with suppress(ValueError):
        if len(entry.siblings) == 1 and isinstance(claim := json.loads(entry.siblings[0].bytes), dict):
            return claim
    return {}

"""Chooses the endpoint for each attempt, and tells a frozen endpoint from a slow one."""

import itertools
import random
import time
from collections.abc import Callable, Mapping, Sequence
from urllib.parse import urlsplit

from ._error import DynamoError, invalid
from ._runtime import Request, Runtime, Stop, try_spawn

_MIN_COOLDOWN_S = 0.2
_MAX_COOLDOWN_S = 10
_TRIAL_S = 0.5  # how long other calls stay away while one tries an endpoint after its cooldown
_FIRST_PROBE_S = 0.1
_SECOND_PROBE_S = 0.2
_MAX_PROBE_S = 1.0
_POLL_S = 0.02
_INVALID_ENDPOINT = "invalid endpoint: expected http://host:port; pass a user and a password separately"


def parse_endpoints(addresses: Sequence[str], has_ca: bool) -> list[Endpoint]:
    # All are checked before any is quoted, because a comma in a password splits its endpoint in two.
    if any("@" in str(address) for address in addresses):
        raise invalid(_INVALID_ENDPOINT)
    return [Endpoint(address, has_ca) for address in addresses]


class Endpoint:
    def __init__(self, address: str, has_ca: bool) -> None:
        try:
            url = urlsplit(address if "://" in address else f"{'https' if has_ca else 'http'}://{address}")
            if url.scheme not in ("http", "https") or not url.hostname or url.port == 0 or set(address) & set("@?#"):
                raise ValueError
        except (TypeError, ValueError):
            # The address is not quoted, because it may contain a password.
            raise invalid(_INVALID_ENDPOINT) from None
        if has_ca and url.scheme == "http":
            raise invalid(f"{url.geturl()} would send everything in the clear although a CA is given; use https, or omit "
                          "the CA")
        self.url = url._replace(path=url.path.rstrip("/"))
        self.failures = 0
        self.cooldown_until = 0.0
        self.is_silent = False
        """Whether a request has timed out since the last response. Calls then wait for a probe to succeed."""
        self.is_frozen = False
        self.responded_at = float("-inf")
        self.checking_until = 0.0
        """Until when `is_frozen` is being checked. A flag would stay set forever in the child of a fork."""

    def is_available(self) -> bool:
        return not self.is_silent and time.monotonic() >= self.cooldown_until

    def mark_up(self) -> None:
        self.failures, self.cooldown_until = 0, 0.0
        self.mark_responsive()

    def mark_responsive(self) -> None:
        """Records a response that does not show whether the endpoint can serve a call."""
        self.responded_at = time.monotonic()
        self.is_silent = self.is_frozen = False

    def mark_down(self, is_silent: bool = False) -> None:
        doublings = 0 if is_silent else min(self.failures, 10)
        self.cooldown_until = time.monotonic() + min(_MAX_COOLDOWN_S, _MIN_COOLDOWN_S * 2 ** doublings)
        self.failures += 1
        self.is_silent = is_silent


class EndpointPool:
    def __init__(self, endpoints: list[Endpoint], runtime: Runtime, headers: Callable[[], Mapping[str, str]]) -> None:
        self.endpoints = endpoints
        if not self.endpoints:
            raise DynamoError("endpoints is empty; specify one such as http://127.0.0.1:8081", "invalid_argument")
        self._runtime, self._headers = runtime, headers
        self._round_robin = itertools.count(random.randrange(len(self.endpoints)))

    def pick(self, preferred: Endpoint | None, tried: Sequence[Endpoint]) -> Endpoint:
        """Any endpoint is used if no better one is left, so a call never fails because of this bookkeeping."""
        monotonic_s = time.monotonic()
        for endpoint in self.endpoints:
            if endpoint.is_silent and monotonic_s >= endpoint.cooldown_until and len(self.endpoints) > 1:
                endpoint.cooldown_until = monotonic_s + 2 * _MAX_PROBE_S
                try_spawn(self._runtime, self._responds(endpoint, _MAX_PROBE_S))

        def rank(endpoint: Endpoint) -> tuple[int, bool, bool]:
            # Another attempt on a node that has responded is more promising than the first on a silent one.
            attempts = tried.count(endpoint) + endpoint.is_silent
            return attempts, not endpoint.is_available(), endpoint is not preferred

        start = next(self._round_robin) % len(self.endpoints)
        picked = min(self.endpoints[start:] + self.endpoints[:start], key=rank)
        if picked.failures > 0:
            picked.cooldown_until = max(picked.cooldown_until, monotonic_s + _TRIAL_S)
        return picked

    def is_singled_out(self, endpoint: Endpoint, tried: Sequence[Endpoint]) -> bool:
        """Whether it has been marked down since it last served a call, unlike one that is not in `tried`."""
        return endpoint.failures > 0 and any(each.failures == 0 and each not in tried for each in self.endpoints)

    def is_last_responsive(self, endpoint: Endpoint) -> bool:
        return len(self.endpoints) > 1 and all(each.is_silent for each in self.endpoints if each is not endpoint)

    async def is_frozen(self, suspect: Endpoint, tried: Sequence[Endpoint], quiet: float) -> bool:
        """Whether `suspect` has been silent for `quiet` seconds and ignores a probe, although another endpoint answers.

        A fixed timeout could not distinguish a frozen endpoint from a slow request, a distant cluster or a stall of
        this process, where a retry only adds load. All pending requests share one check.
        """
        others = [each for each in self.endpoints if each is not suspect and each not in tried and each.is_available()]
        suspected_at = time.monotonic()
        if not others or suspected_at - suspect.responded_at < quiet:
            return False
        if suspected_at >= suspect.checking_until and not suspect.is_frozen:
            suspect.checking_until = suspected_at + 6 * _MAX_PROBE_S
            try:
                suspect.is_frozen = await self._lags_behind(suspect, others[0]) and suspect.responded_at < suspected_at
            finally:
                suspect.checking_until = 0
        while time.monotonic() < min(suspect.checking_until, suspected_at + _MAX_PROBE_S):
            await self._runtime.sleep(_POLL_S, Stop())
        return suspect.is_frozen

    async def _lags_behind(self, suspect: Endpoint, other: Endpoint) -> bool:
        if await self._responds_soon(suspect, _FIRST_PROBE_S):
            return False
        started_at = time.monotonic()
        if not await self._responds(other, _MAX_PROBE_S):
            other.mark_down()
            return False
        return not await self._responds_soon(suspect, max(_SECOND_PROBE_S, 4 * (time.monotonic() - started_at)))

    async def _responds_soon(self, endpoint: Endpoint, timeout: float) -> bool:
        """A late probe is left to finish, because giving it up would cost a slow node a new connection."""
        started_at = time.monotonic()
        if not try_spawn(self._runtime, self._responds(endpoint, max(timeout, _MAX_PROBE_S))):
            return await self._responds(endpoint, timeout)
        while endpoint.responded_at < started_at and time.monotonic() < started_at + timeout:
            await self._runtime.sleep(_POLL_S, Stop())
        return endpoint.responded_at >= started_at

    async def _responds(self, endpoint: Endpoint, timeout: float) -> bool:
        """Any response shows that the endpoint is running."""
        target = f"{endpoint.url.path}/v1/time"
        try:
            await self._runtime.send(Request(endpoint.url, "HEAD", target, self._headers(), None, timeout, Stop()))
        except DynamoError:
            return False
        # A node that has lost its peers answers probes too, so a probe ends only the cooldown of a silent one.
        if endpoint.is_silent:
            endpoint.mark_up()
        endpoint.mark_responsive()
        return True

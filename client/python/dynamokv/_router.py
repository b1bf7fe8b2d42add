"""Sends a call's first attempt straight to an owner of its key, which saves a hop.

The rules are under "Rules for routing" in docs/clients.md. No call waits for the table or for a probe. There is
no lock, which a fork could leave held. A race between threads costs at most a hop or a probe.
"""

import hashlib
import itertools
import json
import logging
import os
import re
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal
from urllib.parse import unquote_to_bytes

from ._endpoints import Endpoint
from ._error import DynamoError
from ._runtime import Request, Response, Runtime, Stop, try_spawn

_REFRESH_S = 5
_SLOW_REFRESH_S = 60  # for a cluster in which every node owns every key
_MAX_TABLE_AGE_S = 10
_PROBE_S = 2
_MAX_ROUTED = 200  # the members share this many attempts in flight equally, which bounds the client's connections
_HOT_GETS = 8  # A key is hot after this many gets. The counts start over with each table, and after _MAX_COUNTED keys.
_MAX_COUNTED = 1024
_WARN_AFTER = 3  # The application is warned once this many probes and fetches have failed, with no routed call between them.
KEY_PATH = re.compile(r"/v1/(?:kv|items)/([^/]+)/([^/]+)")


@dataclass
class _Member:
    endpoint: Endpoint
    state: Literal["unknown", "suspended", "ready"] = "unknown"
    """A suspended member is being probed, or has failed. The next table makes it unknown again."""
    in_flight: set[Route] = field(default_factory=set)


@dataclass(frozen=True)
class _Table:
    headers: Mapping[str, str]
    expires_at: float
    pid: int
    members: Mapping[str, _Member]
    owners: Sequence[tuple[_Member | None, Sequence[_Member]]]
    """For each partition, its first reachable owner, and those for plain requests."""
    gets: dict[int, int] = field(default_factory=dict)
    """The number of recent gets, by the key's position."""

    def count_get(self, position: int) -> int:
        """Returns 0 unless the key is hot, and then a number that rises with each get."""
        if len(self.gets) >= _MAX_COUNTED:
            self.gets.clear()
        count = self.gets[position] = self.gets.get(position, 0) + 1
        return max(0, count - _HOT_GETS)


class Route:
    """Where one attempt goes."""

    def __init__(self, table: _Table, member: _Member) -> None:
        self.endpoint, self.headers = member.endpoint, table.headers
        self._table, self._member = table, member

    def release(self) -> None:
        """Call this when the attempt has ended, in whatever way."""
        self._member.in_flight.discard(self)

    def record(self, error: DynamoError) -> bool:
        """Returns whether the call should go on to the configured endpoints."""
        if error.code == "overloaded":
            return True  # The member stays in use, because forwarding would only add to an overload.
        if error.code == "stamp_refused" or not (
                error.retriable or error.code in ("misdirected_request", "invalid_response")):
            return False
        # If the path to all members is cut, calls must not find that out by waiting for each of them.
        if error.code == "timeout":
            for other in self._table.members.values():
                if other.state == "ready":
                    other.state = "unknown"
        self._member.state = "suspended"
        return True


def may_route(endpoints: Sequence[Endpoint], has_password: bool) -> bool:
    """An endpoint with a path is a proxy's. An http one may be a sidecar that adds TLS, which a password must not bypass."""
    is_tls = any(each.url.scheme == "https" for each in endpoints)
    return not any(each.url.path for each in endpoints) and (is_tls or not has_password)


class Router:
    def __init__(self, endpoints: Sequence[Endpoint], runtime: Runtime, headers: Callable[[], Mapping[str, str]],
                 load: Callable[[], Awaitable[Response]]) -> None:
        """`load` fetches the table from the configured `endpoints`."""
        self._endpoints, self._runtime, self._headers, self._load = endpoints, runtime, headers, load
        self._scheme = "https" if any(each.url.scheme == "https" for each in endpoints) else "http"
        self._table: _Table | None = None
        self._refresh_at = 0.0
        self._failures = 0
        self._warnings = itertools.count()  # Only one thread can draw its 0.

    def route(self, method: str, path: str, query: Mapping[str, object], headers: Mapping[str, str]) -> Route | None:
        """Returns None if the call should start at the configured endpoints."""
        if (names := KEY_PATH.match(path)) is None:
            return None
        table = self._table  # Otherwise the route would depend on whether the thread below has finished already.
        if time.monotonic() >= self._refresh_at:
            self._refresh_at = time.monotonic() + _REFRESH_S
            try_spawn(self._runtime, self._refresh())
        if table is None or time.monotonic() >= table.expires_at:
            return None
        position = _position(*map(unquote_to_bytes, names.groups()))
        member, nearby = table.owners[position * len(table.owners) >> 16]
        # Every node would forward a conditional request to the first owner.
        if nearby and not ("If-Match" in headers or "If-None-Match" in headers or query.get("consistent")):
            member = nearby[table.count_get(position) % len(nearby) if method in ("GET", "HEAD") else 0]
        if member is not None and member.state == "unknown":
            member.state = "suspended"
            try_spawn(self._runtime, self._probe(member, table.headers))
        if member is None or member.state != "ready":
            return None
        member.in_flight.add(route := Route(table, member))
        if len(member.in_flight) <= max(1, _MAX_ROUTED // len(table.members)):
            self._failures = 0
            return route
        route.release()
        return None

    async def _probe(self, member: _Member, headers: Mapping[str, str]) -> None:
        request = Request(member.endpoint.url, "HEAD", "/v1/time", {**self._headers(), **headers}, None, _PROBE_S, Stop())
        try:
            if (status := (await self._runtime.send(request)).status) != 200:
                raise DynamoError(f"{member.endpoint.url.geturl()} returned status {status}", "invalid_response")
            member.endpoint.mark_responsive()
            member.state, self._failures = "ready", 0
        except DynamoError as error:
            self._count_failure("probe", error)  # It stays suspended.

    def _count_failure(self, subject: str, error: Exception) -> None:
        if isinstance(error, DynamoError) and error.code == "aborted":
            return
        self._failures += 1
        if self._failures >= _WARN_AFTER and next(self._warnings) == 0:
            logging.getLogger("dynamokv").warning(
                "DynamoKV: routing does not work, so calls take an extra hop (%s: %s). Let this client reach the nodes' own "
                "addresses, or switch routing off.", subject, error)

    async def _refresh(self) -> None:
        try:
            table = json.loads((await self._load()).body)
            if len(table["members"]) > table["replicas"] and table["owners"]:
                self._table = self._index(table)
                return
            self._refresh_at = time.monotonic() + _SLOW_REFRESH_S
        except (DynamoError, ValueError, LookupError, TypeError) as error:
            # Calls work without a table. If the endpoints are really failing, the calls report that.
            self._count_failure("no routing table", error)
        self._table = None

    def _index(self, table: Any) -> _Table:
        # The attempts that were in flight at a fork never end in the child.
        known = self._table.members if self._table is not None and self._table.pid == os.getpid() else {}
        hosts = {each.url.netloc: each for each in self._endpoints}
        members: dict[str, _Member] = {}
        for address in filter(None, (each["address"] for each in table["members"])):
            members[address] = known.get(address) or _Member(
                hosts.get(address) or Endpoint(f"{self._scheme}://{address}", has_ca=False))
            if members[address].state == "suspended":
                members[address].state = "unknown"
        zones = {table["zone"], *(each["zone"] for each in table["members"] if each["address"] in hosts)}

        def choose(indexes: Sequence[int]) -> tuple[_Member | None, Sequence[_Member]]:
            usable = [each for i in indexes if (each := table["members"][i])["reachable"] and each["address"]]
            nearby = [each for each in usable if each["zone"] in zones] or usable
            return members[usable[0]["address"]] if usable else None, [members[each["address"]] for each in nearby]

        return _Table({"X-Dynamo-Cluster": str(table["clusterId"])}, time.monotonic() + _MAX_TABLE_AGE_S, os.getpid(),
                      members, [choose(indexes) for indexes in table["owners"]])


def _position(bucket: bytes, key: bytes) -> int:
    """The top 16 bits of a key's position. It begins with the bucket's length as a varint, which is below 256."""
    length = bytes([len(bucket)] if len(bucket) < 0x80 else [len(bucket) & 0x7F | 0x80, 1])
    return int.from_bytes(hashlib.md5(length + bucket + key, usedforsecurity=False).digest()[:2], "big")

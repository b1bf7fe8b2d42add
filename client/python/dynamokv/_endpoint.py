from __future__ import annotations

import http.client
import json
import os
import ssl
import time
from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import dataclass
from urllib.parse import urlsplit

from ._error import DynamoError
from ._watch import Stop


@dataclass(frozen=True)
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: bytes
    endpoint: Endpoint
    maybe_applied_before: bool = False
    """Whether an earlier attempt of the same call may have been applied."""
    request_id: str = ""
    first_sent_ms: int | None = None


class CaFile:
    """A private CA, which is reloaded when its file changes, because it can be rotated at runtime."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._modified = os.stat(path).st_mtime_ns
        self._context = ssl.create_default_context(cafile=path)

    def context(self) -> ssl.SSLContext:
        try:
            modified = os.stat(self._path).st_mtime_ns
            if modified != self._modified:
                self._context, self._modified = ssl.create_default_context(cafile=self._path), modified
        except OSError:
            pass  # The file may be missing or incomplete while it is being updated. The next connection checks again.
        return self._context


class ClusterClock:
    """This machine's clock, corrected by the last response that had the cluster time."""

    def __init__(self) -> None:
        self._offset_ms = 0

    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000 + self._offset_ms

    def observe(self, response: Response) -> None:
        cluster_ms = response.headers.get("X-Dynamo-Time-Ms", "")
        if cluster_ms.isdecimal():
            self._offset_ms = int(cluster_ms) - time.time_ns() // 1_000_000


class Endpoint:
    """A server address with its pool of idle connections and its backoff state."""

    def __init__(self, address: str, ca: CaFile | None, clock: ClusterClock) -> None:
        url = urlsplit(address if "://" in address else f"http://{address}")
        if url.scheme not in ("http", "https") or not url.hostname or url.query or url.username:
            raise DynamoError(f"invalid endpoint {address!r}: expected http://host:port", "invalid_argument")
        self._address, self._clock = address, clock
        self._is_secure, self._ca = url.scheme == "https", ca
        self._host, self._port, self._path = url.hostname, url.port, url.path.rstrip("/")
        self._idle: dict[int, list[http.client.HTTPConnection]] = {}
        self.failures = 0
        self.backoff_until = 0.0

    def request(self, method: str, path: str, headers: Mapping[str, str], body: bytes | None,
                timeout: float, wait: float, stop: Stop | None) -> Response:
        """Raises DynamoError if there is no response or the response is an error.

        For a watch, the response may take `wait` more seconds. `stop` interrupts everything but connecting.
        """
        try:
            deadline = time.monotonic() + timeout + wait
            connection = self._take_idle() or self._connect(timeout)
            response = self._round_trip(connection, method, self._path + path, headers, body, deadline, stop)
        except DynamoError as failure:
            if failure.code == "aborted":
                raise
            # The idle connections are probably dead too, for example after a restart or a firewall timeout.
            self.close_idle()
            self._back_off()
            raise
        self.failures = 0
        self._clock.observe(response)
        is_unchanged = response.status == 304 and "If-None-Match" in headers
        is_range = path.startswith("/v1/items/") and path.count("/") == 4
        if is_unchanged or response.status == (200 if method in ("GET", "POST") or is_range else 204):
            return response
        error = self._parse_error(response)
        if error.code == "no_ring":
            self._back_off()
        raise error

    def close_idle(self) -> None:
        while (connection := self._take_idle()) is not None:
            connection.close()

    def _back_off(self) -> None:
        self.failures += 1
        self.backoff_until = time.monotonic() + min(10, 0.1 * 2 ** min(self.failures, 10))

    def _take_idle(self) -> http.client.HTTPConnection | None:
        try:
            # Pools are per process, because a forked child sharing a connection could read its parent's responses.
            return self._idle.setdefault(os.getpid(), []).pop()
        except IndexError:
            return None

    def _connect(self, timeout: float) -> http.client.HTTPConnection:
        context = None if self._ca is None else self._ca.context()
        connection = (
            http.client.HTTPSConnection(self._host, self._port, timeout=timeout, context=context)
            if self._is_secure else http.client.HTTPConnection(self._host, self._port, timeout=timeout)
        )
        try:
            connection.connect()
        except OSError as error:
            code = "timeout" if isinstance(error, TimeoutError) else "unreachable"
            raise DynamoError(f"cannot connect to {self._address}: {error}", code, retriable=True) from error
        return connection

    def _round_trip(self, connection: http.client.HTTPConnection, method: str, path: str, headers: Mapping[str, str],
                    body: bytes | None, deadline: float, stop: Stop | None) -> Response:
        socket = connection.sock
        is_complete = False
        try:
            with nullcontext() if stop is None else stop.interrupting(socket):
                socket.settimeout(max(0.001, deadline - time.monotonic()))
                try:
                    connection.request(method, path, body, headers)
                except (BrokenPipeError, ConnectionResetError):
                    pass  # The node may have rejected the request before reading the body, so read its response.
                response = connection.getresponse()
                chunks = []
                while not response.isclosed():
                    socket.settimeout(max(0.001, deadline - time.monotonic()))
                    chunks.append(response.read(65536))
                if response.length:
                    raise ConnectionResetError("the response was truncated")
            is_complete = True
        except (OSError, http.client.HTTPException) as error:
            code = "timeout" if isinstance(error, TimeoutError) else "connection_lost"
            message = f"no response from {self._address}: {error!r}"
            raise DynamoError(message, code, maybe_applied=True, retriable=True) from error
        finally:
            if not is_complete:
                connection.close()
        if connection.sock is not None:
            self._idle.setdefault(os.getpid(), []).append(connection)
        return Response(response.status, response.headers, b"".join(chunks), self)

    def _parse_error(self, response: Response) -> DynamoError:
        status, headers = response.status, response.headers
        try:
            fields = json.loads(response.body)["error"]
            message, code = str(fields["message"]), str(fields["code"])
            maybe_applied = bool(fields.get("maybeApplied", False))
        except (ValueError, LookupError, TypeError):
            message = f"{self._address} returned status {status} without an error body; is it a DynamoKV node?"
            code = "server_error" if status >= 500 else "invalid_response"
            # A proxy may have returned this error after the node applied the write.
            maybe_applied = status >= 500
        header = headers.get("Retry-After", "")
        retry_after = float(header) if header.isdecimal() else 0
        retriable = status == 429 or status >= 500 or code == "stamp_refused"
        context = headers.get("X-Dynamo-Context")
        etag = headers.get("ETag") if code == "precondition_failed" else None
        return DynamoError(message, code, status, maybe_applied, retriable, retry_after, context=context, etag=etag)

from __future__ import annotations

import http.client
import json
import os
import ssl
import time
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import urlsplit

from ._error import DynamoError


@dataclass(frozen=True)
class Answer:
    status: int
    headers: http.client.HTTPMessage
    body: bytes


class Endpoint:
    """One address, with the connections to it that nobody uses at the moment."""

    def __init__(self, address: str, trust: ssl.SSLContext | None) -> None:
        url = urlsplit(address if "://" in address else f"http://{address}")
        if url.scheme not in ("http", "https") or not url.hostname or url.query or url.username:
            raise DynamoError(f"write an endpoint as http://host:port, not {address!r}", "invalid_argument")
        self._address = address
        self._is_secure, self._trust = url.scheme == "https", trust
        self._host, self._port, self._path = url.hostname, url.port, url.path.rstrip("/")
        self._idle: dict[int, list[http.client.HTTPConnection]] = {}
        self.failures = 0
        self.rests_until = 0.0

    def ask(self, method: str, path: str, headers: Mapping[str, str], body: bytes | None,
            timeout: float) -> Answer:
        """Raises DynamoError if the answer is an error, or if there is none."""
        try:
            answer = self._exchange(method, self._path + path, headers, body, time.monotonic() + timeout)
        except DynamoError:
            # Mostly the idle connections are dead too: after a restart, or if a firewall has forgotten them.
            self.hang_up()
            self._rest()
            raise
        self.failures = 0
        if answer.status == (200 if method in ("GET", "POST") else 204):
            return answer
        error = self._error_of(answer)
        if error.code == "no_ring":
            self._rest()
        raise error

    def hang_up(self) -> None:
        while (connection := self._take_idle()) is not None:
            connection.close()

    def _rest(self) -> None:
        self.failures += 1
        self.rests_until = time.monotonic() + min(10, 0.1 * 2 ** min(self.failures, 10))

    def _take_idle(self) -> http.client.HTTPConnection | None:
        try:
            # If a forked process used its parent's connections, each would read the other's answers.
            return self._idle.setdefault(os.getpid(), []).pop()
        except IndexError:
            return None

    def _connect(self, timeout: float) -> http.client.HTTPConnection:
        connection = (
            http.client.HTTPSConnection(self._host, self._port, timeout=timeout, context=self._trust)
            if self._is_secure else http.client.HTTPConnection(self._host, self._port, timeout=timeout)
        )
        try:
            connection.connect()
        except OSError as error:
            code = "timeout" if isinstance(error, TimeoutError) else "unreachable"
            raise DynamoError(f"cannot connect to {self._address}: {error}", code, retriable=True) from error
        return connection

    def _exchange(self, method: str, path: str, headers: Mapping[str, str], body: bytes | None,
                  ends: float) -> Answer:
        connection = self._take_idle() or self._connect(max(0.001, ends - time.monotonic()))
        socket = connection.sock
        is_whole = False
        try:
            socket.settimeout(max(0.001, ends - time.monotonic()))
            try:
                connection.request(method, path, body, headers)
            except (BrokenPipeError, ConnectionResetError):
                pass  # The node may have refused the request before the body had left. Its answer says why.
            response = connection.getresponse()
            pieces = []
            while not response.isclosed():
                socket.settimeout(max(0.001, ends - time.monotonic()))
                pieces.append(response.read(65536))
            if response.length:
                raise ConnectionResetError("the answer was cut short")
            is_whole = True
        except (OSError, http.client.HTTPException) as error:
            code = "timeout" if isinstance(error, TimeoutError) else "connection_lost"
            message = f"{self._address} did not answer: {error!r}"
            raise DynamoError(message, code, maybe_applied=True, retriable=True) from error
        finally:
            if not is_whole:
                connection.close()
        if connection.sock is not None:
            self._idle.setdefault(os.getpid(), []).append(connection)
        return Answer(response.status, response.headers, b"".join(pieces))

    def _error_of(self, answer: Answer) -> DynamoError:
        status, headers = answer.status, answer.headers
        try:
            fields = json.loads(answer.body)["error"]
            message, code = str(fields["message"]), str(fields["code"])
            maybe_applied = bool(fields.get("maybeApplied", False))
        except (ValueError, LookupError, TypeError):
            message = f"{self._address} answered {status} without an explanation: is it a DynamoKV node?"
            code = "server_error" if status >= 500 else "invalid_response"
            # A proxy may have sent it after the node took the write.
            maybe_applied = status >= 500
        wait = headers.get("Retry-After", "")
        retry_after = float(wait) if wait.isdecimal() else 0
        retriable = status == 429 or status >= 500
        context = headers.get("X-Dynamo-Context")
        return DynamoError(message, code, status, maybe_applied, retriable, retry_after, context=context)

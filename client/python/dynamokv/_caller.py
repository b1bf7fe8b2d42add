"""Turns a call into a bounded series of attempts, by the rules of docs/clients.md."""

import base64
import json
import random
import threading
import time
import uuid
import weakref
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from ._clock import ClusterClock
from ._endpoints import Endpoint, EndpointPool, parse_endpoints
from ._error import DynamoError
from ._options import ClientOptions, check_options
from ._queue import CallQueue
from ._router import Route, Router, may_route
from ._runtime import CaFile, Request, Response, Runtime, Stop, Watchdog

MIN_ATTEMPT_S = 0.05
# An attempt gets most of a shorter time. Half is often too little for a busy node, and a timeout costs a connection.
_SHORT_ATTEMPT_S = 1.0
_MAX_RETRY_TOKENS = 200.0
# A node that cannot serve closes the connection, so a load balancer may pick another node. These retries count as one,
# so that enough retries and tokens are left to wait out a short outage of all nodes.
_QUICK_RETRIES = 3
_MAX_RESTAMPS = 3  # how often a call corrects the clock and sends a refused write again
_MAX_TIME_REQUESTS = 2
_MAX_WALL_STAMPS = 10_000
_CALL_CHECK_S = 0.15  # how often a pending attempt checks whether its endpoint is frozen
_WATCH_CHECK_S = 1.0


@dataclass(frozen=True)
class Call:
    method: str
    path: str
    query: Mapping[str, object]
    """Parameters that are None are omitted. The others must not need escaping."""
    options: Mapping[str, Any]
    """The application's options. `timeout`, `request_id`, `attempt` and `first_sent_ms` are taken from here."""
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes | None = None
    expected: tuple[int, ...] = (200,)
    wait: float = 0
    """For a watch, how long the node may wait for a change. Each attempt gets this much more time."""
    preferred: Endpoint | None = None
    is_paced: bool = True
    is_stamped_anew: bool = False
    """For a renewal or a range delete, which no key remembers: every attempt is a first one, with its own stamp."""


@dataclass(frozen=True)
class Result(Response):
    endpoint: Endpoint
    request_id: str
    first_sent_ms: int | None
    maybe_applied_before: bool
    """Whether an earlier attempt of the same call may have been applied."""


class RetryBudget:
    """A token bucket, which prevents a retry storm when the whole cluster is failing."""

    def __init__(self) -> None:
        self._tokens = _MAX_RETRY_TOKENS

    def call_started(self) -> None:
        self._tokens = min(_MAX_RETRY_TOKENS, self._tokens + 0.1)

    def take(self) -> bool:
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True

    def refund(self) -> None:
        self._tokens = min(_MAX_RETRY_TOKENS, self._tokens + 1)


def backoff(retry: int) -> float:
    return random.random() * min(1, 0.02 * 2.0 ** min(retry, 10))


class Caller:
    def __init__(self, endpoints: str | Iterable[str], create_runtime: Callable[[CaFile | None], Runtime],
                 given: Mapping[str, Any]) -> None:
        options = check_options("DynamoClient", ClientOptions, given)
        self.runtime = create_runtime(CaFile(options["ca_file"]) if "ca_file" in options else None)
        self.timeout: float = options.get("timeout", 5)
        self.retries: int = options.get("retries", 4)
        headers = options.get("headers", {})
        self._headers: Callable[[], Mapping[str, str]] = headers if callable(headers) else dict(headers).copy
        self._user, self._password = options.get("user"), options.get("password", "")
        # The Authorization headers with the current and the previous password.
        self._credentials: list[dict[str, str]] = []
        # The password is read now, because the first call may come after a change that the nodes do not know yet.
        self._auth_headers()
        urls = [endpoints] if isinstance(endpoints, str) else list(endpoints)
        configured = parse_endpoints(urls, has_ca="ca_file" in options)
        self._pool = EndpointPool(configured, self.runtime, self._probe_headers)
        self._router: Router | None = None
        if options.get("routing") and self.retries > 0 and may_route(configured, self._user is not None):
            self._router = Router(configured, self.runtime, self._probe_headers,
                                  lambda: self.call(Call("GET", "/v1/ring", {}, {}), Stop()))
        self._create_another: Callable[[], Caller] = partial(Caller, urls, create_runtime, given)
        self._clock = ClusterClock()
        # By request ID, the stamps of writes that failed before any node had reported the cluster time.
        self._wall_stamps: dict[str, int] = {}
        # Watches have their own budget, because when a node fails they all retry at once, and would leave no retries
        # for writes.
        self.budget, self._background_budget = RetryBudget(), RetryBudget()
        self._queue, self._lease_queue = CallQueue(self.runtime), CallQueue(self.runtime)
        self._stops: weakref.WeakSet[Stop] = weakref.WeakSet()
        self._stops_lock = threading.RLock()
        self._is_closed = False

    def clone(self) -> Caller:
        """Returns an open caller with the same options, which also knows the previous password."""
        clone = self._create_another()
        clone._credentials = self._credentials
        return clone

    def create_stop(self) -> Stop:
        """Returns a Stop that is also set when the client is closed."""
        stop = Stop()
        with self._stops_lock:
            self._stops.add(stop)
        return stop

    async def close(self) -> None:
        self._is_closed = True
        with self._stops_lock:
            for stop in self._stops:
                stop.set()
        # The queued calls then find that the client is closed.
        self._queue.admit_all()
        self._lease_queue.admit_all()
        await self.runtime.close()

    async def call(self, call: Call, stop: Stop | None = None) -> Result:
        """Only watches, leases and the router pass a `stop`. They neither wait for other calls nor use up their retries."""
        if stop is None:
            return await self._call_in_turn(self._queue, call, Stop(), self.budget)
        call = replace(call, is_paced=False)
        if call.method == "GET":
            return await self._call(call, stop, self._background_budget)
        return await self._call_in_turn(self._lease_queue, call, stop, self._background_budget)

    async def _call_in_turn(self, queue: CallQueue, call: Call, stop: Stop, budget: RetryBudget) -> Result:
        with queue.ticket(call.method, call.path) as ticket:
            try:
                await queue.wait(ticket)
            except DynamoError as busy:
                # The application may repeat the call with these, and may have done so before.
                busy.request_id = call.options.get("request_id") or str(uuid.uuid4())
                busy.first_sent_ms = call.options.get("first_sent_ms")
                busy.maybe_applied = call.options.get("attempt", 1) > 1
                raise
            return await self._call(call, stop, budget)

    async def _call(self, call: Call, stop: Stop, budget: RetryBudget) -> Result:
        """All attempts share one request ID, so a write is applied only once.

        They also share a stamp, the cluster time at which the first was sent. It tells a node whether the key's request
        log would still show an earlier attempt. The stamp may be renewed only while no node can have executed one.
        """
        attempt, first_sent_ms = call.options.get("attempt", 1), call.options.get("first_sent_ms")
        request_id = call.options.get("request_id") or str(uuid.uuid4())
        # The earlier attempts of a write that the application repeats may have been applied, however this call ends.
        maybe_applied = attempt > 1
        if self._is_closed:
            raise DynamoError("the client is closed", "aborted", maybe_applied=maybe_applied, request_id=request_id,
                              first_sent_ms=first_sent_ms)
        timeout = call.options.get("timeout", self.timeout)
        deadline = time.monotonic() + timeout
        # An attempt with less time would only replace the last real error with a timeout.
        last_start = deadline - min(MIN_ATTEMPT_S, timeout / 10)
        headers = {**call.headers, "X-Dynamo-Request-Id": request_id}
        is_write = call.method in ("PUT", "DELETE", "POST")
        tried: list[Endpoint] = []
        # The endpoints of the node errors that were retried, and whether the retry took a token.
        node_errors: list[tuple[Endpoint, bool]] = []
        response_error: DynamoError | None = None
        context: str | None = None
        budget.call_started()
        chooses_stamp = (is_write or call.is_stamped_anew) and first_sent_ms is None
        wall_ms = first_sent_ms if self._wall_stamps.get(request_id) == first_sent_ms else None
        restamps = quick_retries = 0
        # Watches and leases, which have the other budget, are not routed.
        router = self._router if budget is self.budget else None
        while True:
            route = router.route(call.method, call.path, call.query, call.headers) if router else None
            router = None  # only the first attempt is routed
            endpoint = route.endpoint if route else self._pool.pick(call.preferred, tried)
            is_sent = False
            try:
                if chooses_stamp and attempt == 1:
                    await self._learn_time(endpoint, route, tried, deadline, stop)
                    first_sent_ms = self._clock.now_ms()
                elif wall_ms is not None:
                    await self._learn_time(endpoint, route, tried, deadline, stop)
                    first_sent_ms, wall_ms = self._clock.from_wall_ms(wall_ms), None
                if first_sent_ms is not None:
                    headers["X-Dynamo-First-Sent-Ms"] = str(first_sent_ms)
                if is_write and attempt > 1:
                    headers["X-Dynamo-Attempt"] = str(attempt)
                is_sent = True
                response = await self._attempt(replace(call, headers=headers), endpoint, route, tried, deadline, stop)
                _blame(node_errors, endpoint, budget)
                return Result(response.status, response.headers, response.body, endpoint, request_id, first_sent_ms,
                              maybe_applied)
            except DynamoError as error:
                is_refused = error.code == "stamp_refused"
                may_restamp = chooses_stamp and attempt == 1 and time.monotonic() < last_start
                if is_refused and may_restamp and restamps < _MAX_RESTAMPS:
                    restamps += 1
                    continue
                if error.status is not None and not error.retriable:
                    _blame(node_errors, endpoint, budget)
                # Only an attempt that may have been applied counts. A key remembers a limited number of retries, so
                # needless ones would make it forget those whose first attempt is on a node that is cut off.
                if is_sent and error.maybe_applied and not call.is_stamped_anew:
                    attempt += 1
                # Every attempt has the same size, and a failed condition is final even for those still in flight. The
                # exception is `if_new`, which each node checks on its own, and whose error has no ETag.
                may_remain = error.etag is None and error.code not in ("value_too_large", "batch_too_large")
                maybe_applied = may_remain and (maybe_applied or (error.maybe_applied and is_write and is_sent))
                context = error.context or context
                error.maybe_applied, error.context = maybe_applied, context
                error.request_id, error.first_sent_ms = request_id, first_sent_ms
                falls_back = route is not None and route.record(error) and time.monotonic() < last_start
                if falls_back and (error.code != "overloaded" or budget.take()):
                    continue
                may_be_repeated = not is_sent and first_sent_ms is None and not call.is_stamped_anew
                if may_be_repeated and len(self._wall_stamps) < _MAX_WALL_STAMPS:
                    # Stamp the unsent write, because a busy key could refuse a repetition without a stamp. The wall
                    # clock may be far off, so the repetition converts this stamp to cluster time.
                    error.first_sent_ms = self._wall_stamps[request_id] = int(time.time() * 1000)
                is_final = not error.retriable or is_refused or len(tried) >= self.retries
                is_quick = len(self._pool.endpoints) == 1 and _is_node_error(error) and quick_retries < _QUICK_RETRIES
                quick_retries += is_quick
                counts = not is_quick or quick_retries == 1
                if counts:
                    tried.append(endpoint)
                if error.status is not None:
                    response_error = error
                has_untried = len(set(tried)) < len(self._pool.endpoints)
                delay = _retry_delay(error, len(tried) - 1, has_untried, is_quick)
                # The retry of a call that has tried an endpoint after its cooldown needs no token. Otherwise that call
                # would fail whenever others have spent the budget, for example on a `pr` that no node can reach.
                is_free = not counts or _is_unavailable(error) or (
                    _is_node_error(error) and self._pool.is_singled_out(endpoint, tried))
                if is_final or time.monotonic() + delay >= last_start or not (is_free or budget.take()):
                    if error.code != "unreachable" or response_error is None:
                        if len(set(tried)) > 1:
                            error.message += f" (after {len(tried)} attempts on {len(set(tried))} nodes)"
                        raise
                    # An error response from one node is more informative than another node being unreachable.
                    response_error.maybe_applied, response_error.context = maybe_applied, context
                    response_error.first_sent_ms = error.first_sent_ms
                    raise response_error from error
                if _is_node_error(error) and not _is_unavailable(error):
                    node_errors.append((endpoint, not is_free))
            finally:
                if route is not None:
                    route.release()
            await self.runtime.sleep(delay, stop)

    async def _learn_time(self, endpoint: Endpoint, route: Route | None, tried: Sequence[Endpoint], deadline: float,
                          stop: Stop) -> None:
        """Fetches the cluster time from the endpoint that is about to get the write, so it fails only if that would.

        If the request is refused, as by a proxy, the write goes ahead, and its response has the time.
        """
        try:
            for _ in range(_MAX_TIME_REQUESTS):
                if self._clock.needs_sample():
                    await self._attempt(Call("GET", "/v1/time", {}, {}), endpoint, route, tried, deadline, stop)
        except DynamoError as error:
            if error.retriable or error.status is None:
                raise

    async def _attempt(self, call: Call, endpoint: Endpoint, route: Route | None, tried: Sequence[Endpoint],
                       deadline: float, stop: Stop) -> Response:
        timeout = max(0.001, deadline - time.monotonic())
        watchdog = None
        if len(tried) < self.retries:
            if route is not None or not self._pool.is_last_responsive(endpoint):
                # Leave time for a retry: a request can be stuck on a node that answers probes, or behind a proxy.
                timeout = max(min(timeout, MIN_ATTEMPT_S), min(timeout * 0.75, _SHORT_ATTEMPT_S), timeout / 2)
            interval = _WATCH_CHECK_S if call.wait else _CALL_CHECK_S
            watchdog = Watchdog(interval, partial(self._pool.is_frozen, endpoint, tried, interval))
        # Give the node a slightly shorter timeout, so that its error response arrives in time.
        parameters = {**call.query, "timeout_ms": max(1, int(950 * timeout))}
        query = "&".join(f"{name}={'true' if value is True else value}" for name, value in parameters.items()
                         if value is not None and value is not False)
        headers = {**self._headers(), **call.headers, **(route.headers if route else {})}
        sent_at = time.monotonic()
        end = sent_at + timeout + call.wait
        try:
            for credentials in self._auth_headers():
                response = await self.runtime.send(Request(
                    endpoint.url, call.method, f"{endpoint.url.path}{call.path}?{query}", credentials | headers,
                    call.body, max(0.001, end - time.monotonic()), stop, watchdog, is_paced=call.is_paced))
                if response.status != 401:
                    break
        except DynamoError as failure:
            if failure.retriable:
                endpoint.mark_down(is_silent=failure.code == "timeout")
            raise
        if (cluster_ms := response.headers.get("x-dynamo-time-ms", "")).isdecimal():
            self._clock.record(int(cluster_ms), sent_at)
        error = None if response.status in call.expected else _parse_error(response, endpoint)
        if error is not None and _is_unavailable(error):
            endpoint.mark_down()
        elif call.path == "/v1/time" if error is None else _is_node_error(error):
            endpoint.mark_responsive()  # a node that has lost its peers still tells the time
        else:
            endpoint.mark_up()
        if error is not None:
            raise error
        return response

    def _probe_headers(self) -> dict[str, str]:
        return {**self._auth_headers()[0], **self._headers()}

    def _auth_headers(self) -> list[dict[str, str]]:
        """Returns the headers with the current password, followed by those with the previous one, if any."""
        if self._user is None:
            return [{}]
        password = self._password if isinstance(self._password, str) else self._password()
        current = {"Authorization": "Basic " + base64.b64encode(f"{self._user}:{password}".encode()).decode()}
        credentials = self._credentials
        if credentials[:1] != [current]:
            credentials = self._credentials = [current, *credentials[:1]]
        return credentials


def _retry_delay(error: DynamoError, retry: int, has_untried: bool, is_quick: bool) -> float:
    """In seconds. Retry-After applies only when the retry must go to the same node."""
    if has_untried and _is_unavailable(error):
        return 0
    return backoff(retry) if has_untried or is_quick else max(backoff(retry), error.retry_after)


def _is_unavailable(error: DynamoError) -> bool:
    """Whether nothing listens, or the node is not in a ring. Such an attempt puts no load on the cluster."""
    return error.code in ("unreachable", "no_ring")


def _is_node_error(error: DynamoError) -> bool:
    """Whether the error may be that of one node, such as one without peers, and not of the whole cluster."""
    return (error.status or 0) >= 500 and error.code != "overloaded"


def _blame(node_errors: Iterable[tuple[Endpoint, bool]], served_by: Endpoint, budget: RetryBudget) -> None:
    """A call has been served, so its earlier errors were those of single nodes. Those are avoided, and cost no tokens.

    Otherwise a node that has lost its peers would keep its share of the calls, whose retries would exhaust the budget.
    """
    for endpoint, took_token in node_errors:
        if endpoint is not served_by:
            endpoint.mark_down()
        if took_token:
            budget.refund()


def _parse_error(response: Response, endpoint: Endpoint) -> DynamoError:
    status, headers = response.status, response.headers
    # A proxy may have returned its error after the node applied the write. Some use the same JSON, without maybeApplied.
    maybe_applied = status >= 500
    try:
        fields = json.loads(response.body)["error"]
        message, code = str(fields["message"]), str(fields["code"])
        maybe_applied = bool(fields.get("maybeApplied", maybe_applied))
    except (ValueError, LookupError, TypeError):
        message = f"{endpoint.url.geturl()} returned status {status} without an error body; is it a DynamoKV node?"
        code = "server_error" if status >= 500 else "invalid_response"
    header = headers.get("retry-after", "")
    retry_after = float(header) if header.isdecimal() else 0
    retriable = status == 429 or status >= 500 or code == "stamp_refused"
    context = headers.get("x-dynamo-context")
    etag = headers.get("etag") if code == "precondition_failed" else None
    return DynamoError(message, code, status, maybe_applied, retriable, retry_after, context=context, etag=etag)

"""Runs one case of WATCH or INCRBYFLOAT, with a client for each node in the arguments."""

import contextlib
import logging
import sys
from concurrent.futures import ThreadPoolExecutor

import pybreaker
import redis

case, *addresses = sys.argv[1:]
clients = [redis.from_url(f"redis://{address}") for address in addresses]
logging.basicConfig(stream=sys.stdout)


def circuit_breaker():
    """Prints how many of 20 calls reach a failing service, and the state that each client then sees."""
    storages = [pybreaker.CircuitRedisStorage(pybreaker.STATE_CLOSED, client) for client in clients]
    breakers = [pybreaker.CircuitBreaker(fail_max=2, state_storage=storage) for storage in storages]
    calls = []

    def fail():
        calls.append(None)
        raise TimeoutError

    for i in range(20):
        with contextlib.suppress(TimeoutError, pybreaker.CircuitBreakerError):
            breakers[i % len(breakers)].call(fail)
    print(len(calls), *(breaker.current_state for breaker in breakers))


def optimistic_counter():
    """Prints a counter that 60 concurrent transactions have each read, and set to one more."""

    def increment(pipe):
        count = int(pipe.get("count") or 0)
        pipe.multi()
        pipe.set("count", count + 1)

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(lambda i: clients[i % len(clients)].transaction(increment, "count"), range(60)))
    print(int(clients[0].get("count")))


def shared_spend():
    """Sends the commands of LiteLLM's `async_increment` 60 times. Prints the total, and whether it expires."""

    def spend(i):
        client = clients[i % len(clients)]
        _, ttl = client.pipeline(transaction=False).incrbyfloat("spend", 0.25).ttl("spend").execute()
        if ttl == -1:
            client.expire("spend", 600)

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(spend, range(60)))
    print(clients[0].get("spend").decode(), clients[0].ttl("spend") > 0)


globals()[case]()

"""Sends loads through the Python client with asyncio. bench/callers.ts describes its input and output."""

import asyncio
import json
import random
import sys
import time
from collections.abc import Awaitable

from dynamokv import AsyncDynamoClient, DynamoError, Entry

type Call = tuple[int, int, int, bool]


def new_client() -> AsyncDynamoClient:
    return AsyncDynamoClient(sys.argv[1].split(","), ca_file=sys.argv[2] if len(sys.argv) > 2 else None)


def now_us() -> int:
    return time.monotonic_ns() // 1000


async def timed(start_us: int, due_us: int, call: Awaitable[Entry]) -> Call:
    lag_us = now_us() - start_us - due_us
    try:
        succeeded = len((await call).siblings) > 0
    except (DynamoError, TimeoutError):
        succeeded = False
    return due_us, lag_us, now_us() - start_us - due_us, succeeded


async def loop(client: AsyncDynamoClient, mode: str, prefix: str, *numbers: str) -> list[Call]:
    keys, value_bytes, in_flight, max_calls, max_ms = map(int, numbers)
    value, start_us = random.randbytes(value_bytes), now_us()
    calls: list[Call] = []

    async def work() -> None:
        while len(calls) < max_calls and now_us() - start_us < 1000 * max_ms:
            key = f"{prefix}-{random.randint(1, keys)}"
            call = client.get("bench", key) if mode == "get" else client.put("bench", key, value)
            calls.append(await timed(start_us, now_us() - start_us, call))

    await asyncio.gather(*(work() for _ in range(in_flight)))
    return calls


async def offer(prefix: str, deadline_ms: str, *schedule: str) -> list[Call]:
    clients = [new_client() for _ in range(4)]
    value, start_us = random.randbytes(1024), now_us()
    tasks = []
    for i, due_us in enumerate(map(int, schedule)):
        # A program that is behind its schedule must still read its responses.
        if start_us + due_us > now_us() or i % 64 == 0:
            await asyncio.sleep((start_us + due_us - now_us()) / 1e6)
        put = clients[i % len(clients)].put_blind("bench", f"{prefix}{i}", value)
        tasks.append(asyncio.create_task(timed(start_us, due_us, asyncio.wait_for(put, int(deadline_ms) / 1000 or None))))
    calls = await asyncio.gather(*tasks)
    for client in clients:
        await client.close()
    return calls


async def main() -> None:
    shared = new_client()
    while line := await asyncio.to_thread(sys.stdin.readline):
        command, *words = line.split()
        before_ns = time.process_time_ns()
        calls = await (loop(shared, *words) if command == "loop" else offer(*words))
        print(json.dumps([(time.process_time_ns() - before_ns) // 1000, calls]), flush=True)
    await shared.close()


asyncio.run(main())

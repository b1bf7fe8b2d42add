"""Puts values through the Python client with asyncio. bench/overload/callers.ts describes its input and output."""

import asyncio
import sys
import time

from dynamokv import AsyncDynamoClient, DynamoError

ENDPOINTS, CA_FILE, PREFIX, DEADLINE_MS = sys.argv[1:]
VALUE = bytes(1024)


def new_client() -> AsyncDynamoClient:
    return AsyncDynamoClient(ENDPOINTS.split(","), ca_file=CA_FILE)


async def put(client: AsyncDynamoClient, key: str, due: float) -> str:
    lag = time.monotonic() - due
    try:
        await asyncio.wait_for(client.put_blind("bench", key, VALUE), int(DEADLINE_MS) / 1000 or None)
        succeeded = "true"
    except (DynamoError, TimeoutError):
        succeeded = "false"
    return f"{lag * 1e6:.0f} {(time.monotonic() - due) * 1e6:.0f} {succeeded}"


async def main() -> None:
    print("ready", flush=True)
    schedule = [int(due_us) / 1e6 for due_us in sys.stdin.read().split()]
    clients = [new_client() for _ in range(4)]
    results = []
    start = time.monotonic()
    for i, offset in enumerate(schedule):
        # A program that is behind its schedule must still read its responses.
        if start + offset > time.monotonic() or i % 64 == 0:
            await asyncio.sleep(start + offset - time.monotonic())
        results.append(asyncio.create_task(put(clients[i % len(clients)], f"{PREFIX}{i}", start + offset)))
    print("\n".join(await asyncio.gather(*results)))
    for client in clients:
        await client.close()


asyncio.run(main())

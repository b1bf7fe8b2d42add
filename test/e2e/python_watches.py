"""Stops watches that are waiting for a change. Takes a node's URL, and hangs if one does not stop."""

import asyncio
import sys
import threading

from dynamokv import AsyncDynamoClient, DynamoClient, _watch

# Otherwise a watch would also notice at the end of its request that it was closed.
_watch._WAIT_S = 60
client = DynamoClient(sys.argv[1], timeout=20)

watch = client.watch("config", "idle")
next(watch)
threading.Timer(0.2, watch.close).start()
assert list(watch) == []
assert not client.get("config", "idle")

pages = client.items("config", "idle").watch_range()
next(pages)
threading.Timer(0.2, client.close).start()
assert list(pages) == []
assert list(client.watch("config", "idle")) == []


async def main():
    client, later = AsyncDynamoClient(sys.argv[1], timeout=20), asyncio.get_running_loop().call_later

    async def follow(watch):
        return [state async for state in watch]

    watches = [client.watch("config", "idle") for _ in range(3)]
    for watch in watches:
        await anext(watch)
    closed, canceled, abandoned = (asyncio.create_task(follow(watch)) for watch in watches)
    later(0.2, watches[0].close)
    later(0.2, canceled.cancel)
    await asyncio.wait([closed, canceled])
    assert closed.result() == [] and canceled.cancelled() and not abandoned.done()
    await client.close()
    assert await abandoned == []
    assert asyncio.all_tasks() == {asyncio.current_task()}


asyncio.run(main())

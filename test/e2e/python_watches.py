"""Stops watches that are waiting for a change. Takes a node's URL, and hangs if one does not stop."""

import asyncio
import sys
import threading

import dynamokv
from dynamokv import DynamoClient

# Otherwise a watch would also notice at the end of its request that it was closed.
dynamokv._WAIT_S = 60
client = DynamoClient(sys.argv[1], timeout=20)

watch = client.watch("config", "idle")
next(watch)
threading.Timer(0.2, watch.close).start()
assert list(watch) == []
assert not client.get("config", "idle")


async def follow():
    async for snapshot in client.document("config.doc", "followed").watch():
        if snapshot.value is None:
            await asyncio.to_thread(client.document("config.doc", "followed").increment, "n")
        else:
            asyncio.get_running_loop().call_later(0.2, asyncio.current_task().cancel)


async def main():
    task = asyncio.create_task(follow())
    await asyncio.wait([task])
    assert task.cancelled()
    pages = client.items("config", "idle").watch_range()
    next(pages)
    asyncio.get_running_loop().call_later(0.2, client.close)
    assert await asyncio.to_thread(list, pages) == []


asyncio.run(main())
assert list(client.watch("config", "idle")) == []

# A watch whose task is never canceled must not keep the process from exiting.
abandoned = DynamoClient(sys.argv[1], timeout=20).watch("config", "idle")
next(abandoned)
loop = asyncio.new_event_loop()
loop.run_until_complete(asyncio.wait([loop.create_task(abandoned.__anext__())], timeout=0.2))

"""Follows the change feed of an empty bucket, and prints its last cursor.

Takes "threads" or "asyncio", the nodes' URLs, and the bucket. Given a cursor too, it prints the error of resuming there.
"""

import asyncio
import sys
import threading

from dynamokv import AsyncDynamoClient, DynamoClient, DynamoError, _watch

kind, endpoints, bucket, *cursor = sys.argv[1:]
# A feed that misses a change, or its own closing, then hangs.
_watch._WAIT_S = 60
writer = DynamoClient(endpoints.split(","), timeout=20).bucket(bucket)
client = (DynamoClient if kind == "threads" else AsyncDynamoClient)(endpoints.split(","), timeout=20)


async def next_page(feed):
    return next(feed, None) if kind == "threads" else await anext(feed, None)


async def read_until(feed, is_done):
    """Returns the latest entry of each reported name, and the last page."""
    entries = {}
    while True:
        page = await next_page(feed)
        entries.update({(entry.key, entry.sort): entry for entry in page.records})
        if is_done(entries, page):
            return entries, page


async def error_of(feed):
    try:
        await read_until(feed, lambda *_: False)
    except DynamoError as error:
        return error.code


async def follow():
    assert await error_of(client.changes("without-feed")) == "changes_not_enabled"
    names = {("a/b", None): "plain", (b"\xff", "1"): "item"}
    writer.put("a/b", "plain", w=3)
    writer.put((b"\xff", "1"), "item", w=3)

    feed = client.changes(bucket, limit=1)
    first = await next_page(feed)
    assert (first.records, first.more, first.caught_up) == ([], True, False), first
    entries, page = await read_until(feed, lambda _, page: page.caught_up or len(page.records) > 1)
    assert {name: entry.value for name, entry in entries.items()} == names and not page.more, entries

    recent = client.bucket(bucket).changes(start="now", values=False)
    if kind == "asyncio":
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})
    # The feed has started, although its loop has not.
    writer.put("new", "v", ttl=600, w=3)
    entries, _ = await read_until(recent, lambda entries, _: entries)
    [entry] = entries.values()
    assert entry.key == "new" and entry.current.expires and "new" in repr(entry), entry
    try:
        raise AssertionError(f"an omitted value reads as {entry.value!r}")
    except DynamoError as error:
        assert error.code == "invalid_argument", error

    writer.delete("a/b", w=3)
    resumed = client.changes(bucket, after=page.next)
    entries, page = await read_until(resumed, lambda _, page: page.caught_up)
    assert not entries["a/b", None] and entries["new", None].value == "v" and len(entries) == 2, entries

    threading.Timer(0.2, resumed.close).start()
    while await next_page(resumed):
        pass
    return page.next


async def main():
    try:
        print(await (error_of(client.changes(bucket, after=cursor[0])) if cursor else follow()))
    finally:
        if kind == "asyncio":
            await client.close()


asyncio.run(main())

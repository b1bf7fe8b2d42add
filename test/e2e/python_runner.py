"""Runs the test cases in `cases.json` with the Python client.

Reads one CaseJob (see `client-case.ts`) per line from standard input, and prints one line of JSON for each: null
on success, or the traceback. The arguments are the directory that contains the client package, and "threads" or "asyncio".
"""

import asyncio
import inspect
import json
import queue
import re
import signal
import sys
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone

sys.path.insert(0, sys.argv[1])

from dynamokv import AsyncDynamoClient, DynamoClient, DynamoError, Entry, Operation, Sibling  # noqa: E402

clients = {}
leases = {}
FUNCTIONS = {"increment": lambda n: (n or 0) + 1, "identity": lambda value: value, "slip": lambda items: items.pop()}
loop = None


class Awaiting:
    """Lets the steps use an object of the asyncio client, whose event loop runs in another thread."""

    def __init__(self, inner):
        self._inner = inner

    def __getattr__(self, name):
        member = getattr(self._inner, name)
        return (lambda *args, **options: self._wait(member(*args, **options))) if callable(member) else member

    def __iter__(self):
        return self

    def __next__(self):
        try:
            return self._wait(anext(self._inner))
        except StopAsyncIteration:
            raise StopIteration from None

    def _wait(self, result):
        async def resolve(awaitable):
            return await awaitable

        if inspect.isawaitable(result):
            result = asyncio.run_coroutine_threadsafe(resolve(result), loop).result()
        return Awaiting(result) if type(result).__name__.lower().startswith("async") else result


if sys.argv[2] == "asyncio":
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()


def connect(endpoints, **options):
    return DynamoClient(endpoints, **options) if loop is None else Awaiting(AsyncDynamoClient(endpoints, **options))


def run(job):
    endpoints = tuple(job["endpoints"])
    client = clients.setdefault(endpoints, connect(endpoints, timeout=job["timeoutMs"] / 1000))
    saved = {}
    entry = retry = None
    for step in job["steps"]:
        target = saved[step["from"]] if "from" in step else entry
        options = dict(retry if "retries" in step else step.get("options", {}))
        if "ifMatch" in step:
            options["ifMatch"] = saved[step["ifMatch"]].etag
        try:
            entry = run_step({**step, "options": options, "endpoints": endpoints}, client, job["bucket"], target)
        except DynamoError as error:
            retry = {"requestId": error.request_id, "firstSentMs": error.first_sent_ms, "attempt": 9}
            expected = (step.get("fails"), step.get("maybeApplied", False))
            if (error.code, error.maybe_applied) != expected:
                raise
            assert "failsWithEtagOf" not in step or error.etag == saved[step["failsWithEtagOf"]].etag, error.etag
            continue
        assert "fails" not in step, f"expected this step to fail: {step}"
        if "as" in step:
            saved[step["as"]] = entry
        if "hasValue" in step:
            assert entry.value == to_value(step["hasValue"]), entry
        if "hasEtagOf" in step:
            assert entry.etag == saved[step["hasEtagOf"]].etag != "", entry
        if "expires" in step:
            assert all((sibling.expires is not None) == step["expires"] for sibling in entry.siblings), entry
        if "hasType" in step:
            assert entry.current.content_type == step["hasType"], entry
        for name in step.get("keeps", ()):
            field = name.replace("Until", "_until")
            assert getattr(entry.current, field) == getattr(saved["before"].current, field) is not None, entry
        for field, seconds in zip(("expires", "renewable_until"), step.get("lives", ())):
            end = getattr(entry.current, field)
            assert end is None if seconds is None else abs((end - entry.current.modified).total_seconds() - seconds) < 30, entry
        if "shows" in step:
            assert bool(entry) == entry.exists == bool(step["shows"]), entry
            actual = sorted((sibling.content_type, sibling.bytes) for sibling in entry.siblings)
            expected = sorted(encode_content(content) for content in step["shows"])
            assert actual == expected, f"expected {str(expected)[:500]}, got {str(actual)[:500]}"


def run_step(step, client, bucket, target):
    key = to_value(step.get("key", ""))
    value = to_value(step.get("value", ""))
    extra = to_keywords(step.get("options", {}))
    options = {"ttl": step.get("ttl"), "max_age": step.get("maxAge"), "content_type": step.get("contentType"), **extra}
    sort = to_value(step["sort"]) if "sort" in step else None
    name = key if sort is None else (key, sort)
    bounds = {{"from": "start", "to": "stop"}.get(field, field): each for field, each in step.get("range", {}).items()}
    if step["do"] == "lease":
        losses = queue.SimpleQueue()
        lease = client.lease(bucket, key, ttl=step.get("ttl", 600), wait=0, on_lost=losses.put)
        assert lease.held and not lease.lost
        assert lease.token > (leases[step["from"]][0].token if "from" in step else 0), lease.token
        leases[step["as"]] = lease, losses
        return target
    if step["do"] == "takeTurns":
        return take_turns(step["endpoints"], bucket, key, step["count"])
    if step["do"] == "abortLease":
        return abort_lease(step["endpoints"], bucket, key, value == "close", client.watch(bucket, f"{key} sent"))
    if step["do"] == "release":
        assert leases[step["from"]][0].release() is step["returns"]
        return target
    if step["do"] == "awaitLoss":
        lease, losses = leases[step["from"]]
        loss = losses.get()
        assert lease.lost and not lease.held
        raise loss
    if step["do"] == "sleep":
        return time.sleep(step["ttl"])
    if step["do"] == "change":
        return client.update(bucket, name, FUNCTIONS[step["function"]], **options)
    if step["do"] == "rewrite":
        return client.put(bucket, key, client.get(bucket, key, consistent=True).value, if_match="*", ttl=600)
    if step["do"] == "entries":
        return {entry.key: entry for entry in client.bucket(bucket).entries()}[key]
    if step["do"] == "range":
        entries = list(client.items(bucket, key).range(**bounds))
        sorts = [entry.sort for entry in entries]
        assert len(sorts) == step["count"] if "count" in step else sorts == list(map(to_value, step["sorts"])), sorts
        return entries[-1] if entries else target
    if step["do"] == "watchRange":
        page = next(client.items(bucket, key).watch_range(**bounds))
        sorts = [entry.sort for entry in page.items]
        assert len(sorts) == step["count"] if "count" in step else sorts == list(map(to_value, step["sorts"])), sorts
        assert page.truncated == step.get("truncated", False)
        return target
    if step["do"] == "failWatches":
        def follow(_):
            watch = client.watch(bucket, key, on_error=lambda error: watch.close())
            return list(watch)

        with ThreadPoolExecutor(step["count"]) as threads:
            list(threads.map(follow, range(step["count"])))
        return target
    if step["do"] == "deleteRange":
        assert client.items(bucket, key).delete_range(**bounds) == step["count"]
        return target
    if step["do"] == "document":
        document = client.document(bucket, name, ttl=step.get("ttl"), max_age=step.get("maxAge"),
                                   **to_keywords(step.get("handle", {})))
        method, *arguments = step["call"]
        if method in ("read", "watch"):
            snapshot = document.read() if method == "read" else next(document.watch())
            assert snapshot.value == step.get("returns"), snapshot
            return target
        result = getattr(document, method)(*arguments, **extra)
        assert result == step.get("returns"), result
        return client.get(bucket, name)
    if step["do"] == "get":
        return client.get(bucket, key, **extra) if sort is None else client.items(bucket, key).get(sort, **extra)
    if step["do"] == "put":
        return client.put(target, value, **options)
    if step["do"] == "putKey":
        return client.put(bucket, name, value, **options)
    if step["do"] == "batchPut":
        return send_puts(client, [Operation("put", bucket, target.key, value, target.context)])[0]
    if step["do"] == "putBlind":
        return client.put_blind(bucket, name, value, **options)
    if step["do"] == "delete":
        return client.delete(target, **extra)
    if step["do"] == "deleteKey":
        return client.delete(bucket, name, **extra)
    if step["do"] == "renew":
        assert client.renew(bucket, key, ttl=timedelta(seconds=step["ttl"])) > datetime.now(timezone.utc)
        return client.get(bucket, key)
    if step["do"] == "replace":
        handle = client.bucket(bucket, **to_keywords(step.get("handle", {})))
        handle.update(name, lambda _: value, merge=lambda values: values[0], **options)
        return client.get(bucket, name)
    if step["do"] == "keys":
        found = client.keys(bucket, prefix=key, **extra)
        return Entry(bucket, key, None, tuple(Sibling(value, kind) for kind, value in map(encode_content, found)), "")

    if step["do"] == "batch":
        items = make_items(step["items"])
        puts = [Operation("put", bucket, f"{key}/{item}", value=item, **options) for item in items]
        if sort is not None:
            puts = [Operation("put", bucket, key, value=item, sort=sort + item, **options) for item in items]
        send_puts(client, puts)
        missing = Operation("renew", bucket, key, ttl=60)
        *read, renewal = client.batch([Operation("get", bucket, put.key, sort=put.sort) for put in puts] + [missing])
        assert renewal.error.code == "key_not_found", renewal
        return Entry(bucket, key, None, tuple(sibling for result in read for sibling in result.entry.siblings), "")

    def add(item):
        return client.update(bucket, key, lambda items: sorted({*(items or []), item}),
                             merge=lambda lists: sum(lists, []), **extra)

    items = make_items(step["items"])
    with ThreadPoolExecutor(len(items) if step.get("concurrent") else 1) as threads:
        return list(threads.map(add, items))[-1]


def take_turns(endpoints, bucket, key, count):
    tokens = [0]

    def work(worker):
        client, turns = connect(endpoints[worker % len(endpoints)], timeout=20), 0
        while len(tokens) <= count:
            lease = client.lease(bucket, key, ttl=600)
            assert lease.token > tokens[-1]
            tokens.append(lease.token)
            time.sleep(0.1)
            lease.release()
            turns += 1
        client.close()
        return turns

    with ThreadPoolExecutor(4) as threads:
        turns = list(threads.map(work, range(4)))
    assert min(turns) >= count / 8, turns


def abort_lease(endpoints, bucket, key, closes, sent):
    async def cancel():
        async with AsyncDynamoClient(endpoints) as client:
            task = asyncio.create_task(client.lease(bucket, key, ttl=600))
            await asyncio.to_thread(any, sent)
            if closes:
                await client.close()
            # A cancel scope of AnyIO also cancels again and again.
            while not closes and task.cancel():
                await asyncio.sleep(0)
            await task

    def interrupt():
        any(sent)
        client.close() if closes else signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    try:
        if loop is not None:
            asyncio.run(cancel())
        else:
            signal.signal(signal.SIGINT, signal.default_int_handler)
            with DynamoClient(endpoints) as client:
                threading.Thread(target=interrupt).start()
                client.lease(bucket, key, ttl=600)
    except (KeyboardInterrupt, asyncio.CancelledError):
        return
    except DynamoError as error:
        assert closes and error.code == "aborted", error
        return
    raise AssertionError("the lease was acquired")


def send_puts(client, puts):
    results = client.batch(puts)
    for result in results:
        if result.error:
            raise result.error
    return [result.entry for result in results]


def to_keywords(options):
    return {re.sub("[A-Z]", r"_\g<0>", name).lower().removesuffix("_seconds"): each for name, each in options.items()}


def make_items(count):
    return sorted(str(i) for i in range(count))


def to_value(content):
    if isinstance(content, str):
        return content
    [(kind, argument)] = content.items()
    return {"hex": bytes.fromhex, "json": lambda value: value, "long": "x".__mul__, "items": make_items}[kind](argument)


def encode_content(content):
    value = content if isinstance(content, bytes) else to_value(content)
    if isinstance(value, bytes):
        return "application/octet-stream", value
    if isinstance(value, str):
        return "text/plain; charset=utf-8", value.encode()
    return "application/json", json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()


for line in sys.stdin:
    try:
        run(json.loads(line))
        print("null", flush=True)
    except Exception:
        print(json.dumps(traceback.format_exc()), flush=True)
for client in clients.values():
    client.close()

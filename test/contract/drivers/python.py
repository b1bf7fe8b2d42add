"""The driver of the Python client. See test/support/clients/driver.ts. The argument is "threads" or "asyncio"."""

import asyncio
import ctypes
import json
import os
import sys
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

sys.path.insert(0, str(Path(__file__).parents[3] / "client/python"))

from dynamokv import AsyncDynamoClient, DynamoClient, DynamoError, Entry  # noqa: E402

IS_ASYNC = sys.argv[1] == "asyncio"
states = {}


async def call(function, *args, **options):
    """Each call of the blocking client gets a thread. If its task is canceled, it is interrupted as by Ctrl-C."""
    if IS_ASYNC:
        return await function(*args, **options)
    threads = []

    def run_in_thread():
        threads.append(threading.get_ident())
        return function(*args, **options)

    try:
        return await asyncio.to_thread(run_in_thread)
    except asyncio.CancelledError:
        ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(threads[0]), ctypes.py_object(KeyboardInterrupt))
        raise


async def hold_async(client, bucket, key, seconds, **options):
    async with client.lease(bucket, key, **options) as lease:
        await asyncio.sleep(seconds)
    return lease.token


def hold_blocking(client, bucket, key, seconds, **options):
    with client.lease(bucket, key, **options) as lease:
        time.sleep(seconds)
    return lease.token


async def burst_async(client, bucket, key, times):
    return await asyncio.gather(*(client.get(bucket, key) for _ in range(times)), return_exceptions=True)


def burst_blocking(client, bucket, key, times):
    start = threading.Barrier(times)

    def get():
        start.wait()
        client.get(bucket, key)

    with ThreadPoolExecutor(times) as threads:
        return [future.exception() for future in [threads.submit(get) for _ in range(times)]]


async def iterate(items):
    if IS_ASYNC:
        async for item in items:
            yield item
    else:
        while (item := await call(next, items, None)) is not None:
            yield item


def connect(command):
    names = {"caFile": "ca_file", "user": "user", "password": "password", "endpoints": "endpoints"}
    options = {name: command.get(field) or None for field, name in names.items()}
    if "routing" in command:
        options["routing"] = command["routing"]
    if "timeoutMs" in command:
        options["timeout"] = command["timeoutMs"] / 1000
    kind = AsyncDynamoClient if IS_ASYNC else DynamoClient
    return (kind.from_binding if command.get("binding") or not command["endpoints"] else kind)(**options)


def to_reply(error):
    return {"error": {"code": error.code, "maybeApplied": error.maybe_applied, "message": error.message}}


async def run(command, state):
    client, bucket, key, value = state.client, command.get("bucket"), command.get("key"), command.get("value")
    options = {name: command[field] for name, field in [("if_match", "ifMatch"), ("if_absent", "ifAbsent")]
               if field in command}
    if command.get("repeats"):
        options |= {"request_id": state.error.request_id, "first_sent_ms": state.error.first_sent_ms, "attempt": 2}
    target = [Entry(bucket, key, None, (), command["context"])] if "context" in command else [bucket, key]
    match command["call"]:
        case "get":
            entry = await call(client.get, bucket, key, consistent=command.get("consistent", False))
            return {"values": [each.text() for each in entry.siblings], "context": entry.context, "etag": entry.etag}
        case "put":
            entry = await call(client.put, *target, value, **options)
            return {"context": entry.context, "etag": entry.etag}
        case "delete":
            await call(client.delete, *target, **options)
        case "renew":
            await call(client.renew, bucket, key)
        case "increment":
            await call(client.document(bucket, key).increment, value, **options)
        case "append":
            await call(client.update, bucket, key, lambda items: [*(items or []), value])
        case "lease":
            hold = hold_async if IS_ASYNC else hold_blocking
            ttl = {"ttl": command["ttlSeconds"]} if "ttlSeconds" in command else {}
            return {"token": await call(hold, client, bucket, key, command.get("holdMs", 0) / 1000, **ttl)}
        case "burst":
            for result in await call(burst_async if IS_ASYNC else burst_blocking, client, bucket, key, command["times"]):
                if isinstance(result, Exception):
                    raise result
        case "watch":
            values = []
            async for entry in iterate(client.watch(bucket, key)):
                values.append(",".join(each.text() for each in entry.siblings))
                if values[-1] == value:
                    break
            return {"values": values}
        case "list":
            values = []
            try:
                async for name in iterate(client.keys(bucket, prefix=key)):
                    values.append(name)
            except DynamoError as error:
                return {"values": values, **to_reply(error)}
            return {"values": values}
        case "print":
            return {"values": [repr(client), repr(vars(client))]}
        case "cancel":
            for task in state.cancelable:
                task.cancel()
        case "close":
            del states[command["client"]]
            await call(client.close)
    return {}


async def respond(command):
    state = states.get(command["client"]) or SimpleNamespace(client=None, cancelable=[], error=None)
    if command.get("cancelable"):
        state.cancelable.append(asyncio.current_task())
    if "deadlineMs" in command:
        asyncio.get_running_loop().call_later(command["deadlineMs"] / 1000, asyncio.current_task().cancel)
    try:
        if state.client is None:
            state.client = connect(command)
            states[command["client"]] = state
        reply = await run(command, state)
    except DynamoError as error:
        state.error = error
        reply = to_reply(error)
    except asyncio.CancelledError:
        # A canceled task is told nothing, so it must assume the worst.
        reply = {"error": {"code": "aborted", "maybeApplied": True, "message": "canceled"}}
    except Exception:
        traceback.print_exc()
        os._exit(1)
    print(json.dumps({"id": command["id"], **reply}), flush=True)


async def main():
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1024))
    tasks = set()
    while line := await asyncio.to_thread(sys.stdin.readline):
        tasks.add(task := asyncio.create_task(respond(json.loads(line))))
        task.add_done_callback(tasks.discard)
    os._exit(0)


asyncio.run(main())

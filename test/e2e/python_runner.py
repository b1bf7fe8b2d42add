"""Runs rows of `cases.json` with the client for Python.

Each line of standard input is one order, see `client-case.ts`. The answer is one line: null, or what went wrong.
The argument is the folder of the client.
"""

import json
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone

sys.path.insert(0, sys.argv[1])

from dynamokv import DynamoClient, DynamoError, Entry, Operation, Sibling  # noqa: E402

clients = {}


def run(order):
    at = tuple(order["endpoints"])
    client = clients.setdefault(at, DynamoClient(at, timeout=order["timeoutMs"] / 1000))
    kept = {}
    entry = None
    for step in order["steps"]:
        target = kept[step["from"]] if "from" in step else entry
        try:
            entry = take(step, client, order["bucket"], target)
        except DynamoError as error:
            expected = (step.get("fails"), step.get("maybeApplied", False))
            if (error.code, error.maybe_applied) != expected:
                raise
            continue
        assert "fails" not in step, f"it did not fail: {step}"
        if "as" in step:
            kept[step["as"]] = entry
        if "expires" in step:
            assert all((sibling.expires is not None) == step["expires"] for sibling in entry.siblings), entry
        if "shows" in step:
            shown = sorted((sibling.content_type, sibling.value) for sibling in entry.siblings)
            wanted = sorted(encoded(content) for content in step["shows"])
            assert shown == wanted, f"{str(shown)[:500]} instead of {str(wanted)[:500]}"


def take(step, client, bucket, target):
    key = value_of(step.get("key", ""))
    value = value_of(step.get("value", ""))
    life = {"ttl": step.get("ttl"), "max_age": step.get("maxAge")}
    if step["do"] == "get":
        return client.get(bucket, key)
    if step["do"] == "put":
        return client.put(target, value, **life)
    if step["do"] == "putBlind":
        return client.put_blind(bucket, key, value, **life)
    if step["do"] == "delete":
        return client.delete(target)
    if step["do"] == "deleteKey":
        return client.delete(bucket, key)
    if step["do"] == "renew":
        assert client.renew(bucket, key, ttl=timedelta(seconds=step["ttl"])) > datetime.now(timezone.utc)
        return client.get(bucket, key)
    if step["do"] == "keys":
        found = client.keys(bucket, prefix=key)
        return Entry(bucket, key, tuple(Sibling(value, kind) for kind, value in map(encoded, found)), "")

    if step["do"] == "batch":
        items = items_of(step["items"])
        puts = [Operation("put", bucket, f"{key}/{item}", value=item, ttl=step.get("ttl")) for item in items]
        assert all(isinstance(result, Entry) for result in client.batch(puts))
        unknown = Operation("renew", bucket, key, ttl=60)
        *read, error = client.batch([Operation("get", bucket, put.key) for put in puts] + [unknown])
        assert error.code == "key_not_found", error
        return Entry(bucket, key, tuple(sibling for entry in read for sibling in entry.siblings), "")

    def add(item):
        return client.update(bucket, key, lambda carts: sorted({i for cart in carts for i in cart.json()} | {item}))

    items = items_of(step["items"])
    with ThreadPoolExecutor(len(items) if step.get("concurrent") else 1) as threads:
        return list(threads.map(add, items))[-1]


def items_of(count):
    return sorted(str(i) for i in range(count))


def value_of(content):
    if isinstance(content, str):
        return content
    [(kind, of)] = content.items()
    return {"hex": bytes.fromhex, "json": lambda value: value, "long": "x".__mul__, "items": items_of}[kind](of)


def encoded(content):
    value = content if isinstance(content, bytes) else value_of(content)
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

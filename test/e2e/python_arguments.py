"""Checks the arguments that only Python can express, and that cases.json therefore lacks. Takes a node's URL."""

import sys
import time
from collections import namedtuple
from dataclasses import replace
from datetime import datetime, timedelta
from decimal import Decimal
from unittest import mock

from dynamokv import NO_CHANGE, DynamoClient, DynamoError, Operation, Sibling

client = DynamoClient(sys.argv[1], timeout=20)


def expect_rejected(function, *args, code="invalid_argument", **options):
    try:
        function(*args, **options)
    except DynamoError as error:
        assert error.code == code, error
    else:
        raise AssertionError(f"{function.__name__} accepted {args!r} {options!r}")


for value in [None, float("nan"), [float("inf")], {1: "a"}, [{"a": {None: 1}}], {"a": {1}}, {"a": b"bytes"},
              Decimal(1), ValueError("x"), [namedtuple("Point", "x y")(1, 2)], "half \ud83d"]:
    expect_rejected(client.put_blind, "arguments", "k", value)
for options in [{"ttl": timedelta(0)}, {"ttl": timedelta(seconds=-5)}, {"content_type": ""}]:
    expect_rejected(client.put_blind, "arguments", "k", "v", **options)
expect_rejected(client.update, "arguments", "k", lambda value: None)
expect_rejected(client.batch, [Operation("put", "arguments", "k")])
expect_rejected(client.delete, client.get("arguments", "k"), "k")
expect_rejected(client.delete, "arguments", ("k", None))
expect_rejected(client.delete, "arguments", ("k", "2026", "12"))
expect_rejected(client.items("arguments", "k").delete_range, all="false")
expect_rejected(client.put, client.get("arguments", "k"), "k", "v")
expect_rejected(client.put, "arguments", "k")
for options in [{"after": ""}, {"after": "cursor", "start": "now"}, {"start": True}, {"values": "false"}, {"r": 1}]:
    expect_rejected(client.changes, "arguments", **options)
for context in [None, ""]:
    expect_rejected(client.put, replace(client.get("arguments", "k"), context=context), "v")
    expect_rejected(client.delete, replace(client.get("arguments", "k"), context=context))
    expect_rejected(client.batch, [Operation("put", "arguments", "k", "v", context=context)])
    expect_rejected(client.batch, [Operation("delete", "arguments", "k", context=context)])
expect_rejected(client.batch, [Operation("delete", "arguments", "k", sort=None)])
expect_rejected(client.batch, [Operation("delete", "arguments", ("k", None))])
expect_rejected(client.batch, [Operation("delete", "arguments", ("k", "a"), sort="b")])
[result] = client.batch([Operation("put", "arguments", ("ada", "m1"), value="x")])
assert (result.entry.key, result.entry.sort) == ("ada", "m1"), result
assert client.bucket("arguments").get(("ada", "m1")).value == client.items("arguments", "ada").get("m1").value == "x"
expect_rejected(client.document("arguments.doc", "k").increment, "n", attempt=2)
expect_rejected(client.items("arguments", "k").delete_range, start=None, stop="z")
assert not client.update("arguments", "k", lambda value: NO_CHANGE)
assert not client.get("arguments", "k")

[result] = client.batch([Operation("put", "arguments", "k", "v", context="AAAA")], request_id="batch")
assert result.error.request_id == "batch.0" and result.error.first_sent_ms, result
try:
    client.document("arguments.doc", "k", if_exists=True).increment("n", request_id="repeated", attempt=2)
    raise AssertionError("the document was created")
except DynamoError as error:
    assert error.maybe_applied, error

with mock.patch("time.time", return_value=time.time() - 3600):
    # Each write needs a new client, because the first one corrects its clock.
    def document():
        return DynamoClient(sys.argv[1], timeout=20).document("arguments.doc", "wrong clock")

    document().put(1)
    assert document().increment([]) == 2
    document().delete()
    assert document().get() is None
    DynamoClient(sys.argv[1], timeout=20).batch([Operation("put", "arguments.doc", "wrong clock", 3)])
    assert document().get() == 3

client.put_blind("arguments", "k", [2**64 + 1, (1, 2), -0.0])
assert repr(client.get("arguments", "k").value) == repr([2**64 + 1, [1, 2], -0.0])
client.put_blind("arguments", "empty", b"")
assert client.get("arguments", "empty")

for stored in [b"text", b"\xff", b"NaN", b"1.123456789012345678", b"[1e-400]", b"-1E400"]:
    expect_rejected(Sibling(stored, "application/json").json, code="unreadable_value")
assert Sibling(b"[1.50000000000000000000, 0e-400, 0.12345678901234567]", "").json() == [1.5, 0, 0.12345678901234567]


async def change(value):
    return 1


entry = client.get("arguments", "k")
expect_rejected(client.update, "arguments", "k", change)
expect_rejected(client.update, "arguments", "k", {"name": "ada"})
expect_rejected(client.update, "arguments", "k", lambda value: value, w=3)
expect_rejected(client.update, "arguments.lww", "k", lambda value: 1, atomic=False, pr=0)
expect_rejected(client.put, "arguments", "k", entry)
expect_rejected(format, entry)
expect_rejected(client.put, "arguments", "k", "v", ttl_seconds=60)
expect_rejected(client.put, "arguments", "k", "v", expires=datetime.now())
expect_rejected(client.batch, [{"op": "get"}])
for options in [{"ttl": 0}, {"ttl": 0.5}, {"wait": True}]:
    expect_rejected(client.lease, "arguments", "lease", **options)
try:
    client.set("arguments", "k", "v")
except AttributeError as error:
    assert "use put" in str(error), error

client.put(bucket="arguments", key="named", value={"a": 1})
view = client.bucket("arguments", ttl=60)
assert view.get("named").json() == {"a": 1} and view.put("named", "v").current.expires
assert {"named", "k"} <= {name.key for name in client.scan_keys(bucket="arguments").items}
assert client.time().tzinfo


def lose_lease():
    with view.lease("lease"):
        view.delete("lease", if_match="*")


expect_rejected(lose_lease, code="lease_lost")

with view.lease("once") as lease:
    expect_rejected(lease.__enter__)
expect_rejected(lease.__enter__)

lease = view.lease("suspended")
with mock.patch("time.time", return_value=time.time() + 3600):
    assert lease.lost
expect_rejected(lease.__enter__, code="lease_lost")

inbox = client.items("arguments", "inbox")
item = view.put(inbox.put(inbox.put("1", "a"), "b"), "c")
for other, foreign in [(client.bucket("archive"), entry), (client.items("arguments", "archive"), item), (inbox, entry)]:
    expect_rejected(other.put, foreign, "v")
    expect_rejected(other.delete, foreign)

entry = client.put("arguments", "modified", {"n": 1})
entry.value["n"] = 2
client.put(entry, value=entry.value)
assert client.update("arguments", "modified", lambda value: value.clear() or NO_CHANGE).value == {"n": 2}
expect_rejected(client.put, entry)
expect_rejected(client.scan, "arguments")
try:
    client.document("arguments.doc", "k").decrement("n")
except AttributeError as error:
    assert "use increment" in str(error), error

"""The calls of the client. _blocking.py derives the synchronous classes from these."""

import json
import math
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from typing import Any, NoReturn, Unpack

from ._batch import BatchResult, Operation, run_batch
from ._binding import find_binding
from ._caller import Call, Caller, Result
from ._document import AsyncDocument
from ._entry import (EMPTY_CONTEXT, SIBLINGS_FORMAT, BucketKey, Entry, Page, Sibling, checked_context,
                     key_of, name_of, parse_entry, parse_name, parse_read, parse_record, parse_time, reject_document,
                     split_key)
from ._error import DynamoError, ForeignNames, invalid, parsing_response
from ._lease import Acquisition, AsyncLease
from ._names import Key, Name, decode_name, encode_segment, key_path, range_path
from ._options import (CallOptions, ChangesOptions, ClientOptions, DeleteOptions, DeleteRangeOptions, DocumentOptions,
                       GetOptions, KeysOptions, LeaseOptions, ListOptions, PutOptions, RangeOptions, RenewOptions,
                       ScanOptions, UpdateOptions, WatchOptions, WatchRangeOptions, WriteOptions, check_options, to_query)
from ._runtime import CaFile, Runtime
from ._update import update_value
from ._value import Value, encode_value
from ._watch import AsyncWatch, ChangeFeed, ChangePage

_OMITTED: Any = object()
_MAX_PAGE_ITEMS = 1000


class AsyncDynamoClient(ForeignNames):
    """Sends each request to one of `endpoints`, and fails over to another if necessary.

    `endpoints` are the client addresses of nodes, or the URL of a proxy. The client belongs to the event loop that first
    uses it. README.md describes the options.
    """

    def __init__(self, endpoints: str | Iterable[str], **options: Unpack[ClientOptions]) -> None:
        self._caller = Caller(endpoints, self._create_runtime, options)
        self._send = self._caller.call

    @staticmethod
    def _create_runtime(ca: CaFile | None) -> Runtime:
        try:
            from ._aiohttp import AsyncioRuntime
        except ModuleNotFoundError as error:
            raise ImportError("AsyncDynamoClient needs aiohttp: install the client with its extra [asyncio]") from error
        return AsyncioRuntime(ca)

    @classmethod
    def from_binding(cls, name: str | None = None, **options: Any) -> AsyncDynamoClient:
        """Creates a client from a service binding or from environment variables."""
        return cls(**find_binding(name, options))

    async def get(self, bucket: Name, key: Key, **options: Unpack[GetOptions]) -> Entry:
        """Reads a key. If it does not exist, the entry is false, and its `value` is None."""
        call = _read_call(bucket, key, check_options("get", GetOptions, options))
        return parse_read(bucket, key, await self._send(call))

    def watch(self, bucket: Name, key: Key, **options: Unpack[WatchOptions]) -> AsyncWatch[Entry]:
        """Yields the current entry, and then the latest one after each change, including a delete or an expiry.

        Intermediate states may be skipped. The first read fails like `get`. After that, the watch passes each
        retriable error to `on_error` and retries on any node. `timeout` applies to each read, not to the wait.
        It ends when the watch or the client is closed.
        """
        call = _read_call(bucket, key, check_options("watch", WatchOptions, options))
        return AsyncWatch(self._caller, call, partial(parse_read, bucket, key))

    def changes(self, bucket: Name, **options: Unpack[ChangesOptions]) -> AsyncWatch[ChangePage]:
        """Yields every page of the bucket's change feed, including empty ones, and waits while there is nothing to read.

        It begins after the cursor `after`, at the present with `start="now"`, or else with all existing keys. A page
        has up to `limit` records, at most 1,000. With `values=False`, reading a value raises `invalid_argument`.
        It fails, retries and ends like `watch`. Raises `changes_not_enabled` if the bucket has no feed at first, and
        `cursor_expired` if changes may have been missed: then start again without `after`.

        With `start="now"`, this call sends the first request, and every change after its response is reported.
        DynamoClient waits for that response here. With asyncio, await the first page before you load the data that the
        feed is to keep current.
        """
        checked = check_options("changes", ChangesOptions, options)
        if "start" in checked and (checked["start"] != "now" or "after" in checked):
            raise invalid('start must be "now", and cannot be combined with after')
        query = {"after": encode_segment(checked["after"], "cursor") if "after" in checked else None,
                 "start": checked.get("start"), "limit": checked.get("limit"),
                 "values": None if checked.get("values", True) else "false"}
        return ChangeFeed(self._caller, Call("GET", f"/v1/changes/{encode_segment(bucket, 'bucket')}", query, checked))

    async def put(self, bucket: Name | Entry, key: Key | Value = _OMITTED, value: Value = _OMITTED,
                  **options: Unpack[PutOptions]) -> Entry:
        """`put(bucket, key, value)` overwrites the current values. `put(entry, value)` replaces only its siblings.

        Values written since the entry was read remain as siblings of the new one. With a condition, the put replaces
        all values or none. Returns the new entry, which can be used for another put unless it is a document.
        """
        if (key is _OMITTED) + (value is _OMITTED) != int(isinstance(bucket, Entry)):
            raise invalid("put takes either a bucket, a key and a value, or an entry and a value")
        checked = check_options("put", PutOptions, options)
        return await self._write("PUT", bucket, key, checked,
                                 encode_value(key if value is _OMITTED else value, checked.get("content_type")))

    async def put_blind(self, bucket: Name, key: Key, value: Value, **options: Unpack[PutOptions]) -> Entry:
        """A put with the context of a missing key. Use it for keys that are known to be new.

        It is cheaper than a put by name, because it does not read first, but existing values remain as siblings.
        """
        key_path(bucket, key)
        return await self.put(Entry(bucket, *split_key(key), (), EMPTY_CONTEXT), value, **options)

    async def delete(self, bucket: Name | Entry, key: Key = _OMITTED, **options: Unpack[DeleteOptions]) -> Entry:
        """`delete(bucket, key)` deletes all current values. `delete(entry)` deletes only its siblings.

        With `if_match`, deletes all values or none.
        """
        if isinstance(bucket, Entry) != (key is _OMITTED):
            raise invalid("delete takes either a bucket and a key, or an entry")
        return await self._write("DELETE", bucket, key, check_options("delete", DeleteOptions, options), None)

    async def renew(self, bucket: Name, key: Key, **options: Unpack[RenewOptions]) -> datetime | None:
        """Extends the key's values to expire at least `ttl` seconds from now, limited by their `max_age`.

        `ttl` defaults to the bucket's TTL. Returns the new expiry time. Raises `key_not_found` if the key has
        expired or was deleted, and `not_renewable` at its `max_age`, or if a value has none.
        """
        checked = check_options("renew", RenewOptions, options)
        call = Call("PATCH", key_path(bucket, key), to_query(checked), checked, expected=(204,), is_stamped_anew=True)
        result = await self._send(call)
        return parse_time(result.headers.get("x-dynamo-expires"))

    async def update(self, bucket: Name, key: Key, change: Callable[[Any], object],
                     **options: Unpack[UpdateOptions]) -> Entry:
        """Calls `change` with the key's value, or None, and stores the result, unless that is NO_CHANGE.

        If the key has changed meanwhile, it starts over, so `change` must have no side effects. It raises
        `precondition_failed` if it loses that race every time. The value keeps its expiry, maximum age and content
        type, unless new ones are given. `timeout` applies to each request.

        A bucket of documents raises `wrong_bucket_kind`: use `document` there.
        """
        reject_document(bucket)
        return await update_value(bucket, partial(self.get, bucket, key), self.put, self._caller.runtime, change,
                                  check_options("update", UpdateOptions, options))

    def lease(self, bucket: Name, key: Name, **options: Unpack[LeaseOptions]) -> Acquisition:
        """Acquires a lock that expires if its holder crashes, and extends it until it is released or lost.

        Raises `lease_held` if another holder keeps it for longer than `wait` seconds.
        """
        range_path(bucket, key)
        checked = check_options("lease", LeaseOptions, options)
        return Acquisition(AsyncLease(BucketKey(bucket, key, None), self._caller, checked))

    def document(self, bucket: Name, key: Key, **options: Unpack[DocumentOptions]) -> AsyncDocument[Any]:
        """Returns a handle to the document at a key, with default options. The bucket's name must end in ".doc".

        A put, or an update that creates the document, sets its expiry and maximum age. Any other update leaves them,
        unless `ttl` is given: that extends the expiry, up to the maximum age. With `if_exists`, an update raises
        `key_not_found` instead of creating the document, and a put is refused.
        """
        return AsyncDocument(self._caller, bucket, key, check_options("document", DocumentOptions, options))

    def bucket(self, name: Name, **options: Unpack[UpdateOptions]) -> AsyncBucket:
        """Returns a view of this client that is bound to one bucket, with default options."""
        return AsyncBucket(self, name, check_options("bucket", UpdateOptions, options))

    def items(self, bucket: Name, key: Name, **options: Unpack[UpdateOptions]) -> AsyncItems:
        """Returns a view of this client for the items of one key. They are independent of the key's own value."""
        return AsyncItems(self, bucket, key, check_options("items", UpdateOptions, options))

    async def batch(self, operations: Sequence[Operation], **options: Unpack[WriteOptions]) -> list[BatchResult]:
        """Sends up to 100 operations in one request, and returns their results in order. A key may appear only once.

        A batch is not a transaction, so its operations succeed or fail independently. Those that a node has rejected
        for overload or for their stamp are retried in a new batch, in which they keep their IDs. A caller that passes
        its own request ID must retry them itself.
        """
        return await run_batch(self._caller, list(operations), check_options("batch", WriteOptions, options))

    async def keys(self, bucket: Name, **options: Unpack[KeysOptions]) -> AsyncIterator[Name]:
        """Yields each key in the bucket that has a value, or with `include_items` an item, once and in no particular order.

        A key is returned as str, or as bytes if it is not UTF-8. `timeout` applies to each page.
        If a key may be missing because it has no intact copy, it raises `key_lost` after yielding all the other keys.
        """
        checked = check_options("keys", KeysOptions, options)
        prefix = encode_segment(checked["prefix"], "prefix") if checked.get("prefix") else None
        path = f"/v1/kv/{encode_segment(bucket, 'bucket')}"
        query = {"prefix": prefix, "include_items": checked.get("include_items"), "r": checked.get("r")}
        recent: dict[Name, float] = {}  # the progress at which each was listed
        unreadable = 0
        while True:
            result = await self._send(Call("GET", path, query, checked))
            page = _parse_page(result, "keys", decode_name)
            with parsing_response():
                progress = float(json.loads(result.body)["progress"])
            for key in page.items:
                if key not in recent:
                    yield key
                recent[key] = progress
            # The items of a key can span pages, but lie within 1/4,096 of the store.
            recent = {key: at for key, at in recent.items() if at >= progress - 0.001}
            unreadable += page.unreadable
            if page.next is None:
                _check_complete(unreadable)
                return
            query["after"] = page.next

    async def entries(self, bucket: Name, **options: Unpack[ListOptions]) -> AsyncIterator[Entry]:
        """Like `keys`, but yields the entries."""
        checked = check_options("entries", ListOptions, options)
        # A bucket of None would scan them all.
        encode_segment(bucket, "bucket")
        unreadable = 0
        while True:
            page = await self.scan(bucket=bucket, **checked)
            for entry in page.items:
                if entry.sort is None:
                    yield entry
            unreadable += page.unreadable
            if page.next is None:
                _check_complete(unreadable)
                return
            checked["after"] = page.next

    async def scan(self, *excess: NoReturn, **options: Unpack[ScanOptions]) -> Page[Entry]:
        """Returns one page of keys and items. Pass its `next` as `after` until that is None."""
        if excess:
            raise invalid("scan takes only keywords, and returns one page; to iterate over a bucket, use entries(bucket)")
        return _parse_page(await self._scan(options, None), "records", parse_record)

    async def scan_keys(self, **options: Unpack[ScanOptions]) -> Page[BucketKey]:
        """Like `scan`, but cheaper because it omits the values."""
        return _parse_page(await self._scan(options, "false"), "records", parse_name)

    async def time(self, **options: Unpack[CallOptions]) -> datetime:
        """Fetches the cluster time, by which values expire."""
        result = await self._send(Call("GET", "/v1/time", {}, check_options("time", CallOptions, options)))
        with parsing_response():
            return datetime.fromisoformat(json.loads(result.body)["time"])

    async def close(self) -> None:
        """Ends all watches and leases, and closes the connections. Queued and later calls raise `aborted`."""
        await self._caller.close()

    async def __aenter__(self) -> AsyncDynamoClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _write(self, method: str, target: Name | Entry, key: Any, options: Mapping[str, Any],
                     content: tuple[bytes, str] | None) -> Entry:
        headers = {"If-None-Match": "*"} if options.get("if_absent") else {}
        if "if_match" in options:
            headers["If-Match"] = options["if_match"]
        if isinstance(target, Entry) and not headers:
            headers["X-Dynamo-Context"] = checked_context(target.bucket, target.context)
        if content is not None:
            headers["Content-Type"] = content[1]
        bucket, key = (target.bucket, key_of(target)) if isinstance(target, Entry) else (target, key)
        body = None if content is None else content[0]
        result = await self._send(Call(method, key_path(bucket, key), to_query(options), options, headers, body, (204,)))
        expires = parse_time(result.headers.get("x-dynamo-expires"))
        siblings = () if content is None else (Sibling(*content, expires=expires),)
        context = result.headers.get("x-dynamo-context", "")
        return Entry(bucket, *split_key(key), siblings, context, result.headers.get("etag", ""))

    async def _scan(self, given: Mapping[str, Any], values: str | None) -> Result:
        options = check_options("scan", ScanOptions, given)
        query = {"limit": options.get("limit", _MAX_PAGE_ITEMS), "after": options.get("after"), "r": options.get("r"),
                 "bucket": encode_segment(options["bucket"], "bucket") if "bucket" in options else None,
                 "values": values}
        return await self._send(Call("GET", "/v1/scan", query, options))


class AsyncView(ForeignNames):
    """The methods of the client for one key or item, bound to a bucket or a key and to default options."""

    def __init__(self, client: AsyncDynamoClient, bucket: Name, defaults: Mapping[str, Any]) -> None:
        self._client, self._bucket, self._defaults = client, bucket, defaults

    async def get(self, key: Key, **options: Unpack[GetOptions]) -> Entry:
        return await self._client.get(*self._name(key), **self._options("get", GetOptions, options))

    def watch(self, key: Key, **options: Unpack[WatchOptions]) -> AsyncWatch[Entry]:
        return self._client.watch(*self._name(key), **self._options("watch", WatchOptions, options))

    async def put(self, key: Key | Entry, value: Value, **options: Unpack[PutOptions]) -> Entry:
        checked = self._options("put", PutOptions, options)
        if isinstance(key, Entry):
            return await self._client.put(self._own(key), value, **checked)
        return await self._client.put(*self._name(key), value, **checked)

    async def put_blind(self, key: Key, value: Value, **options: Unpack[PutOptions]) -> Entry:
        return await self._client.put_blind(*self._name(key), value, **self._options("put", PutOptions, options))

    async def delete(self, key: Key | Entry, **options: Unpack[DeleteOptions]) -> Entry:
        checked = self._options("delete", DeleteOptions, options)
        if isinstance(key, Entry):
            return await self._client.delete(self._own(key), **checked)
        return await self._client.delete(*self._name(key), **checked)

    async def renew(self, key: Key, **options: Unpack[RenewOptions]) -> datetime | None:
        return await self._client.renew(*self._name(key), **self._options("renew", RenewOptions, options))

    async def update(self, key: Key, change: Callable[[Any], object], **options: Unpack[UpdateOptions]) -> Entry:
        reject_document(self._bucket)
        client = self._client
        is_max_age_default = options.get("max_age") is None and options.get("renewable_until") is None
        return await update_value(self._bucket, partial(client.get, *self._name(key)), client.put, client._caller.runtime,
                                  change, self._options("update", UpdateOptions, options), is_max_age_default)

    def document(self, key: Key, **options: Unpack[DocumentOptions]) -> AsyncDocument[Any]:
        return self._client.document(*self._name(key), **self._options("document", DocumentOptions, options))

    def _name(self, key: Key) -> tuple[Name, Key]:
        return self._bucket, key

    def _own(self, entry: Entry) -> Entry:
        """Rejects an entry from elsewhere. `archive.put(entry, entry.value)` would write to its source, not copy it."""
        bucket, key = self._name(entry.sort or entry.key)
        # A bucket also contains the items of its keys.
        if key_path(bucket, key if isinstance(key, tuple) else key_of(entry)) != key_path(entry.bucket, key_of(entry)):
            raise invalid(f"the entry {name_of(entry)} belongs to another bucket or key; to write here, pass a name instead")
        return entry

    def _options(self, call: str, kind: object, options: Mapping[str, Any]) -> dict[str, Any]:
        return check_options(call, kind, options, self._defaults)


class AsyncBucket(AsyncView):
    """A client that is bound to one bucket."""

    def keys(self, **options: Unpack[KeysOptions]) -> AsyncIterator[Name]:
        return self._client.keys(self._bucket, **self._options("keys", KeysOptions, options))

    def entries(self, **options: Unpack[ListOptions]) -> AsyncIterator[Entry]:
        return self._client.entries(self._bucket, **self._options("entries", ListOptions, options))

    def changes(self, **options: Unpack[ChangesOptions]) -> AsyncWatch[ChangePage]:
        return self._client.changes(self._bucket, **self._options("changes", ChangesOptions, options))

    def lease(self, key: Name, **options: Unpack[LeaseOptions]) -> Acquisition:
        """The bucket's default options do not apply."""
        return self._client.lease(self._bucket, key, **options)


@dataclass(frozen=True)
class WatchedRange:
    """The items of a range, or the first `limit` of them."""

    items: Sequence[Entry]
    truncated: bool
    """Whether the items end at a limit that the caller has not chosen: 1,000 items, 1 MiB of values, or half of the
    timeout. Further items may exist, and are not watched."""
    unreadable: int = 0
    """See `Page.unreadable`."""


class AsyncItems(AsyncView):
    """A client that is bound to the ordered items of one key. Its methods take a sort key in place of a key.

    A range has the sort keys with `start <= sort < stop` that begin with `prefix`, compared as unsigned bytes.
    `timeout` applies to each page.
    """

    def __init__(self, client: AsyncDynamoClient, bucket: Name, key: Name, defaults: Mapping[str, Any]) -> None:
        super().__init__(client, bucket, defaults)
        self._key, self._path = key, range_path(bucket, key)

    def range(self, **options: Unpack[RangeOptions]) -> AsyncIterator[Entry]:
        """Yields up to `limit` items in order, beginning after the sort key `after` in the direction of reading.

        An item that exists throughout is returned exactly once, but the result is not a snapshot.
        """
        return self._read(self._options("range", RangeOptions, options), None, self._parse_item)

    def keys(self, **options: Unpack[RangeOptions]) -> AsyncIterator[Name]:
        """Like `range`, but cheaper because it yields only the sort keys."""
        return self._read(self._options("keys", RangeOptions, options), "false", lambda item: decode_name(item["sort"]))

    def watch_range(self, **options: Unpack[WatchRangeOptions]) -> AsyncWatch[WatchedRange]:
        """Yields up to `limit` items of a range, and then again after each change to them.

        It fails, retries and ends like the client's `watch`.
        """
        checked = self._options("watch_range", WatchRangeOptions, options)
        limit = checked.get("limit", math.inf)

        def parse(result: Result) -> WatchedRange:
            page = _parse_page(result, "items", self._parse_item)
            return WatchedRange(page.items, page.next is not None and len(page.items) < limit, page.unreadable)

        call = Call("GET", self._path, {**_range_query(checked), "limit": min(limit, _MAX_PAGE_ITEMS)}, checked)
        return AsyncWatch(self._client._caller, call, parse)

    async def delete_range(self, **options: Unpack[DeleteRangeOptions]) -> int:
        """Deletes the items in the range as it reads them. Without a bound, it requires `all=True`.

        Returns their number, which omits any items that a failed attempt has deleted. It is not atomic: if it raises an
        error with `maybe_applied`, some items may be gone.
        """
        checked = self._options("delete_range", DeleteRangeOptions, options)
        query, count, unreadable = _range_query(checked), 0, 0
        while True:
            try:
                result = await self._client._send(Call("DELETE", self._path, query, checked, is_stamped_anew=True))
            except DynamoError as error:
                error.maybe_applied = error.maybe_applied or count > 0
                raise
            with parsing_response():
                page = json.loads(result.body)
                count += int(page["deleted"])
                unreadable += page.get("unreadable", 0)
            if page.get("next") is None:
                _check_complete(unreadable, maybe_applied=True)
                return count
            query["after"] = page["next"]

    def _name(self, key: Key) -> tuple[Name, Key]:
        if isinstance(key, tuple):
            raise invalid("this view is bound to a key; pass only the sort key")
        return self._bucket, (self._key, key)

    async def _read(self, options: Mapping[str, Any], values: str | None,
                    parse: Callable[[Any], Any]) -> AsyncIterator[Any]:
        query, limit = {**_range_query(options), "values": values}, options.get("limit")
        unreadable = 0
        while True:
            query["limit"] = None if limit is None else min(limit, _MAX_PAGE_ITEMS)
            page = _parse_page(await self._client._send(Call("GET", self._path, query, options)), "items", parse)
            for item in page.items:
                yield item
            limit = None if limit is None else limit - len(page.items)
            unreadable += page.unreadable
            if page.next is None or limit == 0:
                _check_complete(unreadable)
                return
            query["after"] = page.next

    def _parse_item(self, item: Mapping[str, Any]) -> Entry:
        return parse_entry(self._bucket, (self._key, decode_name(item["sort"])), item)


def _read_call(bucket: Name, key: Key, options: Mapping[str, Any]) -> Call:
    return Call("GET", key_path(bucket, key), to_query(options), options, SIBLINGS_FORMAT)


def _range_query(options: Mapping[str, Any]) -> dict[str, object]:
    """An empty bound is sent as it is, because the node accepts it in a read and rejects it in a delete."""
    parameters = {"start": "from", "stop": "to", "prefix": "prefix", "after": "start_after"}
    bounds = {parameter: "" if options[name] in ("", b"") else encode_segment(options[name], "sort key")
              for name, parameter in parameters.items() if name in options}
    return {**bounds, **{name: options.get(name) for name in ("reverse", "all", "r", "w", "pw")}}


def _check_complete(unreadable: int, maybe_applied: bool = False) -> None:
    """An iteration has no page on which to report `unreadable`, so it ends with an error."""
    if unreadable:
        raise DynamoError("keys or items may have been left out, because the cluster has some without an intact copy: "
                          "run `dynamokv doctor`", "key_lost", maybe_applied=maybe_applied)


def _parse_page(result: Result, field: str, parse: Callable[[Any], Any]) -> Page[Any]:
    with parsing_response():
        page = json.loads(result.body)
        return Page([parse(item) for item in page[field]], page.get("next"), page.get("unreadable", 0))

"""Several operations in one request."""

import base64
import json
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from types import EllipsisType
from typing import Any, Literal

from ._caller import MIN_ATTEMPT_S, Call, Caller, Result, backoff
from ._entry import Entry, Sibling, checked_context, parse_entry, parse_time, split_key
from ._error import DynamoError, invalid, parsing_response
from ._names import Key, Name, encode_segment, key_path
from ._options import PutOptions, check_options, to_query, to_seconds
from ._runtime import Stop
from ._value import Value, encode_value


@dataclass(frozen=True)
class Operation:
    """One operation in a batch. The fields correspond to the arguments of the method named by `op`."""

    op: Literal["get", "put", "delete", "renew"]
    bucket: Name
    key: Key
    value: Value | None = None
    context: str | EllipsisType = ...
    """The context of the entry to replace or delete. Without it, a put overwrites and a delete removes everything."""
    content_type: str | None = None
    ttl: int | timedelta | None = None
    max_age: int | timedelta | None = None
    sort: Name | EllipsisType | None = ...
    """The `sort` of an entry, if `key` is not a tuple. None is the key itself, except in a delete without a context."""
    if_new: bool = False


@dataclass(frozen=True)
class BatchResult:
    """The result of one operation."""

    entry: Entry | None = None
    """What the single call would return. None for a renewal and on error."""
    expires: datetime | None = None
    """When the value expires. None if it never does, and for a get, where each sibling has its own expiry."""
    error: DynamoError | None = None
    """The error that the single call would raise."""


async def run_batch(caller: Caller, operations: Sequence[Operation], options: Mapping[str, Any]) -> list[BatchResult]:
    deadline = time.monotonic() + options.get("timeout", caller.timeout)
    results = await _send(caller, operations, [None] * len(operations), options)
    ids = [result.error.request_id if result.error else None for result in results]
    for retry in range(0 if "request_id" in options else caller.retries):
        rejected = [i for i, result in enumerate(results) if (error := result.error)
                    and error.code in ("overloaded", "stamp_refused") and not error.maybe_applied]
        delay = backoff(retry)
        if not rejected or time.monotonic() + delay + MIN_ATTEMPT_S >= deadline or not caller.budget.take():
            break
        await caller.runtime.sleep(delay, Stop())
        try:
            retried = await _send(caller, [operations[i] for i in rejected], [ids[i] for i in rejected],
                                  {**options, "timeout": deadline - time.monotonic()})
        except DynamoError as failure:
            # Raising would hide the results of the other operations.
            retried = [BatchResult(error=replace(failure, request_id=ids[i] or "",
                                                 maybe_applied=failure.maybe_applied and operations[i].op != "get"))
                       for i in rejected]
        for i, result in zip(rejected, retried):
            results[i] = result
    return results


async def _send(caller: Caller, operations: Sequence[Operation], ids: Sequence[str | None],
                options: Mapping[str, Any]) -> list[BatchResult]:
    """`ids` has the request ID of each operation that was in an earlier batch."""
    body = json.dumps({"operations": list(map(_to_json, operations, ids))}).encode()
    response = await caller.call(
        Call("POST", "/v1/batch", to_query(options), options, {"Content-Type": "application/json"}, body))
    with parsing_response():
        pairs = zip(operations, json.loads(response.body)["results"], strict=True)
        return [_parse_result(operation, result, response, ids[i] or f"{response.request_id}.{i}")
                for i, (operation, result) in enumerate(pairs)]


def _to_json(operation: Operation, request_id: str | None) -> dict[str, Any]:
    if not isinstance(operation, Operation):
        raise invalid(f'a batch takes a list such as [Operation("put", bucket, key, value)], got {operation!r}')
    check_options("put", PutOptions, {"if_new": operation.if_new})
    body, content_type = None, operation.content_type
    if operation.op == "put" or operation.value is not None:
        body, content_type = encode_value(operation.value, content_type)
    context = None if operation.context is ... else checked_context(operation.bucket, operation.context)
    if operation.op == "delete" and context is None and operation.sort is None:
        raise invalid("sort is None; pass a value, or omit it")
    key_path(operation.bucket, _key_of(operation))
    key, sort = split_key(_key_of(operation))
    fields = {
        "op": operation.op,
        "bucket": encode_segment(operation.bucket, "bucket"),
        "key": encode_segment(key, "key"),
        "sort": None if sort is None else encode_segment(sort, "sort key"),
        "value": None if body is None else base64.b64encode(body).decode(),
        "contentType": content_type,
        "context": context,
        "requestId": request_id if operation.op in ("put", "delete") else None,
        "ifNew": operation.if_new or None,
        "ttlSeconds": to_seconds(operation.ttl, "ttl"),
        "maxAgeSeconds": to_seconds(operation.max_age, "max_age"),
    }
    return {name: field for name, field in fields.items() if field is not None}


def _key_of(operation: Operation) -> Key:
    sort = operation.sort
    if sort is None or isinstance(sort, EllipsisType):
        return operation.key
    if isinstance(operation.key, tuple):
        raise invalid("the key already names an item; omit sort")
    return operation.key, sort


def _parse_result(operation: Operation, result: Mapping[str, Any], response: Result, request_id: str) -> BatchResult:
    status = int(result["status"])
    if "error" in result:
        error = result["error"]
        maybe_applied = bool(error.get("maybeApplied")) or (response.maybe_applied_before and operation.op != "get")
        retriable = status == 429 or status >= 500 or error["code"] == "stamp_refused"
        return BatchResult(error=DynamoError(str(error["message"]), str(error["code"]), status, maybe_applied,
                                             retriable, request_id=request_id,
                                             context=result.get("context"), first_sent_ms=response.first_sent_ms))
    expires = parse_time(result.get("expires"))
    if operation.op == "renew":
        return BatchResult(expires=expires)
    entry = parse_entry(operation.bucket, _key_of(operation),
                        result if operation.op == "get" else {**result, "siblings": []})
    if operation.op == "put":
        written = Sibling(*encode_value(operation.value, operation.content_type), expires=expires)
        entry = replace(entry, siblings=(written,))
    return BatchResult(entry, expires)

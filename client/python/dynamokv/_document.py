"""The handle to a document."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar, Unpack, cast

from ._caller import Call, Caller, Result
from ._entry import SIBLINGS_FORMAT, parse_read
from ._error import DynamoError, ForeignDocumentNames, invalid
from ._names import Key, Name, key_path
from ._options import ApplyOptions, PutDocumentOptions, ReadOptions, WatchOptions, WriteOptions, check_options, to_query
from ._value import encode_json
from ._watch import AsyncWatch

T = TypeVar("T")

_JSON = {"Content-Type": "application/json"}


@dataclass(frozen=True)
class DocumentSnapshot(Generic[T]):
    """A document as one read has shown it."""

    value: T | None
    """None if there is no document."""
    etag: str
    """Changes exactly when the value does."""


class AsyncDocument(ForeignDocumentNames, Generic[T]):
    """A JSON value whose counters, sets and maps merge automatically.

    A retried write is applied once, or raises `outcome_unknown`.

    `T` is the document's shape, which the client does not check. A path is one name, or up to eight that lead from the
    root to a field; `[]` is the whole document.

    An update returns the entire document, or None if nothing is left. It raises `wrong_type` if the path holds another
    type, and `wrong_bucket_kind` if the bucket's name does not end in ".doc".
    """

    def __init__(self, caller: Caller, bucket: Name, key: Key, defaults: Mapping[str, Any]) -> None:
        self._caller, self._bucket, self._key, self._defaults = caller, bucket, key, defaults
        self._path = key_path(bucket, key)

    async def get(self, **options: Unpack[ReadOptions]) -> T | None:
        """Returns None if there is no document."""
        return (await self.read(**options)).value

    async def read(self, **options: Unpack[ReadOptions]) -> DocumentSnapshot[T]:
        """Like `get`, but also returns the ETag of the read."""
        return self._parse(await self._caller.call(self._call("GET", ReadOptions, options, SIBLINGS_FORMAT)))

    def watch(self, **options: Unpack[WatchOptions]) -> AsyncWatch[DocumentSnapshot[T]]:
        """Yields what `read` returns, and again after each change. It retries and ends like the client's `watch`."""
        return AsyncWatch(self._caller, self._call("GET", WatchOptions, options, SIBLINGS_FORMAT), self._parse)

    async def put(self, value: T, **options: Unpack[PutDocumentOptions]) -> None:
        """Replaces the whole document and its lifetime. Concurrent updates of the old document are lost with it."""
        if self._defaults.get("if_exists"):
            raise invalid("a put cannot honor if_exists, and would recreate a deleted document: use set([], value), "
                          "or a handle without it")
        await self._caller.call(self._call("PUT", PutDocumentOptions, options, _JSON, encode_json(value)))

    async def delete(self, **options: Unpack[WriteOptions]) -> None:
        """Deletes the whole document. Concurrent updates of it are lost too; `take` and `unset` keep them."""
        await self._caller.call(self._call("DELETE", WriteOptions, options, {}))

    async def set(self, path: str | Sequence[str], value: Any, **options: Unpack[ApplyOptions]) -> T:
        """Replaces everything at the path with a JSON value."""
        return cast(T, await self.apply([{"op": "set", "path": path, "value": value}], **options))

    async def unset(self, path: str | Sequence[str], **options: Unpack[ApplyOptions]) -> T | None:
        """Removes everything at the path. A missing field is not an error."""
        return await self.apply([{"op": "unset", "path": path}], **options)

    async def increment(self, path: str | Sequence[str], by: int = 1, **options: Unpack[ApplyOptions]) -> T:
        """Adds an integer, which may be negative, to a counter. A missing counter starts at 0."""
        return cast(T, await self.apply([{"op": "increment", "path": path, "by": by}], **options))

    async def take(self, path: str | Sequence[str], by: int = 1, **options: Unpack[ApplyOptions]) -> T | None:
        """Subtracts a positive integer from a counter, and unsets it if that leaves 0 or less."""
        return await self.apply([{"op": "take", "path": path, "by": by}], **options)

    async def add(self, path: str | Sequence[str], members: Collection[str],
                  **options: Unpack[ApplyOptions]) -> T | None:
        """Adds strings to a set. An empty list changes nothing, so it does not create the document either."""
        return await self.apply([{"op": "add", "path": path, "members": members}], **options)

    async def remove(self, path: str | Sequence[str], members: Collection[str],
                     **options: Unpack[ApplyOptions]) -> T | None:
        """Removes strings from a set. A missing member is not an error, and an empty list changes nothing."""
        return await self.apply([{"op": "remove", "path": path, "members": members}], **options)

    async def apply(self, operations: Iterable[Mapping[str, Any]], **options: Unpack[ApplyOptions]) -> T | None:
        """Applies 1 to 100 operations, such as `{"op": "increment", "path": "milk", "by": 2}`, together or not at all.

        No path may be a prefix of another.
        """
        body = encode_json({"operations": [_to_json(each) for each in operations]})
        result = await self._caller.call(self._call("POST", ApplyOptions, options, SIBLINGS_FORMAT | _JSON, body))
        try:
            return self._parse(result).value
        except DynamoError as error:
            message = f"the update was applied, but its result cannot be returned: {error.message}"
            raise DynamoError(message, error.code, maybe_applied=True, request_id=result.request_id) from error

    def _call(self, method: str, kind: object, given: Mapping[str, Any], headers: Mapping[str, str],
              body: bytes | None = None) -> Call:
        options = check_options("document", kind, given, self._defaults)
        expected = (200,) if method in ("GET", "POST") else (204,)
        return Call(method, self._path, to_query(options), options, headers, body, expected)

    def _parse(self, result: Result) -> DocumentSnapshot[T]:
        entry = parse_read(self._bucket, self._key, result)
        return DocumentSnapshot(entry.json(), entry.etag)


def _to_json(operation: Mapping[str, Any]) -> dict[str, Any]:
    fields = dict(operation)
    if isinstance(fields.get("path"), str):
        fields["path"] = [fields["path"]]
    if isinstance(fields.get("members"), Collection) and not isinstance(fields["members"], str):
        fields["members"] = list(fields["members"])
    # Omit None, so that the node rejects the operation. It would read null as Go's encoding of an empty list.
    if fields.get("members") is None:
        fields.pop("members", None)
    return fields

"""The synchronous classes. Each method runs its asynchronous counterpart on a runtime that blocks instead."""

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import wraps
from typing import Any, Concatenate, Generic, NoReturn, ParamSpec, TypeVar, Unpack

from ._binding import find_binding
from ._client import AsyncBucket, AsyncDynamoClient, AsyncItems, AsyncView
from ._document import AsyncDocument, DocumentSnapshot
from ._error import ForeignDocumentNames, ForeignNames
from ._lease import AsyncLease
from ._options import ApplyOptions, ClientOptions, PutDocumentOptions, ReadOptions, WatchOptions, WriteOptions
from ._runtime import run
from ._sockets import BlockingRuntime
from ._watch import AsyncWatch

P = ParamSpec("P")
R = TypeVar("R")
T = TypeVar("T")


def _derive(method: Callable[Concatenate[Any, P], R], convert: Callable[[R], T]) -> Callable[Concatenate[Any, P], T]:
    @wraps(method)
    def derived(self: Any, /, *args: P.args, **options: P.kwargs) -> T:
        return convert(method(self._inner, *args, **options))

    return derived


def _blocking(method: Callable[Concatenate[Any, P], Awaitable[T]]) -> Callable[Concatenate[Any, P], T]:
    return _derive(method, run)


def _iterating(method: Callable[Concatenate[Any, P], AsyncIterator[T]]) -> Callable[Concatenate[Any, P], Iterator[T]]:
    def iterate(items: AsyncIterator[T]) -> Iterator[T]:
        while True:
            try:
                item = run(anext(items))
            except StopAsyncIteration:
                return
            yield item

    return _derive(method, iterate)


def _watching(method: Callable[Concatenate[Any, P], AsyncWatch[T]]) -> Callable[Concatenate[Any, P], Watch[T]]:
    return _derive(method, Watch)


class Watch(Generic[T]):
    """Yields a state and its changes to `for`. Leaving a `with` block closes it."""

    def __init__(self, inner: AsyncWatch[T]) -> None:
        self._inner = inner

    def close(self) -> None:
        """Ends the loop without an error, even while it waits for a change. Any thread may call this."""
        self._inner.close()

    def __enter__(self) -> Watch[T]:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Watch[T]:
        return self

    def __next__(self) -> T:
        try:
            return run(anext(self._inner))
        except StopAsyncIteration:
            raise StopIteration from None

    def __aiter__(self) -> NoReturn:
        raise TypeError("`async for` needs the watch of an AsyncDynamoClient")


class Lease:
    """A lock that a thread extends until it is released or lost. That thread also calls `on_lost`."""

    def __init__(self, acquisition: Awaitable[AsyncLease]) -> None:
        self._inner = run(acquisition)
        self.token = self._inner.token
        """Higher than that of every earlier holder. The protected resource should reject writes with a lower one."""

    @property
    def held(self) -> bool:
        """False once the lease is lost or released."""
        return self._inner.held

    @property
    def lost(self) -> bool:
        return self._inner.lost

    release = _blocking(AsyncLease.release)

    def __enter__(self) -> Lease:
        run(self._inner.__aenter__())
        return self

    def __exit__(self, *failure: object) -> None:
        """Raises `lease_lost` if the block did not hold the lease throughout, unless it has raised something else."""
        run(self._inner.__aexit__(*failure))


class Document(ForeignDocumentNames, Generic[T]):
    """A JSON value whose counters, sets and maps merge automatically. See AsyncDocument.

    The methods are spelled out, because derived ones would lose `T`.
    """

    def __init__(self, inner: AsyncDocument[T]) -> None:
        self._inner = inner

    def get(self, **options: Unpack[ReadOptions]) -> T | None:
        return run(self._inner.get(**options))

    def read(self, **options: Unpack[ReadOptions]) -> DocumentSnapshot[T]:
        return run(self._inner.read(**options))

    def watch(self, **options: Unpack[WatchOptions]) -> Watch[DocumentSnapshot[T]]:
        return Watch(self._inner.watch(**options))

    def put(self, value: T, **options: Unpack[PutDocumentOptions]) -> None:
        run(self._inner.put(value, **options))

    def delete(self, **options: Unpack[WriteOptions]) -> None:
        run(self._inner.delete(**options))

    def set(self, path: str | Sequence[str], value: Any, **options: Unpack[ApplyOptions]) -> T:
        return run(self._inner.set(path, value, **options))

    def unset(self, path: str | Sequence[str], **options: Unpack[ApplyOptions]) -> T | None:
        return run(self._inner.unset(path, **options))

    def increment(self, path: str | Sequence[str], by: int = 1, **options: Unpack[ApplyOptions]) -> T:
        return run(self._inner.increment(path, by, **options))

    def take(self, path: str | Sequence[str], by: int = 1, **options: Unpack[ApplyOptions]) -> T | None:
        return run(self._inner.take(path, by, **options))

    def add(self, path: str | Sequence[str], members: Collection[str], **options: Unpack[ApplyOptions]) -> T | None:
        return run(self._inner.add(path, members, **options))

    def remove(self, path: str | Sequence[str], members: Collection[str], **options: Unpack[ApplyOptions]) -> T | None:
        return run(self._inner.remove(path, members, **options))

    def apply(self, operations: Iterable[Mapping[str, Any]], **options: Unpack[ApplyOptions]) -> T | None:
        return run(self._inner.apply(operations, **options))


class _View(ForeignNames):
    def __init__(self, inner: AsyncView) -> None:
        self._inner = inner

    get = _blocking(AsyncView.get)
    watch = _watching(AsyncView.watch)
    put = _blocking(AsyncView.put)
    put_blind = _blocking(AsyncView.put_blind)
    delete = _blocking(AsyncView.delete)
    renew = _blocking(AsyncView.renew)
    update = _blocking(AsyncView.update)
    document = _derive(AsyncView.document, Document[Any])


class Bucket(_View):
    """A client that is bound to one bucket."""

    keys = _iterating(AsyncBucket.keys)
    entries = _iterating(AsyncBucket.entries)
    changes = _watching(AsyncBucket.changes)
    lease = _derive(AsyncBucket.lease, Lease)


class Items(_View):
    """A client that is bound to the ordered items of one key. See AsyncItems."""

    range = _iterating(AsyncItems.range)
    keys = _iterating(AsyncItems.keys)
    watch_range = _watching(AsyncItems.watch_range)
    delete_range = _blocking(AsyncItems.delete_range)


class _NeverSuspendingClient(AsyncDynamoClient):
    _create_runtime = staticmethod(BlockingRuntime)


class DynamoClient(ForeignNames):
    """Sends each request to one of `endpoints`, and fails over to another if necessary.

    `endpoints` are the client addresses of nodes, or the URL of a proxy. One client can serve all threads, and both sides
    of a fork. README.md describes the options.
    """

    def __init__(self, endpoints: str | Iterable[str], **options: Unpack[ClientOptions]) -> None:
        self._inner = _NeverSuspendingClient(endpoints, **options)

    @classmethod
    def from_binding(cls, name: str | None = None, **options: Any) -> DynamoClient:
        """Creates a client from a service binding or from environment variables."""
        return cls(**find_binding(name, options))

    get = _blocking(AsyncDynamoClient.get)
    watch = _watching(AsyncDynamoClient.watch)
    changes = _watching(AsyncDynamoClient.changes)
    put = _blocking(AsyncDynamoClient.put)
    put_blind = _blocking(AsyncDynamoClient.put_blind)
    delete = _blocking(AsyncDynamoClient.delete)
    renew = _blocking(AsyncDynamoClient.renew)
    update = _blocking(AsyncDynamoClient.update)
    lease = _derive(AsyncDynamoClient.lease, Lease)
    document = _derive(AsyncDynamoClient.document, Document[Any])
    bucket = _derive(AsyncDynamoClient.bucket, Bucket)
    items = _derive(AsyncDynamoClient.items, Items)
    batch = _blocking(AsyncDynamoClient.batch)
    keys = _iterating(AsyncDynamoClient.keys)
    entries = _iterating(AsyncDynamoClient.entries)
    scan = _blocking(AsyncDynamoClient.scan)
    scan_keys = _blocking(AsyncDynamoClient.scan_keys)
    time = _blocking(AsyncDynamoClient.time)
    close = _blocking(AsyncDynamoClient.close)

    def __enter__(self) -> DynamoClient:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

"""Read-modify-write of a value. `AsyncDynamoClient.update` describes the behavior."""

import enum
import itertools
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from typing import Any, Final

from ._caller import backoff
from ._entry import Entry, Sibling, name_of
from ._error import DynamoError, invalid
from ._names import Name, encode_segment
from ._options import GetOptions, PutOptions, check_options
from ._runtime import Runtime, Stop
from ._value import BYTES, LEASE_TYPE, encode_json, encode_value, is_json_type


class _NoChange(enum.Enum):
    NO_CHANGE = enum.auto()


NO_CHANGE: Final = _NoChange.NO_CHANGE
"""Returned by the function of an update to write nothing. None is an error: it usually is a forgotten `return`."""

_MAX_PLAIN_ATTEMPTS = 10
_MAX_ATOMIC_ATTEMPTS = 30  # of the atomic updates that compete for a key, only one succeeds at a time
_NO_MAX_AGE = datetime(9999, 12, 31, 23, 59, 59, 999_000, timezone.utc)  # keeps the lack of a limit or expiry
_FORMS: list[tuple[Any, str]] = [(BYTES, "bytes"), (str, "text"), (bool, "a bool"), ((int, float), "a number"),
                                 ((list, tuple), "a list"), (dict, "a dict")]


async def update_value(bucket: Name, get: Callable[..., Awaitable[Entry]], put: Callable[..., Awaitable[Entry]],
                       runtime: Runtime, change: Callable[[Any], object], options: Mapping[str, Any],
                       is_max_age_default: bool = False) -> Entry:
    """With `is_max_age_default`, the maximum age in `options` is a view's default, and a value keeps its own."""
    is_atomic = options.get("atomic", True)
    if not callable(change):
        raise invalid("update takes a function from the current value to the new one; to overwrite, use put")
    if is_atomic and options.keys() & {"r", "w", "pr", "pw"}:
        raise invalid("an atomic update uses a majority of the owners: omit r, w, pr and pw, or pass atomic=False")
    # An atomic update reads consistently, because after NO_CHANGE there is no put whose condition catches a stale read.
    get_options = check_options("get", GetOptions, {"consistent": True} if is_atomic else {}, options)
    keeps_siblings = not encode_segment(bucket, "bucket").endswith(".lww")
    if options.get("pr") == 0 and not keeps_siblings:
        raise invalid("in a last-write-wins bucket, an update with pr=0 could overwrite a value that it has not read: "
                      "omit pr")
    if "merge" in options and keeps_siblings and not get_options.get("consistent"):
        # With `merge`, the read needs no owner: a value that it misses becomes a sibling, which a later update merges.
        get_options.setdefault("pr", 0)
    conflicts = ("precondition_failed",) if is_atomic else ("too_many_siblings", "record_too_large")
    attempts = itertools.count(1)
    while True:
        entry = await get(**get_options)
        # A value written over a lease would expire with it, or be deleted by its release.
        if any(sibling.content_type == LEASE_TYPE for sibling in entry.siblings):
            raise invalid(f"{name_of(entry)} holds a lease; keep the data that it protects under another key")
        if entry.conflicted and "merge" in options:
            current = await runtime.resolve(options["merge"]([sibling.value for sibling in entry.siblings]))
            if current is None:
                raise invalid("merge returned None; return the merged value")
        else:
            current = entry.value
        value = await runtime.resolve(change(current))
        if value is NO_CHANGE:
            # Return new siblings, because the function may have modified the parsed value that the old ones cache.
            return replace(entry, siblings=tuple(replace(sibling) for sibling in entry.siblings))
        body, content_type = _encode_result(entry.siblings, current, value, options.get("content_type"))
        kept = _kept_expiry(bucket, entry.siblings, options, is_max_age_default)
        chosen = {**options, **kept, "content_type": content_type}
        if is_atomic:
            chosen["if_match"] = entry.etag
        try:
            return await put(entry, body, **check_options("put", PutOptions, {}, chosen))
        except DynamoError as error:
            attempt = next(attempts)
            is_last = attempt == (_MAX_ATOMIC_ATTEMPTS if is_atomic else _MAX_PLAIN_ATTEMPTS)
            # If the write may have been applied, starting over could apply the change twice.
            if error.code not in conflicts or error.maybe_applied or is_last:
                raise
        await runtime.sleep(backoff(attempt), Stop())


def _encode_result(siblings: Sequence[Sibling], current: object, value: Any, given: str | None) -> tuple[bytes, str]:
    """Encodes the function's result under the content type of the siblings, if they agree on one.

    A result of another form is refused, because it comes from a function that has mistaken the value for something else.
    """
    if value is None:
        raise invalid("the function returned None; return the new value, or NO_CHANGE")
    if given is not None or current is None:
        return encode_value(value, given)
    kept, *others = {sibling.content_type for sibling in siblings}
    before, after = _form_of(current), _form_of(value)
    remedy = "Return the whole new value; to change its type, also pass content_type"
    if before != after:
        raise invalid(f"the value is {before} ({kept}), but the function returned {after}. {remedy}")
    if others or _form_of(siblings[0].value) != after:
        return encode_value(value, None)
    return (encode_json(value), kept) if is_json_type(kept) else encode_value(value, kept)


def _form_of(value: object) -> str:
    return next((form for kind, form in _FORMS if isinstance(value, kind)), "another type")


def _kept_expiry(bucket: Name, siblings: Sequence[Sibling], options: Mapping[str, Any],
                 is_max_age_default: bool) -> dict[str, Any]:
    """The options that give the new value the latest times of its siblings, where `options` has no new ones."""
    has_ttl = options.keys() & {"ttl", "expires"}
    has_max_age = not is_max_age_default and options.keys() & {"max_age", "renewable_until"}
    if options.get("ttl") == 0:
        return {} if has_max_age else {"max_age": None, "renewable_until": None}
    if not siblings:
        return {}
    times = [(sibling.expires, sibling.renewable_until or sibling.expires) for sibling in siblings if sibling.expires]
    if len(times) < len(siblings):
        # A sibling never expires, so the bucket's default TTL must not apply.
        return {} if has_ttl or has_max_age else {"expires": _NO_MAX_AGE, "renewable_until": _NO_MAX_AGE}
    expires, until = map(max, zip(*times))
    if has_max_age:
        return {} if has_ttl else {"expires": expires}
    if not any(sibling.renewable_until for sibling in siblings):
        # A value without a maximum age gets the default one only together with a new TTL.
        return {} if has_ttl else {"expires": expires, "renewable_until": _NO_MAX_AGE}
    if not has_ttl:
        return {"expires": expires, "renewable_until": until}
    # In a Redis database, a limit 1 ms after the expiry is not a maximum age: it marks the database's default TTL.
    is_redis_database = re.fullmatch(r"redis\.\d+", encode_segment(bucket, "bucket"))
    return {} if is_redis_database and until - expires == timedelta(milliseconds=1) else {"renewable_until": until}

"""Converts values to bytes and a content type, and rejects those that would lose information."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any, TypeAlias

from ._error import DynamoError

Value: TypeAlias = str | bytes | int | float | Sequence[Any] | Mapping[str, Any]
"""Bytes are stored unchanged, text as UTF-8, and anything else as JSON, in which a tuple is a list."""

_BYTES = (bytes, bytearray, memoryview)
_JSON_TYPE = re.compile(r"[^;]*[/+]json\s*(;|$)", re.IGNORECASE)
_OTHER_CHARSET = re.compile(r'charset=(?!"?utf-?8)', re.IGNORECASE)


def encode_value(value: Value | None, content_type: str | None) -> tuple[bytes, str]:
    """Returns the bytes and their content type, which is inferred if it is None. Raises `invalid_argument`."""
    if value is None:
        raise DynamoError("None cannot be stored; use delete() to remove a key", "invalid_argument")
    if content_type is not None and not (content_type and content_type.isascii() and content_type.isprintable()):
        raise DynamoError("content_type must consist of printable ASCII characters", "invalid_argument")
    if isinstance(value, _BYTES):
        return bytes(value), content_type or "application/octet-stream"
    try:
        if isinstance(value, str):
            return value.encode(), content_type or "text/plain; charset=utf-8"
        text = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
        _check_lossless(value)
        return text.encode(), content_type or "application/json"
    except (TypeError, ValueError, RecursionError) as error:
        raise DynamoError(f"the value cannot be stored: {error}", "invalid_argument") from error


def _check_lossless(value: object) -> None:
    """Raises TypeError for what the json module would accept but change."""
    if isinstance(value, dict):
        for key, field in value.items():
            if not isinstance(key, str):
                raise TypeError(f"JSON would turn the key {key!r} into a string; use str keys")
            _check_lossless(field)
    elif isinstance(value, (list, tuple)):
        if hasattr(value, "_fields"):
            raise TypeError(f"JSON would drop the field names of {type(value).__name__}; use _asdict()")
        for item in value:
            _check_lossless(item)


def kept_content_type(content_types: Collection[str], value: Value) -> str | None:
    """Returns the content type of the replaced siblings, if they agree on it and it can describe `value`."""
    if len(content_types) != 1:
        return None
    [kept] = content_types
    if not isinstance(value, _BYTES) and _OTHER_CHARSET.search(kept):
        return None
    is_json_type = _JSON_TYPE.match(kept) is not None
    if not isinstance(value, (str, _BYTES)):
        return kept if is_json_type else None
    if is_json_type:
        try:
            json.loads(encode_value(value, None)[0])
        except ValueError:
            return None
    return kept

"""Converts values to bytes and a content type, and rejects those that would lose information."""

import json
import math
import re
from collections.abc import Mapping, Sequence
from typing import Any, TypeAlias

from ._error import DynamoError

Value: TypeAlias = str | bytes | int | float | Sequence[Any] | Mapping[str, Any]
"""Bytes are stored unchanged, text as UTF-8, and anything else as JSON, in which a tuple is a list."""

LEASE_TYPE = "application/vnd.dynamokv.lease+json"
BYTES = (bytes, bytearray, memoryview)
_SUGGESTIONS = {"Entry": "Use its value.", "Sibling": "Use its value.", "coroutine": "Is an await missing?"}
_JSON_TYPE = re.compile(r"[^;]*[/+]json\s*(;|$)", re.IGNORECASE)
_OTHER_CHARSET = re.compile(r'charset=(?!"?utf-?8)', re.IGNORECASE)


def encode_value(value: object, content_type: str | None) -> tuple[bytes, str]:
    """Returns the bytes and their content type, which is inferred if it is None. Raises `invalid_argument`."""
    if value is None:
        raise DynamoError("None cannot be stored; use delete() to remove a key", "invalid_argument")
    if content_type is not None and not (content_type and content_type.isascii() and content_type.isprintable()):
        raise DynamoError("content_type must consist of printable ASCII characters", "invalid_argument")
    if isinstance(value, BYTES):
        return bytes(value), content_type or "application/octet-stream"
    if not isinstance(value, str):
        return encode_json(value), content_type or "application/json"
    content_type = content_type or "text/plain; charset=utf-8"
    if is_json_type(content_type) and not _is_json(value):
        raise DynamoError(f"a str is stored as its text, which is not {content_type}; use json.dumps()", "invalid_argument")
    if _OTHER_CHARSET.search(content_type):
        raise DynamoError(f"a str is stored as UTF-8, which is not {content_type}; encode it as bytes", "invalid_argument")
    try:
        return value.encode(), content_type
    except ValueError as error:
        raise DynamoError(f"the value cannot be stored: {error}", "invalid_argument") from error


def encode_json(value: object) -> bytes:
    """Raises `invalid_argument`."""
    try:
        text = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_reject)
        _check_lossless(value)
        return text.encode()
    except (TypeError, ValueError, RecursionError) as error:
        raise DynamoError(f"the value cannot be stored: {error}", "invalid_argument") from error


def _reject(value: object) -> None:
    kind = type(value).__name__
    raise TypeError(f"JSON has no {kind}. {_SUGGESTIONS.get(kind, 'Convert it to a dict, list, str or number.')}")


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


def decode_text(value: bytes) -> str:
    """Raises `unreadable_value` if the bytes are not UTF-8."""
    try:
        return value.decode()
    except UnicodeDecodeError as error:
        raise DynamoError("the value is not valid UTF-8; use its bytes instead", "unreadable_value") from error


def decode_json(value: bytes) -> Any:
    """Raises `unreadable_value` if the bytes are not JSON, or contain a number that a float would round."""
    try:
        text = decode_text(value).removeprefix("\ufeff")
        return json.loads(text, parse_float=_parse_float, parse_constant=_reject_constant)
    except ValueError as error:
        raise DynamoError(f"the value is not JSON ({error}); use text() or its bytes", "unreadable_value") from error


def _parse_float(token: str) -> float:
    number = float(token)
    digits = len(token.lower().partition("e")[0].replace(".", "").strip("-0"))
    # Some languages print every float with 17 digits, so only longer numbers are more precise.
    if digits > 17 or (digits > 0 and (number == 0 or math.isinf(number))):
        raise DynamoError(f"{token} does not fit in a float; parse text() yourself", "unreadable_value")
    return number


def _reject_constant(token: str) -> None:
    raise ValueError(f"JSON has no {token}")


def _is_json(text: str) -> bool:
    try:
        json.loads(text, parse_int=str, parse_constant=_reject_constant)
    except (ValueError, RecursionError):
        return False
    return True


def is_json_type(content_type: str) -> bool:
    return _JSON_TYPE.match(content_type) is not None


def is_text_type(content_type: str) -> bool:
    """Whether the content type is one for text in UTF-8."""
    return content_type.lower().startswith("text/") and not _OTHER_CHARSET.search(content_type)

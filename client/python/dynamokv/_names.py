from typing import TypeAlias
from urllib.parse import quote, unquote_to_bytes

from ._error import DynamoError

Name: TypeAlias = str | bytes
"""A bucket name or key. A str is encoded as UTF-8."""

Key: TypeAlias = Name | tuple[Name, Name]
"""A key, or the key and sort key of an item."""


def key_path(bucket: Name, key: Key) -> str:
    if isinstance(key, tuple):
        if len(key) != 2:
            raise DynamoError(f"an item is named by (key, sort), got {len(key)} elements", "invalid_argument")
        return f"{range_path(bucket, key[0])}/{encode_segment(key[1], 'sort key')}"
    return f"/v1/kv/{encode_segment(bucket, 'bucket')}/{encode_segment(key, 'key')}"


def range_path(bucket: Name, key: Name) -> str:
    return f"/v1/items/{encode_segment(bucket, 'bucket')}/{encode_segment(key, 'key')}"


def decode_name(escaped: str) -> Name:
    name = unquote_to_bytes(escaped)
    try:
        return name.decode()
    except UnicodeDecodeError:
        return name


def encode_segment(name: Name, label: str) -> str:
    """Percent-encodes a path segment, including `.` and `..`, which proxies would otherwise resolve."""
    if not isinstance(name, (str, bytes)):
        raise DynamoError(f"the {label} must be str or bytes, got {type(name).__name__}", "invalid_argument")
    try:
        escaped = quote(name if isinstance(name, bytes) else name.encode(), safe="")
    except UnicodeEncodeError as error:
        raise DynamoError(f"the {label} is not valid Unicode", "invalid_argument") from error
    if escaped == "":
        raise DynamoError(f"the {label} is empty", "invalid_argument")
    return escaped.replace(".", "%2E") if escaped in (".", "..") else escaped

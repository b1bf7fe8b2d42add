import os
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from ._error import DynamoError

_PASSWORD_REFRESH_SECONDS = 1.0


def find_binding(name: str | None, overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Returns DynamoClient arguments from a service binding (servicebinding.io), or else from DYNAMOKV_* variables.

    An override that is None overrides nothing. The binding's CA does not apply if `overrides` replaces its endpoints
    with http ones. Its key `routing` does not apply to any other endpoints, and DYNAMOKV_ROUTING overrides that key.
    """
    overrides = {option: value for option, value in overrides.items() if value is not None}
    found = _find(name)
    variable = os.environ.get("DYNAMOKV_ROUTING", "")
    if variable not in ("", "true", "false"):
        raise DynamoError(f"DYNAMOKV_ROUTING must be true or false, not {variable!r}", "invalid_argument")
    if variable or "endpoints" in overrides:
        found["routing"] = variable == "true"
    if "endpoints" not in overrides:
        return {**found, **overrides}
    given = overrides["endpoints"]
    endpoints = [given] if isinstance(given, str) else list(given)
    if all(str(endpoint).lower().startswith("http://") for endpoint in endpoints):
        found["ca_file"] = None
    return {**found, **overrides, "endpoints": endpoints}


def _find(name: str | None) -> dict[str, Any]:
    root = os.environ.get("SERVICE_BINDING_ROOT")
    try:
        directories = sorted(Path(root).iterdir()) if root else []
    except OSError as error:
        raise DynamoError(f"cannot read the bindings in {root}: {error}", "invalid_argument") from error
    matches = [path for path in directories if _read_field(path, "type") == "dynamokv" and name in (None, path.name)]
    if len(matches) > 1:
        names = ", ".join(path.name for path in matches)
        raise DynamoError(f"{root} has several DynamoKV bindings; specify one of {names}", "invalid_argument")
    if matches:
        return _read_binding(matches[0])
    if name is not None:
        raise DynamoError(f"no DynamoKV binding named {name} in {root}", "invalid_argument")
    endpoints = os.environ.get("DYNAMOKV_ENDPOINTS")
    if not endpoints:
        message = "no DynamoKV service binding found, and DYNAMOKV_ENDPOINTS is not set"
        raise DynamoError(message, "invalid_argument")
    return {
        "endpoints": [endpoint.strip() for endpoint in endpoints.split(",")],
        "ca_file": os.environ.get("DYNAMOKV_CA_FILE"),
        "user": os.environ.get("DYNAMOKV_USER"),
        "password": os.environ.get("DYNAMOKV_PASSWORD", ""),
    }


def _read_binding(directory: Path) -> dict[str, Any]:
    uri = _read_field(directory, "uri")
    if uri is None:
        raise DynamoError(f"the binding {directory} has no uri file", "invalid_argument")
    ca_file = directory / "ca.crt"
    return {
        "endpoints": [uri],
        "ca_file": str(ca_file) if ca_file.exists() else None,
        "user": _read_field(directory, "username"),
        "password": _password_reader(directory),
        "routing": _read_field(directory, "routing") == "true",
    }


def _password_reader(directory: Path) -> Callable[[], str]:
    """Rereads the password periodically to pick up rotations."""
    password = _read_field(directory, "password") or ""
    read_at = time.monotonic()

    def current() -> str:
        nonlocal password, read_at
        if not password or time.monotonic() - read_at >= _PASSWORD_REFRESH_SECONDS:
            # The file may be missing briefly while the binding is being updated.
            password = _read_text(directory / "password") or password
            # The password counts as fresh only once it is stored, or other threads would meanwhile send the old one.
            read_at = time.monotonic()
        return password

    return current


def _read_field(directory: Path, name: str) -> str | None:
    """Like `_read_text`, but raises DynamoError for a file that is not text."""
    text = _read_text(directory / name)
    if text is not None and "\0" in text:
        raise DynamoError(f"{directory / name} is UTF-16 or binary; it must be UTF-8 text", "invalid_argument")
    return text


def _read_text(path: Path) -> str | None:
    try:
        return path.read_text(encoding="utf-8-sig", errors="replace").strip()
    except OSError:
        return None

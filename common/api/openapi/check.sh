#!/bin/sh
# Checks the OpenAPI documents with third-party tools: both must pass a linter, and a client generated from the
# document that a node serves must be able to put and get a key. Run `make build` first. Requires npm, Python 3.15
# or newer with pip, and access to package registries. The last line reports the number of passed and failed checks.
set -eu
cd "$(dirname "$0")/../../.."
work=$(mktemp -d)
trap './dynamokv local wipe --dir "$work/cluster" || true; rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM

REDOCLY_TELEMETRY=off npx --yes @redocly/cli@2.83.0 lint docs/reference/openapi-client.json docs/reference/openapi-admin.json

PORT_OFFSET=1900
./dynamokv local up --nodes 1 --dir "$work/cluster" --port-offset $PORT_OFFSET
url=http://127.0.0.1:$((8081 + PORT_OFFSET))
python3 -m venv --without-pip "$work/env"
python3 -m pip --disable-pip-version-check --python "$work/env" install --quiet openapi-python-client==0.29.1
PATH=$work/env/bin:$PATH
openapi-python-client generate --url $url/openapi.json --meta none --output-path "$work/generated"
PYTHONPATH=$work python - $url <<'PROGRAM'
import io
import sys

from generated import Client
from generated.api.default import get, put
from generated.types import File

client = Client(base_url=sys.argv[1])
written = put.sync_detailed("carts", "a/b ü", client=client, body=File(payload=io.BytesIO(b"milk")))
assert written.status_code == 204, written
read = get.sync("carts", "a/b ü", client=client)
assert read.payload.read() == b"milk", read
PROGRAM
echo "2 passed, 0 failed"

#!/bin/sh
# Installs the client into an empty virtual environment, and checks that it has no dependencies without its extra, and
# passes strict type checking. Requires Python 3.15 or newer with pip, and access to a package registry. The last line reports the
# number of passed and failed checks.
set -u
cd "$(dirname "$0")" || exit 1
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

passed=0
failed=0
run_check() {
  if "$@"; then passed=$((passed + 1)); else
    failed=$((failed + 1))
    echo "FAILED: Python client: $1"
  fi
}

pip() { python3 -m pip --disable-pip-version-check --python "$work/env" "$@"; }

has_no_dependencies() {
  python3 -m venv --without-pip "$work/env" && pip install --quiet . && pip freeze >"$work/packages" &&
    [ "$(cut -d ' ' -f 1 "$work/packages")" = dynamokv ]
}

# Run mypy outside this directory, so that it checks the installed package instead of the sources.
passes_type_check() {
  pip install --quiet --constraint ../../test/e2e/requirements.txt '.[asyncio]' &&
    pip install --quiet --target "$work/mypy" mypy==2.5.0 && cd "$work" &&
    PYTHONPATH=mypy python3 -m mypy --python-executable env/bin/python --strict -p dynamokv
}

run_check has_no_dependencies
run_check passes_type_check
echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ]

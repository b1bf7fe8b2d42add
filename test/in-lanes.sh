#!/usr/bin/env bash
# in-lanes.sh LANES WRAPPER FILE...: runs mocha on each file under WRAPPER, up to LANES files at a time, in order.
#
# These files use fixed addresses, so each needs a network namespace or a Kubernetes of its own, which the workers of
# `mocha --parallel` cannot have. WRAPPER provides it, and finds the number of its lane (from 1) in TEST_LANE.
# MOCHA_ARGS holds further options for mocha. The output of a file is printed when the file has ended.
set -euo pipefail
lanes=$1
export WRAPPER=$2
shift 2
[ $# -gt 0 ] || { echo "in-lanes.sh: no test files" >&2 && exit 2; }
WORK=$(mktemp -d)
export WORK
trap 'rm -rf "$WORK"' EXIT

run_file() {
  local log=$WORK/$SLOT
  TEST_LANE=$((SLOT + 1)) bash -c "$WRAPPER node_modules/.bin/mocha ${MOCHA_ARGS:-} $1" >"$log" 2>&1 </dev/null ||
    echo "FAILED: $1" >>"$WORK/failed"
  echo "== $1 ($SECONDS s)" | cat - "$log"
}
export -f run_file

printf '%s\n' "$@" | xargs --max-procs="$lanes" --process-slot-var=SLOT -n 1 bash -c 'run_file "$1"' bash
if [ -e "$WORK/failed" ]; then cat "$WORK/failed" && exit 1; fi
echo "all $# files passed"

#!/usr/bin/env bash
# run-parallel.sh WORKERS WRAPPER FILE...: runs mocha on each file under WRAPPER, in order, up to WORKERS at a time.
#
# These tests use fixed addresses, so each file needs its own network namespace or Kubernetes cluster, which `mocha
# --parallel` cannot provide. WRAPPER sets that up, and receives the 1-based worker number in TEST_WORKER.
# MOCHA_ARGS holds extra options for mocha. A file's output is printed when it finishes.
set -euo pipefail
workers=$1
export WRAPPER=$2
shift 2
[ $# -gt 0 ] || { echo "run-parallel.sh: no test files" >&2 && exit 2; }
WORK=$(mktemp -d)
export WORK
trap 'rm -rf "$WORK"' EXIT

run_file() {
  local log=$WORK/$SLOT
  TEST_WORKER=$((SLOT + 1)) bash -c "$WRAPPER node_modules/.bin/mocha ${MOCHA_ARGS:-} $1" >"$log" 2>&1 </dev/null ||
    echo "FAILED: $1" >>"$WORK/failed"
  echo "== $1 ($SECONDS s)" | cat - "$log"
}
export -f run_file

printf '%s\n' "$@" | xargs --max-procs="$workers" --process-slot-var=SLOT -n 1 bash -c 'run_file "$1"' bash
if [ -e "$WORK/failed" ]; then cat "$WORK/failed" && exit 1; fi
echo "all $# files passed"

#!/usr/bin/env bash
# build-earlier-versions.sh COMMIT...: builds each commit into dist/earlier/COMMIT for the upgrade tests, unless it is
# there already. The tests cannot do that themselves, because their network namespace does not reach the npm registry.
set -euo pipefail
cd "$(dirname "$0")/../.."

[ "$(git rev-parse --is-shallow-repository)" = false ] || git fetch --quiet --unshallow

for commit in "$@"; do
  target=dist/earlier/$commit
  [ -e "$target/built" ] && continue
  if ! git rev-parse --quiet --verify "$commit^{commit}" >/dev/null; then
    echo "the upgrade tests need commit $commit, which this repository lacks" >&2
    exit 1
  fi
  echo "building commit $commit in $target"
  rm -rf "$target"
  mkdir -p "$target"
  git archive "$commit" | tar -x -C "$target"
  (
    cd "$target"
    npm ci --include=dev --include=optional --include=peer --ignore-scripts --no-audit --no-fund --no-update-notifier --loglevel=error
    npm run --silent compile
    touch built
  )
done

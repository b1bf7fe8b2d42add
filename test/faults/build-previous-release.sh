#!/usr/bin/env bash
# Builds the previous release into dist/previous-release for upgrade.test.ts, unless it is there already. The test
# cannot do that itself, because its network namespace does not reach the npm registry.
set -euo pipefail
cd "$(dirname "$0")/../.."
target=dist/previous-release
# Takes the place of a release until there is a tag.
pinned=5b9c84d0f8eaa79ee4ed19dae07a93400cc492d6

# Prefers the previous minor version, which differs more than an earlier patch version.
minor=$(node -p 'require("./package.json").version.replace(/\d+$/, "")')
tags=$(git tag --list 'v[0-9]*' --merged HEAD --no-contains HEAD --sort=-version:refname)
previous=$(awk -v own="v$minor" 'index($0, own) != 1 {print; exit}' <<<"$tags")
previous=${previous:-$(sed -n 1p <<<"${tags:-$pinned}")}
if ! commit=$(git rev-parse --quiet --verify "$previous^{commit}"); then
  rm -rf "$target"
  echo "the upgrade test needs commit $previous; in a shallow clone, run: git fetch --unshallow --tags" >&2
  exit 1
fi
if [ -f "$target/commit" ] && [ "$(cat "$target/commit")" = "$commit" ]; then exit 0; fi

echo "building the previous release, $previous, in $target"
rm -rf "$target"
mkdir -p "$target"
git archive "$commit" | tar -x -C "$target"
cd "$target"
npm ci --include=dev --include=optional --include=peer --ignore-scripts --no-audit --no-fund --no-update-notifier --loglevel=error
npm run --silent compile
echo "$commit" >commit

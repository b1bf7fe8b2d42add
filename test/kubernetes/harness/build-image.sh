#!/usr/bin/env bash
# build-image.sh NAME:TAG: builds the project's Dockerfile as localhost/NAME:TAG, on a substitute for its base
# image. Needs what build.sh made, but no cluster.
source "$(dirname "$0")/settings.sh"

image=localhost/$1
read -r -d '' -a options < <(build_options) || true

say "building $image"
log=$(mktemp)
trap 'rm -f "$log"' EXIT
buildah bud --layers "${options[@]}" -t "$image" "$PROJECT" >"$log" 2>&1 || {
  cat "$log" >&2
  fail "$image could not be built"
}

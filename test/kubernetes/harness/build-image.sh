#!/usr/bin/env bash
# build-image.sh NAME:TAG [CHECKOUT]: builds the project's Dockerfile as localhost/NAME:TAG, using the locally built
# base image. Requires build.sh to have run, but no cluster.
source "$(dirname "$0")/settings.sh"

image=localhost/$1
read -r -d '' -a options < <(build_options) || true

info "building $image"
log=$(mktemp)
trap 'rm -f "$log"' EXIT
buildah bud --layers "${options[@]}" -t "$image" "${2:-$PROJECT}" >"$log" 2>&1 || {
  cat "$log" >&2
  fail "failed to build $image"
}

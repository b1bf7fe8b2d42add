#!/usr/bin/env bash
# image.sh REGISTRY/NAME [BUILD-OPTIONS…]: builds the image, tags it with the chart's appVersion and pushes it. Uses
# the first of docker, podman and buildah that works, unless BUILDER specifies one.
set -euo pipefail
cd "$(dirname "$0")/.."
fail() {
  echo "make image: $*" >&2
  exit 1
}

repository=${1:-}
case $repository in
  */*) ;;
  *) fail "IMAGE must be a repository that you can push to, e.g. make image IMAGE=registry.example.com/team/dynamokv" ;;
esac
case ${repository##*/} in *:* | *@*) fail "remove the tag from $repository; the image is tagged with the chart's version" ;; esac
shift

# Whether a tool is installed and usable. For docker, this includes a running daemon.
is_usable() { command -v "$1" >/dev/null && "$1" info >/dev/null 2>&1; }
tool=${BUILDER:-}
for candidate in docker podman buildah; do
  if [ -z "$tool" ] && is_usable $candidate; then tool=$candidate; fi
done
[ -n "$tool" ] || fail "no usable image builder found; install docker, podman or buildah, or start the docker daemon"
version=$(sed -n 's/^appVersion: *"\{0,1\}\([^"]*\)"\{0,1\}$/\1/p' charts/dynamokv/Chart.yaml)
# buildah does not cache layers by default.
[ "$tool" != buildah ] || set -- --layers "$@"
"$tool" build "$@" -t "$repository:$version" .
"$tool" push "$repository:$version"
echo "pushed $repository:$version"

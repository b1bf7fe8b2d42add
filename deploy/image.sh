#!/usr/bin/env bash
# image.sh REGISTRY/NAME [BUILD-OPTIONS…]: builds the image and pushes it under a tag that identifies this build: the
# chart's appVersion and the image ID. Uses the first of docker, podman and buildah that works, unless BUILDER
# specifies one.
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
case ${repository##*/} in *:* | *@*) fail "remove the tag from $repository; each build gets a tag of its own" ;; esac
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
# With Docker's containerd image store, the ID would cover an attestation with the time of the build. An unchanged
# image would then get a new tag, and an upgrade to it would call for a restart of every node.
export BUILDX_NO_DEFAULT_ATTESTATIONS=1
id_file=$(mktemp)
trap 'rm -f "$id_file"' EXIT
"$tool" build "$@" --iidfile "$id_file" -t "$repository:$version" .
tag=$version-$(sed 's/^sha256://' "$id_file" | cut -c 1-12)
"$tool" tag "$repository:$version" "$repository:$tag"
"$tool" push "$repository:$tag"
# The chart reads its default tag from this file.
echo "$repository:$tag" >charts/dynamokv/last-image
echo "pushed $repository:$tag"
echo "The chart in this checkout now uses it by default. To install it or upgrade to it, run:"
echo "  helm upgrade --install dynamokv charts/dynamokv --namespace dynamokv --create-namespace --reset-then-reuse-values \\"
echo "    --set image.repository=$repository --set-string image.tag=$tag,image.digest="

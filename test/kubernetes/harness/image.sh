#!/usr/bin/env bash
# image.sh NAME:TAG [MORE-TAGS…]: puts the image that build-image.sh has built on every host, as
# localhost/NAME:TAG. Each further tag gives the same image one more name: localhost/NAME:MORE-TAG.
source "$(dirname "$0")/settings.sh"

image=localhost/$1
shift
archive=$DIR/image.tar
rm -f "$archive"
buildah push -q --disable-compression "$image" "oci-archive:$archive:$image" >/dev/null
for host in "${HOSTS[@]}"; do
  on_host "$host" images import "$archive" >/dev/null
  for tag in "$@"; do on_host "$host" images tag --force "$image" "${image%:*}:$tag" >/dev/null; done
done
rm -f "$archive"

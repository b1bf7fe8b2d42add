#!/usr/bin/env bash
# image.sh NAME:TAG [EXTRA-TAG…]: loads the image built by build-image.sh onto every host as localhost/NAME:TAG, and
# also tags it as localhost/NAME:EXTRA-TAG.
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

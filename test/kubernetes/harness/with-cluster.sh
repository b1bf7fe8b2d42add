#!/usr/bin/env bash
# with-cluster.sh COMMAND…: runs the command against a Kubernetes, and ends with its exit code.
#
# - If KUBECONFIG is set, that cluster is used. DYNAMOKV_TEST_IMAGE and DYNAMOKV_TEST_IMAGE_NEXT must then name
#   two images that its hosts can run. They may be the same image under two names. DYNAMOKV_TEST_REGISTRY must
#   name a registry.
# - If not, a throwaway cluster is made. It is removed afterwards, unless it was up before. TEST_LANES is the
#   number of clusters, 1 if missing. in-lane.sh runs a command against one of them.
#
# The command finds:
#
# - KUBECONFIG, and kubectl, helm and skaffold in its PATH
# - the two images
# - DYNAMOKV_TEST_REGISTRY: a registry that one can push to and that the hosts pull from
# - DYNAMOKV_TEST_FAULT: a program that kills and starts hosts and the API server, if they are ours
# - DYNAMOKV_TEST_MATERIAL: the directory of material.sh. Set it to nothing beforehand if no test needs it.
DYNAMOKV_TEST_MATERIAL=${DYNAMOKV_TEST_MATERIAL-$("$(dirname "$0")/material.sh")} || exit
export DYNAMOKV_TEST_MATERIAL
if [ -n "${KUBECONFIG:-}" ]; then
  : "${DYNAMOKV_TEST_IMAGE:?names an image that the hosts of this cluster can run}"
  : "${DYNAMOKV_TEST_IMAGE_NEXT:?names another image that the hosts of this cluster can run}"
  : "${DYNAMOKV_TEST_REGISTRY:?names a registry, or a part of one, that you may push to and this cluster pulls from}"
  TEST_LANES=1 exec "$@"
fi
source "$(dirname "$0")/settings.sh"
export TEST_LANES=${TEST_LANES:-1} DYNAMOKV_TEST_FAULT=$HARNESS/fault.sh

# in_lanes COMMAND…: runs it for every lane at once. Fails if it fails for one of them.
in_lanes() {
  local lane job jobs=()
  for lane in $(seq "$TEST_LANES"); do
    TEST_LANE=$lane "$HARNESS/in-lane.sh" "$@" &
    jobs+=($!)
  done
  for job in "${jobs[@]}"; do wait "$job"; done
}

"$HARNESS/build.sh"
was_up=0
if runs kube-apiserver; then was_up=1; fi
remove() { [ $was_up = 1 ] || in_lanes "$HARNESS/down.sh"; }
# The remains of a harness that was not stopped in order, as after a reboot, are no new cluster.
remove
trap remove EXIT
trap 'exit 130' INT TERM
"$HARNESS/build-image.sh" dynamokv:test
in_lanes "$HARNESS/up.sh"
in_lanes "$HARNESS/image.sh" dynamokv:test next
export DYNAMOKV_TEST_IMAGE=localhost/dynamokv:test DYNAMOKV_TEST_IMAGE_NEXT=localhost/dynamokv:next
export DYNAMOKV_TEST_REGISTRY=$REGISTRY CONTAINERS_REGISTRIES_CONF=$DIR/conf/registries.conf
DYNAMOKV_TEST_BUILD_OPTIONS=$(build_options | tr '\n' ' ')
export DYNAMOKV_TEST_BUILD_OPTIONS
"$@"

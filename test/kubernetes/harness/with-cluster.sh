#!/usr/bin/env bash
# with-cluster.sh COMMAND…: runs the command against a Kubernetes cluster and exits with its status.
#
# - If KUBECONFIG is set, that cluster is used. DYNAMOKV_TEST_IMAGE and DYNAMOKV_TEST_IMAGE_NEXT must then name
#   two images that its hosts can run, which may be two tags of one image, and DYNAMOKV_TEST_REGISTRY a registry.
# - Otherwise TEST_WORKERS (default 1) disposable clusters are started. They are removed afterwards, unless they
#   were already running. in-worker.sh runs a command against one of them.
#
# The command's environment contains:
#
# - KUBECONFIG, and a PATH with kubectl and helm, and skaffold if build.sh has built it
# - DYNAMOKV_TEST_IMAGE and DYNAMOKV_TEST_IMAGE_NEXT
# - DYNAMOKV_TEST_REGISTRY: a registry that tests can push to and the hosts can pull from
# - DYNAMOKV_TEST_CHART_OUTDATED, if the command names upgrade.test.ts: a chart from before the previous version
# - DYNAMOKV_TEST_IMAGE_PREVIOUS and DYNAMOKV_TEST_CHART_PREVIOUS, if the command names upgrade.test.ts: the image and
#   the chart of the commit UPGRADE_FROM (disposable clusters only)
# - DYNAMOKV_TEST_FAULT: a program that kills and restarts hosts and the API server (disposable clusters only)
# - DYNAMOKV_TEST_FIXTURES: the directory prepared by fixtures.sh. Set it to the empty string to skip that step.
DYNAMOKV_TEST_FIXTURES=${DYNAMOKV_TEST_FIXTURES-$("$(dirname "$0")/fixtures.sh")} || exit
export DYNAMOKV_TEST_FIXTURES
if [ -n "${KUBECONFIG:-}" ]; then
  : "${DYNAMOKV_TEST_IMAGE:?must name an image that the hosts of this cluster can run}"
  : "${DYNAMOKV_TEST_IMAGE_NEXT:?must name another image that the hosts of this cluster can run}"
  : "${DYNAMOKV_TEST_REGISTRY:?must name a registry or registry path that you can push to and this cluster can pull from}"
  TEST_WORKERS=1 exec "$@"
fi
source "$(dirname "$0")/settings.sh"
export TEST_WORKERS=${TEST_WORKERS:-1} DYNAMOKV_TEST_FAULT=$HARNESS/fault.sh

# in_each_worker COMMAND…: runs the command for all workers concurrently. Fails if any of them fails.
in_each_worker() {
  local worker job jobs=()
  for worker in $(seq "$TEST_WORKERS"); do
    TEST_WORKER=$worker "$HARNESS/in-worker.sh" "$@" &
    jobs+=($!)
  done
  for job in "${jobs[@]}"; do wait "$job"; done
}

"$HARNESS/build.sh"
was_up=0
if is_running kube-apiserver; then was_up=1; fi
remove() { [ $was_up = 1 ] || in_each_worker "$HARNESS/down.sh"; }
# Clean up after a harness that was not shut down cleanly, for example after a reboot.
remove
trap remove EXIT
trap 'exit 130' INT TERM
"$HARNESS/build-image.sh" dynamokv:test
in_each_worker "$HARNESS/up.sh"
in_each_worker "$HARNESS/image.sh" dynamokv:test next
if [[ "$*" == *upgrade.test.ts* ]]; then
  previous=$BUILT/previous
  rm -rf "$previous" && mkdir "$previous"
  git -C "$PROJECT" archive "${UPGRADE_FROM:-ee8421a52}" | tar -x -C "$previous" ||
    fail "the upgrade test needs the Git history; in a shallow clone, run: git fetch --unshallow"
  # This chart has outdated CRDs and the value `scope`, which two of the tests need.
  git -C "$PROJECT" archive --prefix=outdated-chart/ 2d22a09a:charts/dynamokv | tar -x -C "$BUILT"
  export DYNAMOKV_TEST_CHART_OUTDATED=$BUILT/outdated-chart
  "$HARNESS/build-image.sh" dynamokv:previous "$previous"
  in_each_worker "$HARNESS/image.sh" dynamokv:previous
  export DYNAMOKV_TEST_IMAGE_PREVIOUS=localhost/dynamokv:previous DYNAMOKV_TEST_CHART_PREVIOUS=$previous/charts/dynamokv
fi
export DYNAMOKV_TEST_IMAGE=localhost/dynamokv:test DYNAMOKV_TEST_IMAGE_NEXT=localhost/dynamokv:next
export DYNAMOKV_TEST_REGISTRY=$REGISTRY CONTAINERS_REGISTRIES_CONF=$DIR/conf/registries.conf
DYNAMOKV_TEST_BUILD_OPTIONS=$(build_options | tr '\n' ' ')
export DYNAMOKV_TEST_BUILD_OPTIONS
"$@"

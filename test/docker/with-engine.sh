#!/usr/bin/env bash
# with-engine.sh COMMAND…: runs the command against a disposable Docker engine, and exits with its status. The engine
# has this checkout's image as `dynamokv`, and DYNAMOKV_TEST_REGISTRY names a registry that it can push to.
#
# The engine and the command share a private network and a private /run, so they do not disturb another Docker on
# this machine. Buildah builds the image, because its cache already holds SQLite if the Kubernetes tests have run.
source "$(dirname "$0")/../kubernetes/harness/settings.sh"

if [ "${1:-}" != --in-namespace ]; then
  "$HARNESS/build.sh"
  "$HARNESS/build-image.sh" dynamokv:docker
  scratch=$(mktemp -d)
  trap 'rm -rf "$scratch"' EXIT
  buildah push -q localhost/dynamokv:docker "docker-archive:$scratch/image.tar:dynamokv:latest"
  DOCKER_CONFIG=$scratch node "$PROJECT/test/support/private-network.ts" "$0" --in-namespace "$@"
  exit
fi
shift

DIR=$DOCKER_CONFIG
export PATH=/opt/docker/usr/bin:/opt/docker/usr/sbin:$PATH DYNAMOKV_TEST_REGISTRY=$REGISTRY
unset DOCKER_HOST DOCKER_CONTEXT
mount -t tmpfs none /run
mkdir "$DIR/log" "$DIR/pid"
echo '{"cliPluginsExtraDirs": ["/opt/docker/usr/libexec/docker/cli-plugins"]}' >"$DIR/config.json"
# Docker Desktop also keeps its images in containerd.
echo '{"features": {"containerd-snapshotter": true}}' >"$DIR/daemon.json"

# After SIGTERM, the engine stops its containers and its containerd. SIGKILL would leave them running.
stop() {
  for name in dockerd registry; do if is_running $name; then kill "$(pid_of $name)"; fi; done
  wait
}
trap stop EXIT
trap 'exit 130' INT TERM
start dockerd dockerd --config-file "$DIR/daemon.json" --data-root "$DIR/data"
start registry crane registry serve --address="$REGISTRY"
wait_until 120 "the Docker engine" docker info
docker load --quiet --input "$DIR/image.tar"
"$@"

# shellcheck shell=bash
# What the scripts of the harness share: where things are, the names of the hosts, and how to start and end a
# program. Sourced, never run.
set -euo pipefail

HARNESS=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
PROJECT=$(cd "$HARNESS/../../.." && pwd)
# What build.sh makes, for all harnesses.
BUILT=${DYNAMOKV_KUBERNETES_DIR:-/tmp/dynamokv-kubernetes}
BIN=$BUILT/bin
PROGRAM_DIR=$BUILT/programs
# Each lane of tests can have a harness of its own, with its own network (in-lane.sh), state and control groups.
# The path is short, because sockets in it have names of at most 107 bytes.
LANE=${TEST_LANE:-1}
NETWORK=dynamokv-lane-$LANE
DIR=$BUILT/$LANE
HOSTS=(host-a host-b host-c) # in zone-a, zone-b and zone-c
HOST_NETWORK=10.244.255      # the hosts' own addresses: .1, .2, .3
POD_NETWORK=10.244.0.0/16
SERVICE_NETWORK=10.96.0.0/16
BRIDGE=kube0
ETCD_PORT=12379
# The same for all hosts, because they share one kernel. Without TLS, as Kubernetes expects of localhost.
REGISTRY=localhost:5000

export KUBECONFIG=$DIR/conf/admin.kubeconfig PATH=$BIN:$PROGRAM_DIR/bin:$PATH
# For buildah, which builds images without a daemon.
export STORAGE_DRIVER=overlay BUILDAH_ISOLATION=chroot

# Options for the build of an image: stand-ins for its base images, and the registry from which this machine's
# npm fetches packages.
build_options() {
  local npmrc
  npmrc=$(npm config get globalconfig 2>/dev/null)
  # A Node.js from elsewhere may be first in PATH, and npm looks beside that one.
  [ -f "$npmrc" ] || npmrc=$(dirname "$(dirname "$(command -v npm)")")/etc/npmrc
  echo --network host -v /etc/ssl/certs:/etc/ssl/certs:ro
  [ ! -f "$npmrc" ] || echo -v "$npmrc:/usr/local/etc/npmrc:ro"
  echo --build-arg NODE_IMAGE=localhost/node:24-bookworm-slim
}

say() { printf 'kubernetes: %s\n' "$*" >&2; }
fail() { say "$@" && exit 1; }

require_root() { [ "$(id -u)" = 0 ] || fail "this needs root: it makes network bridges and runs containers"; }

# start NAME COMMAND…: runs the command in the background, unless it runs already.
start() {
  local name=$1
  shift
  if runs "$name"; then return; fi
  # Most are Go programs. With more memory, they collect garbage less often.
  GOGC=300 setsid nohup "$@" >>"$DIR/log/$name.log" 2>&1 </dev/null &
  echo "$! $(born $!)" >"$DIR/pid/$name"
}

# When a process started, in ticks since the machine started. After a reboot, its number may belong to another
# process.
born() { sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | cut -d ' ' -f 20; }

# pid_of NAME: prints the number of its process. Fails if it does not run.
pid_of() {
  local pid since
  read -r pid since 2>/dev/null <"$DIR/pid/$1" && [ "$(born "$pid")" = "$since" ] && echo "$pid"
}

runs() { pid_of "$1" >/dev/null; }

# end NAME…: kills the programs at once, as in a power cut. Their state is deleted afterwards, or must survive
# just that. Waits for each until it is gone, up to five seconds.
end() {
  local name
  for name in "$@"; do if runs "$name"; then kill -9 "$(pid_of "$name")"; fi; done
  for name in "$@"; do
    for _ in $(seq 100); do
      runs "$name" || break
      sleep 0.05
    done
    rm -f "$DIR/pid/$name"
  done
}

# wait_until SECONDS WHAT COMMAND…
wait_until() {
  local until=$((SECONDS + $1)) what=$2
  shift 2
  until "$@" >/dev/null 2>&1; do
    if [ $SECONDS -ge $until ]; then
      tail -qn 2 "$DIR"/log/*.log >&2
      fail "$what did not come up; these were the last lines in $DIR/log"
    fi
    sleep 0.2
  done
}

# The control group of a host's pods.
group_of() { echo "dynamokv-$LANE-$1"; }

socket_of() { echo "$DIR/hosts/$1/containerd.sock"; }

# on_host HOST ARGUMENT…: runs ctr with the host's containerd.
on_host() {
  local host=$1
  shift
  ctr --address "$(socket_of "$host")" --namespace k8s.io "$@"
}

# kill_pods HOST: kills every process of its pods.
kill_pods() {
  find "/sys/fs/cgroup/pids/$(group_of "$1")" -name cgroup.procs -exec cat {} + 2>/dev/null | xargs -r kill -9 2>/dev/null || true
}

# shellcheck shell=bash
# Paths, host names and process helpers shared by the harness scripts. This file is sourced, not executed.
set -euo pipefail

HARNESS=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
PROJECT=$(cd "$HARNESS/../../.." && pwd)
# The output of build.sh, shared by all harnesses.
BUILT=${DYNAMOKV_KUBERNETES_DIR:-/tmp/dynamokv-kubernetes}
BIN=$BUILT/bin
# Kubernetes 1.34 is the last release that supports cgroup v1 by default.
KUBERNETES_VERSION=${KUBERNETES_VERSION:-1.34.3}
HELM_VERSION=${HELM_VERSION:-3.19.0}
PROGRAM_DIR=$BUILT/programs-$KUBERNETES_VERSION-$HELM_VERSION
# Each test worker can have its own harness, with a separate network (in-worker.sh), state and cgroups. DIR must be
# short because it contains Unix sockets, whose paths are limited to 107 bytes.
WORKER=${TEST_WORKER:-1}
NETWORK=dynamokv-worker-$WORKER
DIR=$BUILT/$WORKER
HOSTS=(host-a host-b host-c) # in zone-a, zone-b and zone-c
HOST_NETWORK=10.244.255      # the hosts' own addresses: .1, .2, .3
POD_NETWORK=10.244.0.0/16
SERVICE_NETWORK=10.96.0.0/16
BRIDGE=kube0
ETCD_PORT=12379
API_PORT=6443
# How long DNS answers are cached, including negative ones. Most Kubernetes distributions use 30 seconds.
DNS_CACHE_SECONDS=${DNS_CACHE_SECONDS:-30}
# All hosts share one kernel and therefore one registry. It uses plain HTTP, which Kubernetes allows for localhost.
REGISTRY=localhost:5000
# build.sh builds this base image only if it is missing, so raise the last number when you change its contents.
NODE_IMAGE=localhost/node:26-bookworm-slim

export KUBECONFIG=$DIR/conf/admin.kubeconfig PATH=$BIN:$PROGRAM_DIR/bin:$PATH
# For buildah, which builds images without a daemon.
export STORAGE_DRIVER=overlay BUILDAH_ISOLATION=chroot

# Prints the options for an image build: the locally built base image, and this machine's npm registry settings.
build_options() {
  local npmrc
  npmrc=$(npm config get globalconfig 2>/dev/null)
  # npm looks for its configuration next to the first Node.js in PATH, which may be a different installation.
  [ -f "$npmrc" ] || npmrc=$(dirname "$(dirname "$(command -v npm)")")/etc/npmrc
  echo --network host -v /etc/ssl/certs:/etc/ssl/certs:ro
  [ ! -f "$npmrc" ] || echo -v "$npmrc:/usr/local/etc/npmrc:ro"
  echo --from $NODE_IMAGE
}

info() { printf 'kubernetes: %s\n' "$*" >&2; }
fail() { info "$@" && exit 1; }

require_root() { [ "$(id -u)" = 0 ] || fail "root is required to create network bridges and run containers"; }

fetch_programs() {
  [ -x "$PROGRAM_DIR/bin/kubelet" ] && return
  local programs=(kubernetes-{server,node,client}"=$KUBERNETES_VERSION" kubernetes-helm="$HELM_VERSION" etcd=3.4.16 coredns=1.8.4 crane=0.21.6)
  command -v micromamba >/dev/null || fail "micromamba is required to install programs from conda-forge (https://mamba.readthedocs.io)"
  info "installing ${programs[*]}"
  micromamba create -y -q -p "$PROGRAM_DIR" -c conda-forge "${programs[@]}" >/dev/null
}

# start NAME COMMAND…: runs the command in the background, unless it is already running.
start() {
  local name=$1
  shift
  if is_running "$name"; then return; fi
  # Most of these are Go programs. GOGC trades memory for less frequent garbage collection.
  GOGC=300 setsid nohup "$@" >>"$DIR/log/$name.log" 2>&1 </dev/null &
  echo "$! $(start_time_of $!)" >"$DIR/pid/$name"
}

# Prints a process's start time in clock ticks since boot. Used to detect a PID that was reused, as after a reboot.
start_time_of() { sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | cut -d ' ' -f 20; }

# pid_of NAME: prints the program's PID. Fails if it is not running.
pid_of() {
  local pid start_time
  read -r pid start_time 2>/dev/null <"$DIR/pid/$1" && [ "$(start_time_of "$pid")" = "$start_time" ] && echo "$pid"
}

is_running() { pid_of "$1" >/dev/null; }

# kill_programs NAME…: sends SIGKILL and waits up to five seconds for each program to exit. A graceful shutdown is
# unnecessary, because the state is either deleted afterwards or meant to survive a crash.
kill_programs() {
  local name
  for name in "$@"; do if is_running "$name"; then kill -9 "$(pid_of "$name")"; fi; done
  for name in "$@"; do
    for _ in $(seq 100); do
      is_running "$name" || break
      sleep 0.05
    done
    rm -f "$DIR/pid/$name"
  done
}

# wait_until SECONDS DESCRIPTION COMMAND…
wait_until() {
  local deadline=$((SECONDS + $1)) description=$2
  shift 2
  until "$@" >/dev/null 2>&1; do
    if [ $SECONDS -ge $deadline ]; then
      tail -qn 2 "$DIR"/log/*.log >&2
      fail "timed out waiting for $description; the last lines of the logs in $DIR/log are above"
    fi
    sleep 0.2
  done
}

# The cgroup of a host's pods.
cgroup_of() { echo "dynamokv-$WORKER-$1"; }

socket_of() { echo "$DIR/hosts/$1/containerd.sock"; }

# on_host HOST ARGUMENT…: runs ctr with the host's containerd.
on_host() {
  local host=$1
  shift
  ctr --address "$(socket_of "$host")" --namespace k8s.io "$@"
}

# kill_pods HOST: kills all processes in the host's pods.
kill_pods() {
  find "/sys/fs/cgroup/pids/$(cgroup_of "$1")" -name cgroup.procs -exec cat {} + 2>/dev/null | xargs -r kill -9 2>/dev/null || true
}

#!/usr/bin/env bash
# in-worker.sh COMMAND…: runs the command against the cluster of test worker TEST_WORKER. Worker 1 uses this
# machine's network. Every other worker has its own network namespace, so that all harnesses can use the same ports
# and addresses. With an external cluster, the command runs unchanged.
[ -n "${DYNAMOKV_TEST_FAULT:-}" ] || exec "$@"
source "$(dirname "$0")/settings.sh"
[ "$WORKER" != 1 ] || exec "$@"
if [ ! -e "/run/netns/$NETWORK" ]; then
  ip netns add "$NETWORK"
  ip -n "$NETWORK" link set lo up
fi
# `ip netns exec` would hide the cgroup mounts.
exec nsenter --net="/run/netns/$NETWORK" "$@"

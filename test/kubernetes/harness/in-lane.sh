#!/usr/bin/env bash
# in-lane.sh COMMAND…: runs the command against the Kubernetes of this lane. TEST_LANE has the lane's number. The
# first lane uses this machine's network. Each other one has a network of its own, so all harnesses can use the same
# ports and addresses. If the cluster is not ours, the command runs as it is.
[ -n "${DYNAMOKV_TEST_FAULT:-}" ] || exec "$@"
source "$(dirname "$0")/settings.sh"
[ "$LANE" != 1 ] || exec "$@"
if [ ! -e "/run/netns/$NETWORK" ]; then
  ip netns add "$NETWORK"
  ip -n "$NETWORK" link set lo up
fi
# Not `ip netns exec`, which hides the control groups.
exec nsenter --net="/run/netns/$NETWORK" "$@"

#!/usr/bin/env bash
# Starts a throwaway Kubernetes on this machine, or the parts of it that are missing: etcd, API server,
# controllers, scheduler, DNS, services and volumes. Each of three hosts has its own kubelet and containerd.
# Pods are real containers, but the hosts share one kernel. It takes ten seconds.
# Needs root, the packages of the checkout, and what build.sh made.
source "$(dirname "$0")/settings.sh"
source "$HARNESS/control-plane.sh"
source "$HARNESS/hosts.sh"
require_root
[ -x "$PROGRAM_DIR/bin/kubelet" ] && [ -f "$BUILT/pause.tar" ] || fail "run $HARNESS/build.sh first"

mkdir -p "$DIR"/{cni,conf,etcd,hosts,log,pid,pki,volumes}
make_network
start_control_plane
start_cluster_services
for number in "${!HOSTS[@]}"; do start_host "${HOSTS[number]}" $((number + 1)); done
for number in "${!HOSTS[@]}"; do is_host_ready "${HOSTS[number]}" $((number + 1)) &>/dev/null || true; done
# If a kubelet missed the API server for a while, it looks again after up to a minute.
for number in "${!HOSTS[@]}"; do
  wait_until 120 "the kubelet of ${HOSTS[number]}" is_host_ready "${HOSTS[number]}" $((number + 1))
done

#!/usr/bin/env bash
# Starts a disposable Kubernetes cluster on this machine, or whichever of its components are not running: etcd, API
# server, controller manager, scheduler, DNS, kube-proxy and the volume provisioner. Each of the three hosts has its
# own kubelet and containerd. Pods are real containers, but the hosts share one kernel. Takes about ten seconds.
# Requires root, the checkout's npm packages and the output of build.sh.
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
# A kubelet that lost its connection to the API server can take up to a minute to retry.
for number in "${!HOSTS[@]}"; do
  wait_until 120 "the kubelet of ${HOSTS[number]}" is_host_ready "${HOSTS[number]}" $((number + 1))
done

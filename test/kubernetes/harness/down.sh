#!/usr/bin/env bash
# Stops the cluster that up.sh started, including its pods, and deletes its state. Also cleans up after a harness
# that was not shut down cleanly, for example after a reboot. The output of build.sh is preserved.
source "$(dirname "$0")/settings.sh"
require_root

# Kills processes that have no PID file: containerd's per-pod shims, which outlive it, and programs whose PID files
# were deleted but which still hold their ports. A process matches if it runs a harness or containerd binary and its
# command line refers to this harness's directory.
kill_orphans() {
  local process program
  for process in /proc/[0-9]*; do
    program=$(readlink "$process/exe") || continue
    case $program in
      "$BUILT"/* | */containerd | */containerd-shim*) ;;
      *) continue ;;
    esac
    if tr '\0' ' ' 2>/dev/null <"$process/cmdline" | grep -qF -- "$DIR/"; then
      kill -9 "${process#/proc/}" 2>/dev/null || true
    fi
  done
}

kill_programs "${HOSTS[@]/#/kubelet-}" kube-proxy kube-scheduler kube-controller-manager storage coredns registry kube-apiserver etcd
for host in "${HOSTS[@]}"; do kill_pods "$host"; done
kill_programs "${HOSTS[@]/#/containerd-}"
kill_orphans
awk -v dir="$DIR/" 'index($2, dir) == 1 {print $2}' /proc/mounts | sort -r | xargs -r umount -l
for host in "${HOSTS[@]}"; do find /sys/fs/cgroup/*/"$(cgroup_of "$host")" -depth -type d -exec rmdir {} + 2>/dev/null || true; done
ip link del $BRIDGE 2>/dev/null || true
iptables-save | sed -E '/KUBE-|CNI-/d' | iptables-restore
rm -rf "${DIR:?}"
ip netns del "$NETWORK" 2>/dev/null || true

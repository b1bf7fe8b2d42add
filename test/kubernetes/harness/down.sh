#!/usr/bin/env bash
# Stops what up.sh started, with its pods, and deletes its state. What build.sh made stays. It also removes
# what is left of a harness that was not stopped in order, as after a reboot.
source "$(dirname "$0")/settings.sh"
require_root

# Kills processes that no list names. The runtime keeps a process for each pod, which outlives the runtime. If
# the list of a harness's processes was deleted, they still hold their ports. All of them were started with files
# of ours, and run programs of the harness or of the runtime.
kill_left() {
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

end "${HOSTS[@]/#/kubelet-}" kube-proxy kube-scheduler kube-controller-manager storage coredns registry kube-apiserver etcd
for host in "${HOSTS[@]}"; do kill_pods "$host"; done
end "${HOSTS[@]/#/containerd-}"
kill_left
awk -v dir="$DIR/" 'index($2, dir) == 1 {print $2}' /proc/mounts | sort -r | xargs -r umount -l
for host in "${HOSTS[@]}"; do find /sys/fs/cgroup/*/"$(group_of "$host")" -depth -type d -exec rmdir {} + 2>/dev/null || true; done
ip link del $BRIDGE 2>/dev/null || true
iptables-save | sed -E '/KUBE-|CNI-/d' | iptables-restore
rm -rf "${DIR:?}"
ip netns del "$NETWORK" 2>/dev/null || true

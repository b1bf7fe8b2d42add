# shellcheck shell=bash
# Starts hosts. Each is a kubelet and a containerd with its own directories, cgroups and address. Sourced by up.sh.

# start_host HOST NUMBER
start_host() {
  local host=$1 number=$2 host_dir=$DIR/hosts/$1
  mkdir -p "$host_dir/cni"
  cp -u "$DIR"/cni/*.conflist "$host_dir/cni"
  certificate "$host" "/O=system:nodes/CN=system:node:$host" "DNS:$host,IP:$HOST_NETWORK.$number"
  kubeconfig "$host"
  containerd_config "$host" >"$host_dir/containerd.toml"
  kubelet_config "$host" "$number" >"$host_dir/kubelet.yaml"
  make_cgroups "$(cgroup_of "$host")"
  if ! is_running "containerd-$host"; then
    start "containerd-$host" containerd --config "$host_dir/containerd.toml"
    wait_until 30 "containerd of $host" on_host "$host" version
    on_host "$host" images import "$BUILT/pause.tar" >/dev/null
  fi
}

# is_host_ready HOST NUMBER: also restarts the kubelet if it is not running, as an init system would, because a
# kubelet exits immediately if containerd is not fully ready.
is_host_ready() {
  local host_dir=$DIR/hosts/$1
  start "kubelet-$1" kubelet --config="$host_dir/kubelet.yaml" --kubeconfig="$DIR/conf/$1.kubeconfig" \
    --root-dir="$host_dir/kubelet" --hostname-override="$1" --node-ip=$HOST_NETWORK."$2" \
    --node-labels="topology.kubernetes.io/zone=zone-${1#host-},topology.topolvm.io/node=$1"
  kubectl get node "$1" -o jsonpath='{.status.conditions[?(@.type=="Ready")].status}' | grep -q True
}

containerd_config() {
  local host_dir=$DIR/hosts/$1
  cat <<END
version = 2
root = "$host_dir/root"
state = "$host_dir/state"
oom_score = 0
[grpc]
  address = "$(socket_of "$1")"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/pause:1"
  disable_apparmor = true
  # Inside a container, root may not be permitted to lower the OOM score.
  restrict_oom_score_adj = true
  # Prevents harnesses from removing each other's network namespaces.
  netns_mounts_under_state_dir = true
  stream_server_address = "127.0.0.1"
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
    conf_dir = "$host_dir/cni"
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
      SystemdCgroup = false
END
}

# Each kubelet has its own log directories, because a kubelet deletes the logs of pods that it does not know.
kubelet_config() {
  local host=$1 number=$2
  cat <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: $HOST_NETWORK.$number
healthzBindAddress: 127.0.0.1
healthzPort: $((10350 + number))
containerRuntimeEndpoint: unix://$(socket_of "$host")
podLogsDir: $DIR/hosts/$host/pod-logs
cgroupRoot: /$(cgroup_of "$host")
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
evictionHard: {memory.available: "0%", nodefs.available: "0%", imagefs.available: "0%"}
imageGCHighThresholdPercent: 100
nodeStatusUpdateFrequency: 4s
# The kubelet renews its lease every quarter of this duration.
nodeLeaseDurationSeconds: 8
tlsCertFile: $DIR/pki/$host.crt
tlsPrivateKeyFile: $DIR/pki/$host.key
authentication: {anonymous: {enabled: false}, webhook: {enabled: false}, x509: {clientCAFile: $DIR/pki/ca.crt}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$HOST_NETWORK.1]
clusterDomain: cluster.local
resolvConf: ""
END
  # A kubelet ignores a field that it does not know, but not a feature gate.
  [ "$(cut -d . -f 2 <<<"$KUBERNETES_VERSION")" -lt 32 ] || cat <<END
featureGates: {KubeletSeparateDiskGC: false, KubeletCrashLoopBackOffMax: true}
# Restart containers immediately, no matter how often a test kills them.
crashLoopBackOff: {maxContainerRestartPeriod: 1s}
END
}

# make_cgroups GROUP
make_cgroups() {
  local group file
  for group in /sys/fs/cgroup/*/; do mkdir -p "$group$1"; done
  # With the default weight, all of a host's pods together get the CPU share of a single process.
  echo 8192 >"/sys/fs/cgroup/cpu/$1/cpu.shares"
  # A new cpuset has no CPUs or memory nodes assigned.
  for file in cpus mems; do cat "/sys/fs/cgroup/cpuset/cpuset.$file" >"/sys/fs/cgroup/cpuset/$1/cpuset.$file"; done
}

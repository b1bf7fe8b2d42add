# shellcheck shell=bash
# A host: a kubelet and a containerd with their own directories, control groups and address. Sourced by up.sh.

# start_host HOST NUMBER
start_host() {
  local host=$1 number=$2 at=$DIR/hosts/$1
  mkdir -p "$at"
  certificate "$host" "/O=system:nodes/CN=system:node:$host" "DNS:$host,IP:$HOST_NETWORK.$number"
  kubeconfig "$host"
  containerd_config "$host" >"$at/containerd.toml"
  kubelet_config "$host" "$number" >"$at/kubelet.yaml"
  make_control_groups "$(group_of "$host")"
  if ! runs "containerd-$host"; then
    start "containerd-$host" containerd --config "$at/containerd.toml"
    wait_until 30 "containerd of $host" on_host "$host" version
    on_host "$host" images import "$BUILT/pause.tar" >/dev/null
  fi
}

# is_host_ready HOST NUMBER: starts its kubelet if none runs, as an init system does. A kubelet ends at once if
# containerd does not answer all its questions yet.
is_host_ready() {
  local at=$DIR/hosts/$1
  start "kubelet-$1" kubelet --config="$at/kubelet.yaml" --kubeconfig="$DIR/conf/$1.kubeconfig" \
    --root-dir="$at/kubelet" --hostname-override="$1" --node-ip=$HOST_NETWORK."$2" \
    --node-labels="topology.kubernetes.io/zone=zone-${1#host-}"
  kubectl get node "$1" -o jsonpath='{.status.conditions[?(@.type=="Ready")].status}' | grep -q True
}

containerd_config() {
  local at=$DIR/hosts/$1
  cat <<END
version = 2
root = "$at/root"
state = "$at/state"
oom_score = 0
[grpc]
  address = "$(socket_of "$1")"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/pause:1"
  disable_apparmor = true
  # Inside a container root may lack the right to lower this score.
  restrict_oom_score_adj = true
  # Here too, so that harnesses do not remove each other's networks.
  netns_mounts_under_state_dir = true
  stream_server_address = "127.0.0.1"
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
    conf_dir = "$DIR/cni"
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
cgroupRoot: /$(group_of "$host")
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
featureGates: {KubeletSeparateDiskGC: false, KubeletCrashLoopBackOffMax: true}
# Containers that tests kill come back at once, however often.
crashLoopBackOff: {maxContainerRestartPeriod: 1s}
evictionHard: {memory.available: "0%", nodefs.available: "0%", imagefs.available: "0%"}
imageGCHighThresholdPercent: 100
nodeStatusUpdateFrequency: 4s
# A host says every two seconds that it lives.
nodeLeaseDurationSeconds: 8
tlsCertFile: $DIR/pki/$host.crt
tlsPrivateKeyFile: $DIR/pki/$host.key
authentication: {anonymous: {enabled: false}, webhook: {enabled: false}, x509: {clientCAFile: $DIR/pki/ca.crt}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$HOST_NETWORK.1]
clusterDomain: cluster.local
resolvConf: ""
END
}

# make_control_groups GROUP
make_control_groups() {
  local group file
  for group in /sys/fs/cgroup/*/; do mkdir -p "$group$1"; done
  # On a busy machine, all of a host's pods together count as one process, unless they get more weight.
  echo 8192 >"/sys/fs/cgroup/cpu/$1/cpu.shares"
  # A new group has no CPUs and no memory.
  for file in cpus mems; do cat "/sys/fs/cgroup/cpuset/cpuset.$file" >"/sys/fs/cgroup/cpuset/$1/cpuset.$file"; done
}

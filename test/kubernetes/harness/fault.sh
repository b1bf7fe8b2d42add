#!/usr/bin/env bash
# Injects or clears a fault:
#
# - kill HOST: simulates a power loss by killing the host's kubelet, containerd and all pod processes. Volumes
#   are preserved.
# - kill api-server: pauses the API server and kills the controller manager and scheduler. Pods keep running.
#   The API server is only paused because, if it exited, each kubelet would back off for up to half a minute.
# - unconfigure HOST: removes the host's network configuration. It then reports that it is not ready, like a new host.
# - kill-container HOST POD-UID: sends SIGKILL to the main process of the pod's container, as soon as it exists.
# - isolate|reconnect HOST POD-UID: drops or readmits the peer traffic of the pod, in its own network namespace.
# - start HOST|api-server: restarts or configures it, and any other that needs it.
source "$(dirname "$0")/settings.sh"

kill_api_server() {
  kill_programs kube-controller-manager kube-scheduler
  kill -STOP "$(pid_of kube-apiserver)"
}

kill_host() {
  kill_programs "kubelet-$1" "containerd-$1"
  kill_pods "$1"
}

# Queries containerd directly, because Kubernetes reports a new container about a second late.
kill_container() {
  local id in_pod="labels.\"io.kubernetes.pod.uid\"==$2,labels.\"io.cri-containerd.kind\"==container"
  for id in $(on_host "$1" containers ls --quiet "$in_pod"); do
    if on_host "$1" tasks kill --signal SIGKILL "$id" 2>/dev/null; then return; fi
  done
  return 1
}

# peer_rules -I|-D HOST POD-UID: adds or deletes the rules that drop the peer port in both directions.
peer_rules() {
  local sandbox pid chain side
  sandbox=$(on_host "$2" containers ls --quiet "labels.\"io.kubernetes.pod.uid\"==$3,labels.\"io.cri-containerd.kind\"==sandbox")
  pid=$(on_host "$2" tasks ls | awk -v id="$sandbox" '$1 == id {print $2}')
  [ -n "$pid" ] || fail "pod $3 is not running on $2"
  for chain in INPUT OUTPUT; do
    for side in --dport --sport; do nsenter --target "$pid" --net iptables "$1" $chain -p tcp $side 7080 -j DROP; done
  done
}

target=${2:-}
if [ "$target" != api-server ] && { [ -z "$target" ] || [ ! -d "$DIR/hosts/$target" ]; }; then
  fail "unknown target '$target'; expected one of: api-server ${HOSTS[*]}"
fi
case ${1:-} in
  kill) if [ "$target" = api-server ]; then kill_api_server; else kill_host "$target"; fi ;;
  unconfigure) rm -f "$DIR/hosts/$target"/cni/*.conflist ;;
  kill-container) wait_until 20 "a container of pod ${3:?UID of a pod}" kill_container "$target" "$3" ;;
  isolate) peer_rules -I "$target" "${3:?UID of a pod}" ;;
  reconnect) peer_rules -D "$target" "${3:?UID of a pod}" ;;
  start)
    kill -CONT "$(pid_of kube-apiserver)"
    "$HARNESS/up.sh"
    ;;
  *) fail "usage: fault.sh kill|start HOST|api-server, fault.sh unconfigure HOST, fault.sh kill-container|isolate|reconnect HOST POD-UID" ;;
esac

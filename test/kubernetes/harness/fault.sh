#!/usr/bin/env bash
# fault.sh makes a fault, or ends it:
#
# - kill HOST: the host dies as in a power cut, with kubelet, containerd and every process of its pods.
#   Volumes stay.
# - kill api-server: Kubernetes answers no requests, and its controllers end. Pods run on. The API server only
#   stands still. If it ended, every kubelet would try again only after up to half a minute.
# - kill-container HOST POD-UID: kill -9 of the first process of that pod's container, as soon as it has one.
# - start HOST|api-server: it comes back.
source "$(dirname "$0")/settings.sh"

kill_api_server() {
  end kube-controller-manager kube-scheduler
  kill -STOP "$(pid_of kube-apiserver)"
}

kill_host() {
  end "kubelet-$1" "containerd-$1"
  kill_pods "$1"
}

# Asks the runtime, because Kubernetes knows of a new container only a second later.
kill_container() {
  local id in_pod="labels.\"io.kubernetes.pod.uid\"==$2,labels.\"io.cri-containerd.kind\"==container"
  for id in $(on_host "$1" containers ls --quiet "$in_pod"); do
    if on_host "$1" tasks kill --signal SIGKILL "$id" 2>/dev/null; then return; fi
  done
  return 1
}

what=${2:-}
if [ "$what" != api-server ] && { [ -z "$what" ] || [ ! -d "$DIR/hosts/$what" ]; }; then
  fail "there is no '$what'; there are api-server ${HOSTS[*]}"
fi
case ${1:-} in
  kill) if [ "$what" = api-server ]; then kill_api_server; else kill_host "$what"; fi ;;
  kill-container) wait_until 20 "a container of pod ${3:?UID of a pod}" kill_container "$what" "$3" ;;
  start)
    kill -CONT "$(pid_of kube-apiserver)"
    "$HARNESS/up.sh"
    ;;
  *) fail "usage: fault.sh kill|start HOST|api-server, fault.sh kill-container HOST POD-UID" ;;
esac

#!/usr/bin/env bash
# with-api-server.sh COMMAND…: runs the command against a new API server of KUBERNETES_VERSION, which has no
# controllers and no hosts. Requires micromamba and openssl, but not root.
source "$(dirname "$0")/settings.sh"
source "$HARNESS/control-plane.sh"
fetch_programs

# Its own state and ports let it run beside a disposable cluster.
DIR=$(mktemp -d)
KUBECONFIG=$DIR/conf/admin.kubeconfig
ETCD_PORT=12479
API_PORT=6444
mkdir "$DIR"/{conf,etcd,log,pid,pki}
trap 'kill_programs kube-apiserver etcd; rm -rf "$DIR"' EXIT
info "starting the API server of Kubernetes $KUBERNETES_VERSION, with Helm $HELM_VERSION"
# In a subshell, so that this shell does not report the programs as killed.
(start_api_server 127.0.0.1)
KUBECACHEDIR=$DIR/cache "$@"

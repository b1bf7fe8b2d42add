#!/usr/bin/env bash
# Starts a disposable Kubernetes cluster on this machine, installs the operator and a DynamoCluster, and prints
# commands to try. Everything keeps running until down.sh removes it.
source "$(dirname "$0")/settings.sh"
"$HARNESS/build.sh"
make --no-print-directory -C "$PROJECT" build
"$HARNESS/build-image.sh" dynamokv:demo
"$HARNESS/up.sh"
"$HARNESS/image.sh" dynamokv:demo
info "installing the operator"
helm upgrade --install dynamokv "$PROJECT/charts/dynamokv" --namespace dynamokv --create-namespace \
  --set image.repository=localhost/dynamokv --set-string image.tag=demo --wait --timeout 120s >/dev/null
info "creating a cluster"
kubectl apply -f "$PROJECT/examples/cluster.yaml" >/dev/null
kubectl wait dyn/demo --for=condition=Ready --timeout=180s >/dev/null
kubectl get dyn
cat <<END

Try:
  export KUBECONFIG=$KUBECONFIG PATH=$PROGRAM_DIR/bin:\$PATH
  kubectl exec demo-0 -- dynamokv put greetings first hello
  kubectl exec demo-1 -- dynamokv get greetings first
  kubectl scale dyn demo --replicas=5 && kubectl get dyn --watch
  kubectl delete pod demo-2 && kubectl get dyn --watch
  $HARNESS/fault.sh kill host-b   # crashes a host; fault.sh start host-b restarts it

Run make demo-down to remove everything.
END

#!/usr/bin/env bash
# render.sh [FILE [REPOSITORY TAG]]: generates the manifest for installations without Helm: the namespace, followed by
# the output of `helm template`. Requires helm. A test checks that the default, deploy/operator.yaml, matches the chart.
set -euo pipefail
cd "$(dirname "$0")/.."
# Render to a temporary file first, so that a failure leaves the existing file intact.
rendered=$(mktemp)
trap 'rm -f "$rendered"' EXIT
{
  echo "# Generated from charts/dynamokv by deploy/render.sh; do not edit. Install it with kubectl apply --server-side."
  # Disable pruning, because deleting the namespace with the operator would also delete any clusters in it.
  cat <<'END'
apiVersion: v1
kind: Namespace
metadata:
  name: dynamokv
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
END
  helm template dynamokv charts/dynamokv --namespace dynamokv --kube-version 1.29 \
    --set "image.repository=${2:-dynamokv}" --set-string "image.tag=${3:-TAG}" |
    sed -e '/^# Source:/d' -e 's/managed-by: Helm/managed-by: kubectl/'
} >"$rendered"
cat "$rendered" >"${1:-deploy/operator.yaml}"

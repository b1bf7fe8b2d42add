#!/usr/bin/env bash
# Makes what tests bring into a Kubernetes, and prints the directory that has it: a Python, the Go example as a
# program, and the CRDs of prometheus-operator. Only the first run fetches something.
source "$(dirname "$0")/settings.sh"

PROMETHEUS_OPERATOR=github.com/prometheus-operator/prometheus-operator@v0.85.0
material=$BUILT/material
mkdir -p "$material"
cd "$material"

# fetch PROGRAM PACKAGE
fetch() {
  [ -x "$1/bin/$1" ] && return
  say "installing $2"
  micromamba create -y -q -p "$material/$1" -c conda-forge "$2" >/dev/null
}

fetch python python=3.12
fetch go go-nocgo=1.24
unset GOROOT
export PATH=$material/go/bin:$PATH CGO_ENABLED=0 GOCACHE=$material/go-cache
go build -o cart-go "$PROJECT/examples/binding/cart.go"
if [ ! -f monitoring.coreos.com_prometheusrules.yaml ]; then
  go mod download $PROMETHEUS_OPERATOR
  cp "$(go env GOMODCACHE)/$PROMETHEUS_OPERATOR"/example/prometheus-operator-crd/*_{podmonitors,prometheusrules}.yaml .
fi
echo "$material"

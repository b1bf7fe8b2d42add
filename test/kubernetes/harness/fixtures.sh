#!/usr/bin/env bash
# Prepares the files that tests copy into a cluster, and prints their directory: a Python installation, a Java
# runtime, an S3 server, the compiled Go example and the CRDs of prometheus-operator. Only the first run downloads anything.
source "$(dirname "$0")/settings.sh"

PROMETHEUS_OPERATOR=github.com/prometheus-operator/prometheus-operator@v0.85.0
fixtures=$BUILT/fixtures
mkdir -p "$fixtures"
cd "$fixtures"

# fetch PROGRAM PACKAGE
fetch() {
  [ -x "$1/bin/$1" ] && return
  info "installing $2"
  micromamba create -y -q -p "$fixtures/$1" -c conda-forge "$2" >/dev/null
}

fetch python python=3.15
fetch rclone 'rclone>=1.65'
# The machine's own Java may need a newer C library than the image has.
fetch java openjdk=25
# This JDK has no modules for jlink, so the runtime is a copy without the largest files that it does not need.
[ -d jre ] || { cp -rL java/lib/jvm jre && rm jre/lib/{src.zip,ct.sym} jre/lib/server/classes_*.jsa; }
export CGO_ENABLED=0
go build -C "$PROJECT/examples/binding" -o "$fixtures/cart-go" cart.go
if [ ! -f monitoring.coreos.com_prometheusrules.yaml ]; then
  go mod download $PROMETHEUS_OPERATOR
  cp "$(go env GOMODCACHE)/$PROMETHEUS_OPERATOR"/example/prometheus-operator-crd/*_{podmonitors,prometheusrules}.yaml .
fi
echo "$fixtures"

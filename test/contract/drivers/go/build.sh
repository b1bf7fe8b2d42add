#!/bin/sh
# Builds .local/drivers/go.
set -eu
cd "$(dirname "$0")"
# Without cgo, it also runs in the pods of the Kubernetes tests.
CGO_ENABLED=0 go build -buildvcs=false -o ../../../../.local/drivers/go .

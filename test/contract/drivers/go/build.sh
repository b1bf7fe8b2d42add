#!/bin/sh
# Builds .local/drivers/go.
set -eu
cd "$(dirname "$0")"
go build -buildvcs=false -o ../../../../.local/drivers/go .

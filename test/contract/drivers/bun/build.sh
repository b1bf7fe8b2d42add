#!/bin/sh
# Installs Bun in .local/drivers/bun, to run the driver of the Node.js client.
set -eu
version=1.5.0
cd "$(dirname "$0")/../../../.."
mkdir -p .local/drivers/bun
cd .local/drivers/bun
[ "$(node_modules/.bin/bun --version 2>/dev/null)" != $version ] || exit 0
npm install --prefix . --no-save --include=optional --ignore-scripts --no-audit --no-fund --loglevel=error bun@$version >/dev/null
# This script selects the build for the machine. Whether npm would run it depends on the user's settings.
cd node_modules/bun && node install.js

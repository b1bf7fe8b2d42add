#!/bin/sh
# Installs Redis clients, libraries and frameworks into .local/redis-clients, reusing what is
# already there. `make test-redis` runs this script. `./install.sh redis` installs the toolchains.
set -eu
cd "$(dirname "$0")"
home=$(cd ../.. && pwd)/.local/redis-clients
mkdir -p "$home"
python3 -m venv "$home/python"
"$home/python/bin/pip" install --quiet --disable-pip-version-check --no-compile --requirement requirements.txt
(cd libraries/go-redis && CGO_ENABLED=0 go build -buildvcs=false -o "$home/go-redis" .)
# Usage: build_java SOURCE TARGET. The dependencies are those of the pom.xml next to the source file.
build_java() {
  mvn --batch-mode --quiet --file "$(dirname "$1")/pom.xml" \
    org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies "-DoutputDirectory=$2/jars"
  javac -cp "$2/jars/*" -d "$2/classes" "$1"
}
build_java libraries/JedisCases.java "$home/jedis"
build_java applications/spring/SpringShop.java "$home/spring"
build_java scripted/java/Server.java "$home/scripted-java"
(cd scripted/go && CGO_ENABLED=0 go build -buildvcs=false -o "$home/scripted-go" .)
# A node_modules directory under test/ would add its packages' tests to ours.
cp -R scripted/node/. "$home/scripted-node"
(cd "$home/scripted-node" && npm ci --ignore-scripts --no-audit --no-fund --no-update-notifier --loglevel=error >/dev/null)

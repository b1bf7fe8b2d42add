#!/bin/sh
# Installs the Python, Go and Java Redis clients into .local/redis-clients, reusing what is already there.
# `make test-redis` runs this script. `./install.sh redis` installs the toolchains.
set -eu
cd "$(dirname "$0")"
home=$(cd ../.. && pwd)/.local/redis-clients
mkdir -p "$home"
python3 -m venv "$home/python"
"$home/python/bin/pip" install --quiet --disable-pip-version-check --no-compile --requirement requirements.txt
(cd libraries/go-redis && CGO_ENABLED=0 go build -buildvcs=false -o "$home/go-redis" .)
mvn --batch-mode --quiet --file libraries/pom.xml \
  org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies "-DoutputDirectory=$home/jars"
javac -cp "$home/jars/*" -d "$home/classes" libraries/JedisCases.java

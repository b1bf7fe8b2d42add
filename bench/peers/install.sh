#!/usr/bin/env bash
# Installs a database to compare with DynamoKV into .local/peers, unless it is already there.
# Prints its version.
#
#   bench/peers/install.sh cassandra|etcd|redis|valkey
set -euo pipefail
cd "$(dirname "$0")"
declare -A VERSIONS=([cassandra]=5.0.9 [etcd]=3.6.16 [redis]=8.8.0 [valkey]=9.1.0)

system=${1:-}
version=${VERSIONS[${system:-none}]:-}
[ -n "$version" ] || { sed -n '2,5s/^# \{0,1\}//p' install.sh >&2 && exit 2; }
peers=$(cd ../.. && pwd)/.local/peers
home=$peers/$system-$version

# need COMMAND HOW-TO-GET-IT
need() { command -v "$1" >/dev/null || { echo "$1 is required but not installed ($2)" >&2 && exit 1; }; }

# `go install` does not work for etcd's module. Building it from an otherwise empty module selects the same
# dependency versions as its releases.
install_etcd() {
  mkdir "$home" && cd "$home"
  go mod init etcd
  go get "go.etcd.io/etcd/server/v3@v$version"
  CGO_ENABLED=0 go build -trimpath -o etcd go.etcd.io/etcd/server/v3
}

# Cassandra 5.0 does not start on a Java newer than 17, so it gets its own.
install_cassandra() {
  need mvn "on Debian: apt-get install maven"
  install_from_conda openjdk=17.0.18
  cat >"$home/pom.xml" <<END
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>cassandra</groupId>
  <artifactId>cassandra</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.cassandra</groupId>
      <artifactId>cassandra-all</artifactId>
      <version>$version</version>
    </dependency>
  </dependencies>
</project>
END
  mvn --batch-mode --quiet --file "$home/pom.xml" \
    org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies \
    -DincludeScope=runtime "-DoutputDirectory=$home/jars"
}

# install_from_conda PACKAGE=VERSION
install_from_conda() {
  need micromamba https://mamba.readthedocs.io
  micromamba create --yes --quiet --prefix "$home" --override-channels --channel conda-forge "$1"
}
install_redis() { install_from_conda "redis-server=$version"; }
install_valkey() { install_from_conda "valkey-server=$version"; }

mkdir -p "$peers"
if [ ! -d "$home" ]; then
  echo "installing $system $version" >&2
  # Remove a partial installation, so that the next run does not mistake it for a complete one.
  trap 'rm -rf "$home"' EXIT
  (set -e && "install_$system") >&2
  trap - EXIT
fi
echo "$version"

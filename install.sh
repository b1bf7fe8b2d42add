#!/bin/sh
# Installs the dependencies of the test suites. `make up`, `make test` and `make check` need only `node`, which make runs.
#
#   ./install.sh node              fetch Node.js 26 into tools/node, if the installed Node.js is too old
#   sudo ./install.sh GROUP...     install system packages with apt-get, and programs from conda-forge into /opt
#   ./install.sh --check GROUP...  install nothing; list what is missing, and fail if anything is
#
# Groups:
#   namespaces  nftables, iproute2 and a C compiler, to partition nodes and to inject disk faults
#   clients     Python with pip, Go, Java and Maven
#   faults      namespaces, clients, Chromium, Prometheus and iso-codes
#   e2e         faults, shells, proxies, Redis and Valkey servers, and an S3 server
#   redis       namespaces, HAProxy, oauth2-proxy, and the Python, Go, Java, Ruby and PHP toolchains
#   kubernetes  a container runtime and an image builder
#   docker      kubernetes, and Docker with Buildx and Compose in /opt/docker
#   release     an image builder, Python, Go, Java, Maven, cosign and syft
#   all         all of them
set -eu
cd "$(dirname "$0")"
# Some tools are in these directories, which are not in the PATH of non-root users.
PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin

usage() { sed -n '2,17s/^# \{0,1\}//p' install.sh >&2 && exit 2; }
fail() { echo "$*" >&2 && exit 1; }
has() { command -v "$1" >/dev/null; }

# The same versions as `engines` in package.json.
has_recent_node() {
  node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)'
}

install_node() {
  has node && has npm || fail "Node.js and npm are not installed. Install Node.js 26 from https://nodejs.org"
  PATH=$PWD/tools/node/node_modules/.bin:$PATH
  if has_recent_node; then return; fi
  echo "fetching Node.js 26 into tools/node, for make and ./dynamokv (your Node.js $(node --version) stays as it is)"
  (cd tools/node && npm ci --include=optional --ignore-scripts --no-audit --no-fund --no-update-notifier --loglevel=error >/dev/null)
  hash -r
  has_recent_node || fail "could not fetch Node.js for $(uname -sm). Install Node.js 26 from https://nodejs.org"
}

# The functions below add what is missing to these lists.
debian= conda= prometheus= docker=

# Arguments: COMMAND:DEBIAN-PACKAGE...
commands() { for pair in "$@"; do has "${pair%%:*}" || debian="$debian ${pair#*:}"; done; }

namespaces() {
  commands cc:gcc nft:nftables ip:iproute2 unshare:util-linux mount:mount
  [ -e /usr/include/stdio.h ] || debian="$debian libc6-dev"
}

# The package `go` would need conda's own C compiler. Go fetches the later version that our modules ask for.
go_toolchain() { has go || conda="$conda go-nocgo>=1.26"; }

python() { python3 -c 'import ensurepip, pip' 2>/dev/null || debian="$debian python3-venv python3-pip"; }

clients() {
  python
  go_toolchain
  commands mvn:maven nginx:nginx-light
  javac --release 25 --version >/dev/null 2>&1 || conda="$conda openjdk=25"
}

faults() {
  namespaces
  clients
  commands chromium:chromium
  [ -x /sbin/mkfs.ext4 ] || debian="$debian e2fsprogs"
  [ -e /usr/share/iso-codes/json ] || debian="$debian iso-codes"
  has prometheus && has promtool || prometheus=prometheus
}

redis_server() {
  commands redis-cli:redis-tools
  # Debian's package would start a service.
  has redis-server || conda="$conda redis-server>=8.4"
}

e2e() {
  faults
  redis_server
  has valkey-server || conda="$conda valkey-server>=9.1"
  commands curl:curl openssl:openssl zsh:zsh fish:fish haproxy:haproxy
  commands jq:jq age:age
  # Unlike Debian's packages apache2 and caddy, these start no service.
  commands apache2:apache2-bin
  has caddy || conda="$conda caddy>=2.8"
  rclone serve s3 --help 2>/dev/null | grep -q -- --auth-key || conda="$conda rclone>=1.65"
}

redis() {
  namespaces
  clients
  redis_server
  commands haproxy:haproxy
  has oauth2-proxy || conda="$conda oauth2-proxy=7.15.1"
  ruby -e 'gem "railties"; gem "redis"' 2>/dev/null || debian="$debian ruby-railties ruby-redis"
  php -r 'require "Illuminate/autoload.php"; new Redis;' >/dev/null 2>&1 ||
    debian="$debian php-cli php-redis php-laravel-framework"
}

kubernetes() {
  for package in containerd runc containernetworking-plugins iptables iproute2 conntrack openssl buildah debootstrap \
    gcc libc6-dev; do
    dpkg -s "$package" >/dev/null 2>&1 || debian="$debian $package"
  done
}

docker() {
  kubernetes
  namespaces
  commands curl:curl redis-cli:redis-tools
  [ -x /opt/docker/usr/sbin/dockerd ] || docker="docker.io docker-cli docker-buildx docker-compose containerd"
}

release() {
  clients
  commands buildah:buildah
  has cosign || conda="$conda cosign=3.0.4"
  has syft || conda="$conda syft=1.44.0"
}

check=no
case "${1:-}" in
  node) install_node && exit ;;
  --check) check=yes && shift ;;
esac
[ $# -gt 0 ] || usage
[ "$(uname -s)" = Linux ] || fail "these tests need Linux"
for group in "$@"; do
  case $group in
    namespaces | clients | faults | e2e | redis | kubernetes | docker | release) $group ;;
    all) e2e && redis && docker && release ;;
    *) usage ;;
  esac
done
# shellcheck disable=SC2086 # These are lists of words.
missing=$(printf '%s\n' $debian $conda $prometheus $docker | sort -u | xargs)
[ -n "$missing" ] || exit 0
[ $check = no ] || fail "not installed: $missing. On Debian, run: sudo ./install.sh $*"
[ "$(id -u)" = 0 ] || fail "installing $missing needs root: sudo ./install.sh $*"
has apt-get || fail "this script needs apt-get. Install these with your package manager: $missing"

echo "installing $missing"
export DEBIAN_FRONTEND=noninteractive
apt="apt-get -qq -o Acquire::Retries=3 -o DPkg::Lock::Timeout=300"
$apt update
# shellcheck disable=SC2086
[ -z "$debian" ] || $apt install -y --no-install-recommends $debian >/dev/null
for spec in $conda; do
  name=${spec%%[>=]*}
  name=${name%-nocgo}
  has micromamba || fail "install $spec, or micromamba (https://mamba.readthedocs.io) and run this again"
  micromamba create -y -q -p "/opt/$name" -c conda-forge "$spec" >/dev/null
  [ "$name" = openjdk ] && programs="java javac" || programs=$name
  for program in $programs; do ln -sf "/opt/$name/bin/$program" /usr/local/bin/; done
done
# The remaining packages are only unpacked, because installing them would start services.
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cd "$scratch"
apt="$apt -o APT::Sandbox::User=root"
if [ -n "$prometheus" ]; then
  $apt download prometheus
  dpkg-deb --fsys-tarfile prometheus_*.deb | tar -x ./usr/bin/prometheus ./usr/bin/promtool
  mv usr/bin/prometheus usr/bin/promtool /usr/local/bin/
fi
if [ -n "$docker" ]; then
  # Debian 12's Docker lacks Buildx, `docker compose` and the containerd image store. Debian 13's also runs on 12.
  mkdir -p lists/partial packages
  # shellcheck disable=SC2016 # apt-get expands this.
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)
  [ -n "$mirror" ] || fail "apt has no Debian mirror to fetch Docker from. Install Docker with your package manager"
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" >sources.list
  apt="$apt -o Dir::Etc::SourceList=$PWD/sources.list -o Dir::Etc::SourceParts=- -o Dir::State::Lists=$PWD/lists -o Dir::Cache=$PWD"
  $apt update
  # shellcheck disable=SC2086
  (cd packages && $apt download $docker)
  for package in packages/*.deb; do dpkg-deb --extract "$package" /opt/docker; done
fi

#!/bin/sh
# Installs what `make` needs, or prints one line that says what is missing. This is the only list of it.
#
#   ./install.sh node         Node.js 24, into tools/node, if the installed Node.js is too old
#   ./install.sh test-tools   what the cluster tests need: to cut real nodes off, Python, a browser, an S3 server
#   ./install.sh redis-clients  the libraries and frameworks that `make test-redis` runs
#   ./install.sh ci-tools     what .ci/run needs besides
#
# Tools come from apt, as root or with sudo without a password. Otherwise the command to type is printed.
set -u
cd "$(dirname "$0")" || exit 1
# The PATH of ordinary users lacks these directories, and some tools are there.
PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin

# Arguments: COMMAND:DEBIAN-PACKAGE…
install_tools() {
  missing=
  for tool in "$@"; do
    command -v "${tool%%:*}" >/dev/null || missing="$missing ${tool#*:}"
  done
  [ -n "$missing" ] || return 0
  may=no
  if command -v apt-get >/dev/null; then
    if [ "$(id -u)" = 0 ]; then may=env; elif sudo -n true 2>/dev/null; then may="sudo -n env"; fi
  fi
  if [ "$may" != no ]; then
    echo "installing with apt-get:$missing"
    log=$(mktemp)
    # shellcheck disable=SC2086 # Both are lists of words.
    if $may DEBIAN_FRONTEND=noninteractive sh -c 'apt-get update -qq && apt-get install -y -qq --no-install-recommends "$@"' \
      sh $missing >"$log" 2>&1; then
      rm -f "$log"
      return 0
    fi
    echo "apt-get failed: $(grep '^E:' "$log" | head -n 1) (all of it: $log)" >&2
  fi
  echo "not installed, and needed:$missing (on Debian: sudo apt-get install$missing)" >&2
  return 1
}

# Programs that Debian lacks, or starts as a service. Without them, their tests are left out.
# Arguments: PROGRAM VERSION PURPOSE WEB-PAGE
install_program() {
  if command -v micromamba >/dev/null && [ -w /usr/local/bin ]; then
    echo "installing with micromamba: $1"
    micromamba create -y -q -p "/opt/$1" -c conda-forge "$1>=$2" >/dev/null &&
      ln -sf "/opt/$1/bin/$1" "/usr/local/bin/$1" && return
  fi
  echo "not installed, and needed to test $3: $1 $2 or newer ($4)" >&2
}

test_programs() {
  rclone serve s3 --help 2>/dev/null | grep -q -- --auth-key ||
    install_program rclone 1.65 "backups to S3" https://rclone.org/install
  command -v redis-server >/dev/null ||
    install_program redis-server 7.4 "what Redis clients see" https://redis.io/downloads
}

test_tools() {
  test_programs
  install_tools cc:gcc nft:nftables ip:iproute2 unshare:util-linux mount:mount python3:python3 chromium:chromium \
    curl:curl openssl:openssl redis-cli:redis-tools
}

redis_clients() {
  test_tools && install_tools haproxy:haproxy mvn:maven javac:default-jdk-headless || return 1
  command -v go >/dev/null || install_program go 1.26 go-redis https://go.dev/dl
  # Libraries have no command to look for.
  python3 -c 'import ensurepip' 2>/dev/null || install_tools :python3-venv || return 1
  ruby -e 'gem "railties"; gem "redis"' 2>/dev/null || install_tools :ruby-railties :ruby-redis || return 1
  php -r 'require "Illuminate/autoload.php"; new Redis;' >/dev/null 2>&1 ||
    install_tools :php-cli :php-redis :php-laravel-framework || return 1
  test/redis/install.sh
}

ci_tools() {
  install_tools pip3:python3-pip zsh:zsh fish:fish nginx:nginx-light haproxy:haproxy && install_promtool
}

# Takes only this program out of its package, which would start a server. Needs root.
install_promtool() {
  ! command -v promtool >/dev/null || return 0
  folder=$(mktemp -d)
  (cd "$folder" && apt-get update -qq && apt-get download -qq prometheus &&
    dpkg-deb --fsys-tarfile prometheus_*.deb | tar -x ./usr/bin/promtool && mv usr/bin/promtool /usr/local/bin/)
  status=$?
  rm -rf "$folder"
  return $status
}

# 22.18 is the first version that runs TypeScript files without a flag.
has_recent_node() {
  node -e 'const [a, b] = process.versions.node.split("."); process.exit(a > 23 || (a == 22 && b >= 18) ? 0 : 1)'
}

install_node() {
  if ! command -v node >/dev/null || ! command -v npm >/dev/null; then
    echo "Node.js and npm are not installed. Install Node.js 24 from https://nodejs.org" >&2
    return 1
  fi
  PATH=$PWD/tools/node/node_modules/.bin:$PATH
  hash -r
  ! has_recent_node || return 0
  echo "Node.js $(node --version) is too old: fetching Node.js 24 from npm into tools/node, for make and ./dynamokv"
  (cd tools/node && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error >/dev/null)
  hash -r
  has_recent_node && return
  echo "could not fetch Node.js for $(uname -sm). Install Node.js 24 from https://nodejs.org" >&2
  return 1
}

case "${1:-}" in
  node) install_node ;;
  test-tools) test_tools ;;
  redis-clients) redis_clients ;;
  ci-tools) ci_tools ;;
  *) sed -n '2,9s/^# \{0,1\}//p' "$0" >&2 && exit 2 ;;
esac

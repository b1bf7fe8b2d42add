#!/usr/bin/env bash
# Installs the dependencies of the harness: Kubernetes and related programs from conda-forge, and a base image for
# the project's image. The first run on a machine takes about two minutes, and later runs skip what is already
# there. `build.sh --skaffold` also builds skaffold from Go modules.
source "$(dirname "$0")/settings.sh"

SKAFFOLD=v2.24.0

# Skaffold's go.mod pins dependencies with replace directives. Go honors those only in the main module, so they are
# copied into the scratch module.
build_skaffold() {
  [ -x "$BIN/skaffold" ] && return
  local module=github.com/GoogleContainerTools/skaffold/v2 scratch mod line
  info "building skaffold $SKAFFOLD (three minutes)"
  scratch=$(mktemp -d)
  (
    cd "$scratch"
    export CGO_ENABLED=0 GOFLAGS=-mod=mod
    go mod init scratch 2>/dev/null
    mod=$(go mod download -json "$module@$SKAFFOLD" | sed -n 's/.*"GoMod": "\(.*\)".*/\1/p')
    awk '/=>/ {sub(/^replace /, ""); print $1 "=" $3 "@" $4}' "$mod" | while read -r line; do go mod edit -replace "$line"; done
    awk '/^exclude/ {print $2 "@" $3}' "$mod" | while read -r line; do go mod edit -exclude "$line"; done
    go get "$module/cmd/skaffold@$SKAFFOLD" 2>/dev/null
    go build -trimpath -ldflags "-s -w -X $module/pkg/skaffold/version.version=$SKAFFOLD" \
      -o "$BIN/skaffold" "$module/cmd/skaffold"
  )
  rm -rf "$scratch"
}

has_image() { buildah inspect --type image "$1" >/dev/null 2>&1; }

build_pause_image() {
  [ -f "$BUILT/pause.tar" ] && return
  local scratch
  scratch=$(mktemp -d)
  gcc -static -Os -s "$HARNESS/pause.c" -o "$scratch/pause"
  printf 'FROM scratch\nCOPY pause /pause\nUSER 65535:65535\nENTRYPOINT ["/pause"]\n' >"$scratch/Dockerfile"
  buildah bud -q -t localhost/pause:1 "$scratch" >/dev/null
  buildah push -q localhost/pause:1 "oci-archive:$BUILT/pause.tar:localhost/pause:1"
  rm -rf "$scratch"
}

# Builds an equivalent of the official Node.js image from Debian packages and the Node.js version pinned in
# tools/node, so that no image registry is needed. Like the official image, it has no CA certificates and no OpenSSL.
build_node_image() {
  has_image "$NODE_IMAGE" && return
  info "building $NODE_IMAGE, a substitute for the official image"
  local scratch cpu
  scratch=$(mktemp -d)
  cpu=$(node -p process.arch)
  (
    cd "$scratch"
    debootstrap --variant=minbase --include=libatomic1 bookworm root >debootstrap.log
    tar -C root --exclude=./var/cache/apt --exclude=./usr/share/doc -cf root.tar .
    cp "$PROJECT"/tools/node/package*.json .
    npm ci --include=optional --silent --ignore-scripts >/dev/null
    mv "node_modules/node-linux-$cpu" node
    cp -rL "$(dirname "$(dirname "$(readlink -f "$(command -v npm)")")")" npm
    cat >Dockerfile <<'END'
FROM scratch
ADD root.tar /
COPY node/bin/node /usr/local/bin/node
COPY node/include /usr/local/include
COPY npm /usr/local/lib/node_modules/npm
RUN ln -s ../lib/node_modules/npm/bin/npm-cli.js /usr/local/bin/npm \
 && ln -s ../lib/node_modules/npm/bin/npx-cli.js /usr/local/bin/npx \
 && useradd -u 1000 -m node
CMD ["node"]
END
    buildah bud -q -t "$NODE_IMAGE" . >/dev/null
  )
  rm -rf "$scratch"
}

# This mostly waits for the network, so it runs while skaffold is compiled.
build_images() {
  build_pause_image
  build_node_image
}

[ -f /sys/fs/cgroup/cpu/cpu.shares ] || fail "the disposable cluster needs Linux with cgroup v1, which this machine lacks." \
  'Use kind instead: see docs/install.md#with-kind, or for tests, KUBECONFIG in docs/contributing/testing.md'
"$PROJECT/install.sh" --check kubernetes
require_root
mkdir -p "$BIN"
fetch_programs
build_images &
images=$!
trap 'kill $images 2>/dev/null || true' EXIT
[ "${1:-}" != --skaffold ] || build_skaffold
wait $images
trap - EXIT

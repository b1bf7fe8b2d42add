#!/usr/bin/env bash
# release.sh REGISTRY [BUILD-OPTIONS…]: builds the release that the current commit is tagged as.
#
# Pushes and signs REGISTRY/dynamokv (the image) and REGISTRY/charts/dynamokv (the chart), and writes everything else
# to release/out. Uploading those files to npm, PyPI and GitHub, and tagging the Go module, are left to
# .github/workflows/release.yaml.
#
#   PLATFORMS   the image's platforms, such as linux/amd64,linux/arm64. Defaults to this machine's.
#   COSIGN_KEY  signs with this private key and without a transparency log, instead of keylessly.
#   SOURCE_URL  the repository's URL, for the metadata of the image and the packages.
set -euo pipefail
cd "$(dirname "$0")/.."
step() { echo "release: $*" >&2; }
fail() { step "$@" && exit 1; }

registry=${1:-}
[ -n "$registry" ] || fail "REGISTRY must be a registry path that you can push to, e.g. make release REGISTRY=ghcr.io/example"
shift
version=$(node -p 'require("./package.json").version')
git tag --points-at HEAD | grep -qxF "v$version" ||
  fail "package.json has version $version, but this commit is not tagged v$version; see docs/contributing/releasing.md"
./install.sh --check release
command -v helm >/dev/null || fail "helm is not installed; see https://helm.sh/docs/intro/install"

out=$PWD/release/out
image=$registry/dynamokv
chart=$registry/charts/dynamokv
platforms=${PLATFORMS:-$(buildah info --format '{{.host.os}}/{{.host.arch}}')}
revision=$(git rev-parse HEAD)
image_list=localhost/dynamokv-release-$$
work=$(mktemp -d)
trap 'rm -rf "$work"; buildah manifest rm "$image_list" >/dev/null 2>&1 || true' EXIT
rm -rf "$out" && mkdir -p "$out"

# Build from an export, so that uncommitted and ignored files cannot end up in a release.
git archive HEAD | tar -x -C "$work"
cd "$work"
awk -v version="$version" '/^## / {found = $2 == version; next} found' CHANGELOG.md >"$out/notes.md"
grep -q . "$out/notes.md" || fail "CHANGELOG.md has no section \"## $version\""

step "building the image for $platforms"
buildah build --layers --quiet --platform "$platforms" --manifest "$image_list" \
  --label "org.opencontainers.image.version=$version" --label "org.opencontainers.image.revision=$revision" \
  --label org.opencontainers.image.licenses=Apache-2.0 \
  ${SOURCE_URL:+--label "org.opencontainers.image.source=$SOURCE_URL"} "$@" . >/dev/null

step "building the chart and the operator manifest"
deploy/render.sh "$out/operator.yaml" "$image" "$version"
echo "$image" >charts/dynamokv/release-repository
cp LICENSE charts/dynamokv/
helm package charts/dynamokv >/dev/null
# npm gives the client's tarball the name that Helm gives the chart's.
mv "dynamokv-$version.tgz" "$out/dynamokv-chart-$version.tgz"

step "building the npm packages and the Python wheel"
npm ci --include=dev --include=optional --include=peer --ignore-scripts --no-audit --no-fund --loglevel=error >/dev/null
npm run --silent compile
find dist \( -name '*.map' -o -name '*.d.ts' -o -name '*.tsbuildinfo' \) -delete
# The CLI is the repository's package, including the node, so that `npx dynamokv-cli dev` can run a cluster.
npm pkg delete private scripts devDependencies
cp cli/README.md README.md
for package in . ./client; do
  # npm accepts provenance only from the repository that the package names.
  [ -z "${SOURCE_URL:-}" ] || npm pkg set --prefix $package repository.type=git "repository.url=git+$SOURCE_URL.git"
  npm pack --ignore-scripts=false --loglevel=error --pack-destination "$out" $package >/dev/null
done
cp LICENSE client/python/
# PyPI does not resolve relative links.
[ -z "${SOURCE_URL:-}" ] || sed -i "s|](\.\./\.\./|]($SOURCE_URL/blob/v$version/|g" client/python/README.md
python3 -m pip wheel --quiet --disable-pip-version-check --no-deps --wheel-dir "$out" ./client/python
chmod a+r "$out"/*.whl

# A Go module is published as a tag of its sources, so there is no file to keep.
step "building the Go client"
CGO_ENABLED=0 go -C client/go vet .

step "building the Java client"
mkdir -p client/java/src/main/resources/META-INF && cp LICENSE client/java/src/main/resources/META-INF/
mvn --batch-mode --quiet --file client/java package
cp client/java/target/dynamokv-client-"$version"{,-sources}.jar "$out"
cp client/java/pom.xml "$out/dynamokv-client-$version.pom"

# Nothing is pushed until everything has been built.
step "pushing $image:$version and $chart:$version"
case $registry in localhost:*) is_local=true verify_tls=false ;; *) is_local=false verify_tls=true ;; esac
push_image() { buildah manifest push --all --quiet --tls-verify=$verify_tls "$@" "$image_list" "docker://$image:$version"; }
push_image --digestfile image-digest
# With --digestfile, buildah 1.28 discards the error of a failed push. Repeating the push without it shows the error.
[ -s image-digest ] || { push_image && fail "could not push $image:$version; try again"; } || exit
image=$image@$(cat image-digest)
helm push --plain-http=$is_local "$out/dynamokv-chart-$version.tgz" "oci://${chart%/*}" >pushed 2>&1 ||
  fail "$(cat pushed)"
chart=$chart@$(sed -n 's/^Digest: //p' pushed)

step "writing the SBOMs and checksums, and signing"
cd "$out"
signing=(--yes)
[ -z "${COSIGN_KEY:-}" ] || signing+=(--key "$COSIGN_KEY" --use-signing-config=false --tlog-upload=false)
for platform in ${platforms//,/ }; do
  SYFT_CHECK_FOR_APP_UPDATE=false syft scan "registry:$image" --platform "$platform" \
    --output "spdx-json=sbom-${platform/\//-}.spdx.json"
done
printf '%s\n' "$image" "$chart" >digests.txt
sha256sum -- * >"$work/SHA256SUMS" && mv "$work/SHA256SUMS" .
cosign sign "${signing[@]}" --recursive "$image"
cosign sign "${signing[@]}" "$chart"
cosign sign-blob "${signing[@]}" --bundle SHA256SUMS.sigstore.json SHA256SUMS >/dev/null

step "built $version in $out"
ls "$out"

#!/usr/bin/env bash
# set-version.sh VERSION: writes the version into every file that contains it. Requires helm.
set -euo pipefail
cd "$(dirname "$0")/.."
new=${1:-}
# PyPI and npm spell pre-releases differently, and a release has one version.
[[ $new =~ ^[0-9]+\.[0-9]+\.[0-9]+$ ]] || { echo "usage: release/set-version.sh MAJOR.MINOR.PATCH" >&2 && exit 2; }

npm version --no-git-tag-version --allow-same-version "$new" >/dev/null
npm pkg set --prefix client "version=$new"
npm pkg set --prefix examples/shop "dependencies.dynamokv=$new"
perl -pi -e "s/^((?:app[Vv]|v)ersion(?:: | = \"))\d+\.\d+\.\d+/\${1}$new/" \
  charts/dynamokv/Chart.yaml client/python/pyproject.toml
perl -0pi -e "s|(dynamokv-client</artifactId>\s*<version>)[^<]+|\${1}$new|" client/java/pom.xml docs/java.md \
  examples/spring-boot/pom.xml
# A test compares this table with kubectl's, including the width of the columns.
perl -pi -e "s/^(demo .* Ready +)\d+\.\d+\.\d+ +/\${1}$(printf %-10s "$new")/" README.md
deploy/render.sh
git status --short

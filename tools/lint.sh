#!/usr/bin/env bash
# lint.sh [python] [go] [java] [c] [shell]: lints every file of these languages that Git does not ignore, by default
# of all five. It goes on after a finding, and fails at the end. `make lint-languages` runs it.
#
# Requires git, micromamba and `./install.sh clients`, and installs the linters into .local/lint.
set -euo pipefail
cd "$(dirname "$0")/.."

RUFF=0.17.9
SHELLCHECK=0.11.0
GCC=16.2.0
# Go fetches this version if another one is installed.
export GOTOOLCHAIN=go1.27.5

# The rules that these files broke before ShellCheck checked them. Add nothing to this list.
declare -A SHELLCHECK_EXCEPTIONS=(
  [install.sh]="SC1007,SC2015"
  [test/kubernetes/harness/control-plane.sh]=SC2086
  [test/kubernetes/harness/hosts.sh]=SC2086
  [test/kubernetes/harness/settings.sh]="SC2034,SC2038"
  [test/support/run-parallel.sh]=SC2016
)

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
failures=()

# Usage: check NAME COMMAND...
check() {
  "${@:2}" || failures+=("$1")
}

# Usage: list REGEX
list() {
  grep -E "$1" "$scratch/files"
}

lint_python() {
  local tool=.local/lint/ruff-$RUFF files
  [ -x "$tool/bin/ruff" ] || python3 -m pip install --quiet --disable-pip-version-check --target "$tool" "ruff==$RUFF"
  mapfile -t files < <(list '\.pyi?$')
  check ruff "$tool/bin/ruff" check --quiet --no-cache "${files[@]}"
  check mypy client/python/check.sh
}

# gofmt succeeds even if it finds differences.
is_formatted() {
  local differences
  differences=$("$(go env GOROOT)/bin/gofmt" -d "$@") && [ -z "$differences" ] && return
  echo "$differences"
  return 1
}

lint_go() {
  local files directories directory
  mapfile -t files < <(list '\.go$')
  check gofmt is_formatted "${files[@]}"
  mapfile -t directories < <(dirname "${files[@]}" | sort -u)
  for directory in "${directories[@]}"; do
    check "go vet in $directory" env CGO_ENABLED=0 go -C "$directory" vet .
  done
}

# The directory whose Java files are compiled together with this one: its module, its Maven project, or else its own.
java_root() {
  local directory=$1
  while directory=$(dirname "$directory") && [ "$directory" != . ]; do
    if [ -e "$directory/module-info.java" ] || [ -e "$directory/pom.xml" ]; then
      echo "$directory"
      return
    fi
  done
  dirname "$1"
}

# Usage: compile_java ROOT FILE... Outside a Maven project, the libraries are those of the client's tests.
compile_java() {
  local built=.local/drivers/java-files output libraries option=--class-path
  output=$(mktemp -d "$scratch/java.XXXXXX")
  libraries=$(printf '%s:' "$built/classes" "$built"/{lib,test-lib}/*.jar)
  if [ -e "$1/pom.xml" ]; then
    mvn --batch-mode --quiet --file "$1" org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath \
      "-Dmdep.outputFile=$output/libraries" || return
    libraries=$(<"$output/libraries")
  fi
  [ ! -e "$1/module-info.java" ] || option=--module-path
  javac -Xlint:all -Werror -proc:none --release 25 -encoding UTF-8 "$option" "${libraries%:}" -d "$output" "${@:2}"
}

# The client's pom.xml has no -Werror, because the new warnings of a later JDK must not stop a user's build.
lint_java() {
  local file root files
  local -A files_of_root
  export MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC ${MAVEN_OPTS:-}"
  check "building the Java client" test/contract/drivers/java/build.sh
  # The Spring Boot example finds the client in the local Maven repository.
  check "installing the Java client" mvn --batch-mode --quiet --file client/java install
  while IFS= read -r file; do files_of_root[$(java_root "$file")]+=$file$'\n'; done < <(list '\.java$')
  for root in "${!files_of_root[@]}"; do
    mapfile -t files < <(printf %s "${files_of_root[$root]}")
    check "javac in $root" compile_java "$root" "${files[@]}"
  done
}

# Some warnings need the optimizer. -Wpedantic is left out, because it forbids the casts that dlsym requires.
lint_c() {
  local tool=$PWD/.local/lint/gcc-$GCC compiler=gcc file
  if [ "$(gcc -dumpfullversion 2>/dev/null)" != $GCC ]; then
    compiler=$tool/bin/gcc
    [ -x "$compiler" ] || micromamba create -y -q -p "$tool" -c conda-forge "gcc==$GCC" >/dev/null
  fi
  while IFS= read -r file; do
    check "gcc of $file" "$compiler" -std=c23 -O2 -Wall -Wextra -Werror -c -o /dev/null "$file"
  done < <(list '\.c$')
}

is_shell_script() {
  local line shebang='^#!.*[/ ](ba|da)?sh( |$)'
  [[ $1 == *.sh || $1 == *.bash ]] || { [ -f "$1" ] && IFS= read -r -n 100 line <"$1" && [[ $line =~ $shebang ]]; }
}

lint_shell() {
  local tool=$PWD/.local/lint/shellcheck-$SHELLCHECK file
  [ -x "$tool/bin/shellcheck" ] || micromamba create -y -q -p "$tool" -c conda-forge "shellcheck==$SHELLCHECK" >/dev/null
  while IFS= read -r file; do
    is_shell_script "$file" || continue
    check "shellcheck of $file" "$tool/bin/shellcheck" --external-sources --source-path=SCRIPTDIR \
      --exclude="${SHELLCHECK_EXCEPTIONS[$file]:-}" "$file"
  done <"$scratch/files"
}

[ $# -gt 0 ] || set -- python go java c shell
# To an empty repository every file is untracked, so this needs neither a history nor a clone.
git --git-dir="$scratch/git" init --quiet
git --git-dir="$scratch/git" --work-tree=. -c core.quotePath=false ls-files --others --exclude-standard >"$scratch/files"
for language in "$@"; do
  case $language in
    python | go | java | c | shell) echo "linting $language" && "lint_$language" ;;
    *) echo "usage: tools/lint.sh [python] [go] [java] [c] [shell]" >&2 && exit 2 ;;
  esac
done
for failure in "${failures[@]}"; do echo "FAILED: $failure"; done
[ ${#failures[@]} -eq 0 ]

# Runs make targets that need root and Debian packages, each in a separate job.
name: Suites
on:
  workflow_call:
    inputs:
      suites:
        description: A JSON list of objects with a make target and the install.sh group that it requires
        type: string
        required: true
permissions:
  contents: read

jobs:
  suite:
    name: ${{ matrix.suite.target }}
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(inputs.suites) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: node:26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade test builds earlier commits.
          fetch-depth: 0
      # The checkout does not belong to the container's user.
      - run: git config --global --add safe.directory '*'
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: ./install.sh ${{ matrix.suite.tools }}
      - run: make ${{ matrix.suite.target }}

# Tries cases that nobody has tried before. A failure is a finding to examine, and need not come from a recent change.
name: Explore
on:
  schedule:
    - cron: "47 2 * * *"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  fresh-seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    env:
      RUN: ${{ github.run_number }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 26
          cache: npm
      - run: PROPERTY_SEED=$((RUN + 1)) PROPERTY_SCALE=10 make --keep-going check test-long ARGS="--timeout 600000"
      - if: ${{ !cancelled() }}
        run: make sim ARGS="--seeds 5000 --jobs 4"

# Builds the documentation site, which fails on a dead link, and publishes it from main. In the repository's settings,
# the source of GitHub Pages must be "GitHub Actions".
name: Docs
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: read
      pages: read
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 26
          cache: npm
          cache-dependency-path: docs/package-lock.json
      - id: pages
        if: github.event_name == 'push'
        uses: actions/configure-pages@v6
      - run: make docs-build
        env:
          DOCS_BASE: ${{ steps.pages.outputs.base_path }}/
      - if: github.event_name == 'push'
        uses: actions/upload-pages-artifact@v5
        with:
          path: docs/.vitepress/dist

  publish:
    if: github.event_name == 'push'
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - id: deployment
        uses: actions/deploy-pages@v5

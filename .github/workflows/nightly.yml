# The long checks. They end with a hunt for faults, with new seeds.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container:
      # The checks install the packages of Debian 12.
      image: rust:1.95-bookworm
      # Some tests mount a file system.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v4
        with:
          node-version: 22
      # The hunt installs other releases of PostgreSQL with it.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: cargo xtask servers
      - run: cargo xtask ci --long
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: findings
          path: target/hunt/
          if-no-files-found: ignore

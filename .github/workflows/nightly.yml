# The long checks, in parts that run side by side, and a hunt for faults with new seeds.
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
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        task:
          - ci --long --part 1/10
          - ci --long --part 2/10
          - ci --long --part 3/10
          - ci --long --part 4/10
          - ci --long --part 5/10
          - ci --long --part 6/10
          - ci --long --part 7/10
          - ci --long --part 8/10
          - ci --long --part 9/10
          - ci --long --part 10/10
          - hunt --minutes 20
    container:
      # The checks install the packages of Debian 12.
      image: rust:1.100-bookworm
      # Some tests mount a file system.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          # One part builds the last release.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      # The hunt installs other releases of PostgreSQL with it.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: cargo xtask servers
      - run: cargo xtask ${{ matrix.task }}
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: findings-${{ strategy.job-index }}
          path: target/hunt/
          if-no-files-found: ignore

# Builds the packages, and installs each in a fresh system. It publishes nothing.
name: Packages

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container:
      # The checks install the packages of Debian 12.
      image: rust:1.95-bookworm
      # The fresh systems are containers of their own.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: cargo xtask package --test
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: |
            target/package/holdfast*
            target/package/SHA256SUMS
          if-no-files-found: error

# Builds the packages, and installs each in a fresh system. A tag such as v0.5.0 then publishes the packages
# as a release.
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
      - name: Check that the tag is the program's version
        if: github.ref_type == 'tag'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: cargo xtask package --test
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: |
            target/package/holdfast*
            target/package/SHA256SUMS
          if-no-files-found: error

  # Only this job may write to the repository, and it runs no code of the project.
  publish:
    if: github.ref_type == 'tag'
    needs: packages
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
      - run: sha256sum --check SHA256SUMS
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          tree="$GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME"
          gh release create "$GITHUB_REF_NAME" holdfast* SHA256SUMS --verify-tag \
            --title "Holdfast ${GITHUB_REF_NAME#v}" \
            --notes "Read the [changes]($tree/CHANGELOG.md), and [how to install]($tree/docs/guides/INSTALL.md)."
